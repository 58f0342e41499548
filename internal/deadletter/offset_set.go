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

// This file implements a compact set of offsets. The states of a partition's dead letters must fit into the 4 KB of
// metadata that Kafka stores with a committed offset, and a plain list would fill that space with about 500 offsets.
// Neighboring dead letters usually have the same state, so the set stores only where each range begins and ends.
// partitionState (progress.go) uses such sets for discarded and repaired dead letters.

// offsetSet is a set of offsets, stored as the ascending offsets at which membership changes. For example, [3, 7]
// contains the offsets 3 to 6, and [3, 7, 10] also contains every offset from 10 on.
//
// An offset that was never passed to add has the same membership as the offset before it. So 5,000 repaired dead
// letters take one range, even if unrelated messages lie between them.
type offsetSet []int64

// contains reports whether offset is a member, which is the case after an odd number of changes.
func (s offsetSet) contains(offset int64) bool {
	changes, _ := slices.BinarySearch(s, offset+1)
	return changes%2 == 1
}

// add records whether offset is a member, and returns the updated set. Calls must be in ascending order of offset.
func (s offsetSet) add(offset int64, member bool) offsetSet {
	if inRun := len(s)%2 == 1; inRun != member {
		return append(s, offset)
	}
	return s
}

// MarshalText encodes the differences between the offsets as varints, compresses them with DEFLATE, and returns the
// result in Base64. Even if the states of the dead letters alternate at random, each then takes only about one bit.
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
