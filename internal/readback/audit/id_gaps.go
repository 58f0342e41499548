package audit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/support/quote"
)

// The audit reads each table in the order of its AUTO_INCREMENT column, and stores the greatest id as a cursor. But ids
// are assigned before the commit. If a pass reads ids 1, 2 and 5, then 3 and 4 may still be committed later, behind the
// cursor. Such ids form an id gap, which later passes read again so that no row escapes the audit. Rows that are still
// pending, or that polling has marked as failed, are remembered as id ranges for the same reason.
//
// This file finds, limits and formats these ranges, and does no I/O. tableWalk uses it while it reads a table, and
// pass.commitProgress uses it to decide which ranges to keep.

const (
	// emptyIDGapLifetime is how long an id gap without a row is read again, as long as it is among the newest
	// maxEmptyIDGaps of its table. Such an id gap, which has not even an uncommitted row, usually comes from a rollback.
	// But its id may also belong to an INSERT that is waiting for a lock, or to a transaction that is open on another
	// server.
	emptyIDGapLifetime = 10 * time.Minute
	maxEmptyIDGaps     = 1000
	// maxFailedRows is the most failed rows that are read again in each pass. A range counts as at least
	// minFailedRangeCost rows, which limits the checkpoint to 500 ranges.
	maxFailedRows, minFailedRangeCost = 10_000, 20
	// rangesPerStatement is the most id ranges that go into one SQL statement.
	rangesPerStatement = 500

	// whyTooManyIDGaps describes, in a message, the rows whose id gaps had to be dropped.
	whyTooManyIDGaps = "uncommitted or pending rows, which were too many to remember"
)

// idRange is a range of ids whose rows, if there are any, have not been audited yet.
type idRange struct {
	from, to uint64    // inclusive
	foundAt  time.Time // when the range was first found to be empty
	hasRow   bool      // it contains an uncommitted or pending row, so it does not expire
}

// idGapFinder finds the ids that have no row. The caller sets remaining to the ranges that it is about to read, calls
// subtract with the id of each row, and then calls finish. For the range 1-6 and the ids 1, 2 and 5, found is then 3-4
// and 6-6.
type idGapFinder struct{ remaining, found []idRange }

// subtract records that a row with this id exists. Ids must come in ascending order, so any lower id that is still in
// remaining has no row, and moves to found.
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

// finish moves the ranges after the last row to found.
func (f *idGapFinder) finish() { *f = idGapFinder{found: append(f.found, f.remaining...)} }

// pruneIDGaps chooses the id gaps to keep, preferring those with the highest ids. ranges and kept are in ascending
// order.
//
// It keeps up to room id gaps that contain a row, and lost counts those that did not fit. In addition, it keeps a
// limited number of empty id gaps that have not expired. Dropping an empty id gap does not count as lost.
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

// addPendingID adds the id of a row that must be read again, and extends the last range if the id is adjacent to it.
// Ids must come in ascending order.
func addPendingID(ranges []idRange, id uint64) []idRange {
	if n := len(ranges); n > 0 && ranges[n-1].hasRow && ranges[n-1].to+1 == id {
		ranges[n-1].to = id
		return ranges
	}
	return append(ranges, idRange{from: id, to: id, hasRow: true})
}

// addFailedID is addPendingID for a failed row. To bound memory, it drops the oldest ranges beyond maxFailedRows.
func addFailedID(ranges []idRange, id uint64) []idRange {
	return addPendingID(ranges[max(len(ranges)-maxFailedRows, 0):], id)
}

// keepNewestFailed returns the ranges with the highest ids that fit into *room, which is a number of rows, and
// subtracts their cost from *room. It may shorten the oldest returned range in place.
func keepNewestFailed(ranges []idRange, room *uint64) []idRange {
	first := len(ranges)
	for ; first > 0 && *room >= minFailedRangeCost; first-- {
		r := &ranges[first-1]
		// If the range has more rows than there is room for, keep only its highest ids.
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

// rangesCondition returns an SQL condition that is true if column, a quoted name, is in one of the ranges.
func rangesCondition(column string, ranges []idRange) string {
	between := func(r idRange) string { return fmt.Sprintf("%s BETWEEN %d AND %d", column, r.from, r.to) }
	return "(" + quote.Join(ranges, " OR ", between) + ")"
}

// formatRanges returns the form in which a checkpoint stores ranges: the first id of each, and the number of further
// ids. For example, 3-4 and 6-6 become "3+1 6+0".
func formatRanges(ranges []idRange) string {
	return quote.Join(ranges, " ", func(r idRange) string { return fmt.Sprintf("%d+%d", r.from, r.to-r.from) })
}

// parseRanges reverses formatRanges, and ignores malformed parts. It sets hasRow, because empty id gaps are never
// stored.
func parseRanges(text string) (ranges []idRange) {
	for part := range strings.FieldsSeq(text) {
		var from, more uint64
		if _, err := fmt.Sscanf(part, "%d+%d", &from, &more); err == nil {
			ranges = append(ranges, idRange{from: from, to: from + more, hasRow: true})
		}
	}
	return ranges
}
