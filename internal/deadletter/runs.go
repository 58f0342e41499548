package deadletter

import (
	"bytes"
	"compress/flate"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

// runs is a set of offsets, as the ascending offsets at which membership changes: [3, 7] has 3 to 6. An offset that was
// never added goes with the one before it. So 5,000 repaired dead letters are one run, whatever lies between them.
type runs []int64

func (r runs) contains(offset int64) bool {
	changes, _ := slices.BinarySearch(r, offset+1)
	return changes%2 == 1
}

// add takes an offset that is higher than all before it.
func (r runs) add(offset int64, member bool) runs {
	if inRun := len(r)%2 == 1; inRun != member {
		return append(r, offset)
	}
	return r
}

// MarshalText returns the differences as varints, deflated and in Base64. Even random fates then take about a bit each.
func (r runs) MarshalText() ([]byte, error) {
	var plain []byte
	var previous int64
	for _, offset := range r {
		plain = binary.AppendUvarint(plain, uint64(offset-previous))
		previous = offset
	}

	var packed bytes.Buffer
	w, err := flate.NewWriter(&packed, flate.HuffmanOnly)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(plain)
	err = errors.Join(err, w.Close())
	return base64.StdEncoding.AppendEncode(nil, packed.Bytes()), err
}

// UnmarshalText reads the result of MarshalText.
func (r *runs) UnmarshalText(text []byte) error {
	plain, err := io.ReadAll(flate.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(text))))
	if err != nil {
		return err
	}

	var offset int64
	for in := bytes.NewReader(plain); in.Len() > 0; {
		step, err := binary.ReadUvarint(in)
		if err != nil {
			return err
		}
		offset += int64(step)
		*r = append(*r, offset)
	}
	return nil
}
