package rowlist

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strconv"

	"outbox-relay/internal/problem/loss"
)

// Trail describes any number of ids in a few bytes. The span says where to look for their rows, and the sum whether
// the right ones were found. The zero value says nothing.
type Trail struct {
	// Lowest and Highest are 0 unless all ids are positive integers.
	Lowest  uint64 `json:"lowest,omitempty,string"`
	Highest uint64 `json:"highest,omitempty,string"`
	// Sum adds up the hashes of the ids. An id that was found twice, as after a crash, counts twice.
	Sum uint64 `json:"sum,string"`
}

// trail returns the trail of a finding's rows. Only the values of the id column have a span.
func (f *Finding) trail() Trail {
	if f.ID == "" {
		return f.Trail
	}

	number, _ := strconv.ParseUint(f.ID, 10, 64)
	if f.Key != nil || strconv.FormatUint(number, 10) != f.ID {
		number = 0
	}
	return Trail{Lowest: number, Highest: number, Sum: hashOf(f.ID)}
}

// plus returns the trail of two groups of rows. The result is unknown if the trail of either group is unknown.
func (t Trail) plus(other Trail) Trail {
	switch {
	case t.Sum == 0 || other.Sum == 0:
		return Trail{}
	case t.Highest == 0 || other.Highest == 0:
		return Trail{Sum: t.Sum + other.Sum}
	}
	return Trail{Lowest: min(t.Lowest, other.Lowest), Highest: max(t.Highest, other.Highest), Sum: t.Sum + other.Sum}
}

// Merge adds the rows of another finding of the same table to f, and replaces their ids by a trail.
func (f *Finding) Merge(other *Finding) {
	f.Trail, f.ID, f.Rows = f.trail().plus(other.trail()), "", f.Rows+other.Rows
}

// extendTrail must be called before an unlisted finding is counted.
func (n *Notice) extendTrail(f Finding) {
	if n.Unlisted == 0 {
		n.Trail = f.trail()
	} else {
		n.Trail = n.Trail.plus(f.trail())
	}
}

// Span returns a set that has all of the ids, or an empty one if none is known.
func (t Trail) Span() loss.IDs {
	if t.Highest == 0 {
		return loss.IDs{}
	}
	return loss.NewSpans([]loss.Span{{First: t.Lowest, Last: t.Highest}})
}

// MayBeUnlisted reports whether a row with that id could be one of the rows whose ids are not stored.
func (n *Notice) MayBeUnlisted(id string) bool {
	return n.IDs[id] == 0 && (n.Trail.Highest == 0 || n.Trail.Span().Has(id))
}

// IsOf reports whether some groups together have exactly the trail's ids, in any order.
func (t Trail) IsOf(groups ...[]string) bool {
	var sum uint64
	for _, id := range slices.Concat(groups...) {
		sum += hashOf(id)
	}
	return t.Sum != 0 && sum == t.Sum
}

func hashOf(id string) uint64 {
	sum := sha256.Sum256([]byte(id))
	return binary.BigEndian.Uint64(sum[:])
}
