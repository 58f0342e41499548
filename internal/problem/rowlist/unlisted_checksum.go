package rowlist

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strconv"

	"outbox-relay/internal/problem/loss"
)

// A row list (the type TableRows) stores a limited number of ids, and only counts any further rows. Those are the
// unlisted rows. `fix` has to search the table for them, and may resolve the problem only if it has found exactly the
// right rows. This file keeps a fixed-size summary of their ids, which makes both steps possible.
//
// For example, if the rows 1001, 1005 and 1009 are unlisted, the summary has the range 1001..1009 and the sum of the
// three ids' hashes. `fix` searches that range, and checks that the hashes of the ids that it has found have the same
// sum.

// UnlistedChecksum summarizes any number of row ids in a few bytes. The zero value means that nothing is known about
// the ids.
type UnlistedChecksum struct {
	// Lowest and Highest bound the ids. Both are 0 unless all ids are positive integers from the column named id.
	Lowest  uint64 `json:"lowest,omitempty,string"`
	Highest uint64 `json:"highest,omitempty,string"`
	// Sum is the sum of the ids' hashes, or 0 if any id is unknown. An id that was recorded twice, as can happen after a
	// crash, is added twice.
	Sum uint64 `json:"sum,string"`
}

// checksum returns the summary of the ids of the entry's rows.
func (e *Entry) checksum() UnlistedChecksum {
	if e.ID == "" { // a merged entry already has a summary, and a row without an id has the zero summary
		return e.Trail
	}

	// The id has bounds only if it is a plain decimal number from the column named id, which a nil Key indicates.
	number, _ := strconv.ParseUint(e.ID, 10, 64)
	if e.Key != nil || strconv.FormatUint(number, 10) != e.ID {
		number = 0
	}
	return UnlistedChecksum{Lowest: number, Highest: number, Sum: hashOf(e.ID)}
}

// plus returns the summary of two groups of rows together. If either group's sum is unknown, the whole result is
// unknown. If either group has no bounds, the result has only a sum.
func (c UnlistedChecksum) plus(other UnlistedChecksum) UnlistedChecksum {
	switch {
	case c.Sum == 0 || other.Sum == 0:
		return UnlistedChecksum{}
	case c.Highest == 0 || other.Highest == 0:
		return UnlistedChecksum{Sum: c.Sum + other.Sum}
	}
	return UnlistedChecksum{
		Lowest: min(c.Lowest, other.Lowest), Highest: max(c.Highest, other.Highest), Sum: c.Sum + other.Sum,
	}
}

// Merge adds the rows of other, an entry of the same table, to e. Afterwards e has no ID. It has only the number of the
// rows and the summary of their ids.
func (e *Entry) Merge(other *Entry) {
	e.Trail, e.ID, e.Rows = e.checksum().plus(other.checksum()), "", e.Rows+other.Rows
}

// addToChecksum adds the ids of an unlisted entry to t.Trail. It must be called before the entry's rows are added to
// t.Unlisted, because it uses that count to distinguish "no rows yet" from "unknown ids".
func (t *TableRows) addToChecksum(e Entry) {
	if t.Unlisted == 0 {
		t.Trail = e.checksum()
	} else {
		t.Trail = t.Trail.plus(e.checksum())
	}
}

// Span returns the range from Lowest to Highest as a set, which contains all the summarized ids. The set is empty if
// the bounds are unknown.
func (c UnlistedChecksum) Span() loss.IDs {
	if c.Highest == 0 {
		return loss.IDs{}
	}
	return loss.NewIDRanges([]loss.IDRange{{First: c.Lowest, Last: c.Highest}})
}

// MayBeUnlisted reports whether the row with the given id could be one of the unlisted rows. That is the case if the id
// is not listed, and the bounds either include the id or are unknown. t.IDs has a positive entry number for each listed
// id.
func (t *TableRows) MayBeUnlisted(id string) bool {
	return t.IDs[id] == 0 && (t.Trail.Highest == 0 || t.Trail.Span().Has(id))
}

// IsOf reports whether c is the checksum of exactly the ids in all the groups together, in any order. An id that is
// given twice counts twice. It returns false if the sum is unknown.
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
