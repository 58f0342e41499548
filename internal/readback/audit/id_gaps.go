package audit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// An empty hole is read again for emptyIDGapLifetime, while it is among the newest maxEmptyIDGaps of its table. Its id may
	// belong to an INSERT that waits for a lock, or to a transaction that is open on another server.
	emptyIDGapLifetime = 10 * time.Minute
	maxEmptyIDGaps     = 1000
	// maxFailedRows bounds the failed rows that are read again. A range takes the room of at least minFailedRangeCost of them,
	// which bounds the checkpoint.
	maxFailedRows, minFailedRangeCost = 10_000, 20
	// rangesPerStatement is how many ranges one statement names.
	rangesPerStatement = 500

	whyTooManyIDGaps = "uncommitted or pending rows, which were too many to remember"
)

// idRange is a range of ids whose rows, if there are any, have yet to be audited.
type idRange struct {
	from, to uint64
	foundAt  time.Time
	hasRow   bool // by an uncommitted or pending row, so it is kept without a horizon
}

// idGapFinder subtracts ids, which come in ascending order, from some ranges.
type idGapFinder struct{ remaining, found []idRange }

func (f *idGapFinder) subtract(id uint64) {
	for len(f.remaining) > 0 && f.remaining[0].to < id {
		f.found, f.remaining = append(f.found, f.remaining[0]), f.remaining[1:]
	}
	if len(f.remaining) == 0 || id < f.remaining[0].from {
		return
	}
	r := &f.remaining[0]
	if id > r.from {
		f.found = append(f.found, idRange{from: r.from, to: id - 1, foundAt: r.foundAt})
	}
	r.from = id + 1
	if id == r.to {
		f.remaining = f.remaining[1:]
	}
}

// finish makes gaps of the ranges that no id has reached.
func (f *idGapFinder) finish() { *f = idGapFinder{found: append(f.found, f.remaining...)} }

// pruneIDGaps drops the empty holes that are past the horizon. Of the others it keeps at most room, and counts the rest.
func pruneIDGaps(ranges []idRange, room int, now time.Time) (kept []idRange, lost int64) {
	empty := 0
	for _, r := range slices.Backward(ranges) {
		switch {
		case r.hasRow && len(kept)-empty >= room:
			lost++
		case r.hasRow:
			kept = append(kept, r)
		case empty < min(maxEmptyIDGaps, room) && now.Sub(r.foundAt) < emptyIDGapLifetime:
			kept, empty = append(kept, r), empty+1
		}
	}
	slices.Reverse(kept)
	return kept, lost
}

// addPendingID adds the id of a row that has to be read again. Ids come in ascending order.
func addPendingID(ranges []idRange, id uint64) []idRange {
	if n := len(ranges); n > 0 && ranges[n-1].hasRow && ranges[n-1].to+1 == id {
		ranges[n-1].to = id
		return ranges
	}
	return append(ranges, idRange{from: id, to: id, hasRow: true})
}

// addFailedID is addPendingID for a failed row. It forgets the oldest once there are far too many.
func addFailedID(ranges []idRange, id uint64) []idRange {
	return addPendingID(ranges[max(len(ranges)-maxFailedRows, 0):], id)
}

// keepNewestFailed returns the newest failed rows that fit the room, and takes them from it.
func keepNewestFailed(ranges []idRange, room *uint64) []idRange {
	first := len(ranges)
	for ; first > 0 && *room >= minFailedRangeCost; first-- {
		r := &ranges[first-1]
		r.from = r.to - min(r.to-r.from, *room-1)
		*room -= max(r.to-r.from+1, minFailedRangeCost)
	}
	return ranges[first:]
}

func sortedRanges(a, b []idRange) []idRange {
	ranges := slices.Concat(a, b)
	slices.SortFunc(ranges, func(a, b idRange) int { return cmp.Compare(a.from, b.from) })
	return ranges
}

// rangesCondition returns the SQL condition that a column is in one of the holes.
func rangesCondition(column string, ranges []idRange) string {
	parts := make([]string, len(ranges))
	for i, r := range ranges {
		parts[i] = fmt.Sprintf("%s BETWEEN %d AND %d", column, r.from, r.to)
	}
	return "(" + strings.Join(parts, " OR ") + ")"
}

func formatRanges(ranges []idRange) string {
	parts := make([]string, len(ranges))
	for i, r := range ranges {
		parts[i] = fmt.Sprintf("%d+%d", r.from, r.to-r.from)
	}
	return strings.Join(parts, " ")
}

func parseRanges(text string) (ranges []idRange) {
	for part := range strings.FieldsSeq(text) {
		var from, more uint64
		if _, err := fmt.Sscanf(part, "%d+%d", &from, &more); err == nil {
			ranges = append(ranges, idRange{from: from, to: from + more, hasRow: true})
		}
	}
	return ranges
}
