package rowlist

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strconv"

	"outbox-relay/internal/problem/loss"
)

// UnlistedChecksum describes any number of ids in a few bytes. The span says where to look for their rows, and the sum whether
// the right ones were found. The zero value says nothing.
type UnlistedChecksum struct {
	// Lowest and Highest are 0 unless all ids are positive integers.
	Lowest  uint64 `json:"lowest,omitempty,string"`
	Highest uint64 `json:"highest,omitempty,string"`
	// Sum adds up the hashes of the ids. An id that was found twice, as after a crash, counts twice.
	Sum uint64 `json:"sum,string"`
}

// checksum returns the trail of a finding's rows. Only the values of the id column have a span.
func (e *Entry) checksum() UnlistedChecksum {
	if e.ID == "" {
		return e.Trail
	}

	number, _ := strconv.ParseUint(e.ID, 10, 64)
	if e.Key != nil || strconv.FormatUint(number, 10) != e.ID {
		number = 0
	}
	return UnlistedChecksum{Lowest: number, Highest: number, Sum: hashOf(e.ID)}
}

// plus returns the trail of two groups of rows. The result is unknown if the trail of either group is unknown.
func (c UnlistedChecksum) plus(other UnlistedChecksum) UnlistedChecksum {
	switch {
	case c.Sum == 0 || other.Sum == 0:
		return UnlistedChecksum{}
	case c.Highest == 0 || other.Highest == 0:
		return UnlistedChecksum{Sum: c.Sum + other.Sum}
	}
	return UnlistedChecksum{Lowest: min(c.Lowest, other.Lowest), Highest: max(c.Highest, other.Highest), Sum: c.Sum + other.Sum}
}

// Merge adds the rows of another finding of the same table to f, and replaces their ids by a trail.
func (e *Entry) Merge(other *Entry) {
	e.Trail, e.ID, e.Rows = e.checksum().plus(other.checksum()), "", e.Rows+other.Rows
}

// addToChecksum must be called before an unlisted finding is counted.
func (t *TableRows) addToChecksum(e Entry) {
	if t.Unlisted == 0 {
		t.Trail = e.checksum()
	} else {
		t.Trail = t.Trail.plus(e.checksum())
	}
}

// Span returns a set that has all of the ids, or an empty one if none is known.
func (c UnlistedChecksum) Span() loss.IDs {
	if c.Highest == 0 {
		return loss.IDs{}
	}
	return loss.NewIDRanges([]loss.IDRange{{First: c.Lowest, Last: c.Highest}})
}

// MayBeUnlisted reports whether a row with that id could be one of the rows whose ids are not stored.
func (t *TableRows) MayBeUnlisted(id string) bool {
	return t.IDs[id] == 0 && (t.Trail.Highest == 0 || t.Trail.Span().Has(id))
}

// IsOf reports whether some groups together have exactly the trail's ids, in any order.
func (c UnlistedChecksum) IsOf(groups ...[]string) bool {
	var sum uint64
	for _, id := range slices.Concat(groups...) {
		sum += hashOf(id)
	}
	return c.Sum != 0 && sum == c.Sum
}

func hashOf(id string) uint64 {
	sum := sha256.Sum256([]byte(id))
	return binary.BigEndian.Uint64(sum[:])
}
