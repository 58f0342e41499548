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

// offsetSet is a set of offsets, as the ascending offsets at which membership changes: [3, 7] has 3 to 6. An offset that was
// never added goes with the one before it. So 5,000 repaired dead letters are one run, whatever lies between them.
type offsetSet []int64

func (s offsetSet) contains(offset int64) bool {
	changes, _ := slices.BinarySearch(s, offset+1)
	return changes%2 == 1
}

// add takes an offset that is higher than all before it.
func (s offsetSet) add(offset int64, member bool) offsetSet {
	if inRun := len(s)%2 == 1; inRun != member {
		return append(s, offset)
	}
	return s
}

// MarshalText returns the differences as varints, deflated and in Base64. Even random fates then take about a bit each.
func (s offsetSet) MarshalText() ([]byte, error) {
	var plain []byte
	var previous int64
	for _, offset := range s {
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
func (s *offsetSet) UnmarshalText(text []byte) error {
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
		*s = append(*s, offset)
	}
	return nil
}
