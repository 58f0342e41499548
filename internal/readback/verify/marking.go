package verify

import (
	"context"
	"hash/maphash"
	"slices"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/readback/outboxread"
)

// A row can be in Kafka although its table still shows it as pending or failed, for example after a replay. verify
// --repair and fix mark such rows as published, so that they are not reported again as leftover rows. With
// Request.PreparesMarking, that takes two steps:
//  1. During the comparison, the joiner calls collectForCleanup for each row. That method keeps a hash of the table and
//     id of each row that needs marking (see needsMark).
//  2. Report.MarkDelivered reads the tables again, and marks the rows that have the hashes of delivered rows.
//
// Keeping only hashes lets a report cover millions of rows in little memory. The hash does not cover a row's other
// columns, and ids need not be unique. So each hash of a delivered row marks at most one row, and the hash of an
// undelivered row protects all rows with that id.

// cleanupBatchSize is the number of rows that are collected in memory before they are marked or deleted.
const cleanupBatchSize = 10_000

// hashMultiset is a multiset of hashes that needs about eight bytes for each member. All calls of add must come before
// the first call of find or take.
type hashMultiset struct {
	list  []uint64
	taken []bool // which elements of list were removed; nil until the first find has sorted list
}

func (h *hashMultiset) add(x uint64) { h.list = append(h.list, x) }

// find returns the index of the first element that is not less than x, and whether that element equals x. It does not
// skip elements that were taken.
func (h *hashMultiset) find(x uint64) (int, bool) {
	if h.taken == nil {
		slices.Sort(h.list)
		h.taken = make([]bool, len(h.list))
	}
	return slices.BinarySearch(h.list, x)
}

// take removes one occurrence of x, and reports whether there was one.
func (h *hashMultiset) take(x uint64) bool {
	first, found := h.find(x)
	if !found {
		return false
	}

	// Equal elements are taken from the front, so a second binary search finds the first that has not been taken.
	end := len(h.list)
	for first < end {
		if middle := (first + end) / 2; h.list[middle] == x && h.taken[middle] {
			first = middle + 1
		} else {
			end = middle
		}
	}

	if first == len(h.list) || h.list[first] != x {
		return false
	}
	h.taken[first] = true
	return true
}

// unmarkedRows holds the rowHash of each compared row that needs marking. Two ids matter here. The hash always uses the
// row's id in its table (entry.id). The row's record has an id (the flag hasID) only if the rule adds one, such as an
// id header. Without that id, the records of equal rows cannot be told apart.
type unmarkedRows struct {
	delivered          hashMultiset // delivered rows whose records have an id
	deliveredWithoutID hashMultiset // delivered rows whose records have no id
	undelivered        hashMultiset // rows that are not delivered; no row with the same id may be marked
	// hasUndeliveredWithoutID is set if a row whose record would have no id is not delivered. No row of deliveredWithoutID
	// may then be marked. If three equal rows have two records, any of the three may be the missing row.
	hasUndeliveredWithoutID bool
}

// rowHash returns a hash of a row's id and of the number that its table has in the comparison.
func rowHash(table int32, id []byte) uint64 {
	return combineHashes(uint64(table), maphash.Bytes(seed, id))
}

// collectForCleanup remembers the row e, whose final status is known, for DeleteDelivered or MarkDelivered.
func (j *joiner) collectForCleanup(e *entry, status Status) {
	if j.leftovers != nil {
		j.collectLeftover(e, status)
	}

	// The rest of this method prepares marking, which needs the after_publish settings in j.Marking.
	u := &j.report.unmarked
	if !j.request.PreparesMarking || j.Marking == nil {
		return
	}

	// Even a row that needs no marking sets this flag, because it may be equal to a row that does, and either of the two
	// may be the missing one. A row that is in flight or ignored is not expected in Kafka, so it does not set the flag.
	u.hasUndeliveredWithoutID = u.hasUndeliveredWithoutID ||
		!e.ids.has(hasID) && status != Delivered && status != InFlight && status != Ignored
	if !e.state.has(needsMarking) {
		return
	}

	// maxRepairRows limits the memory. A delivered row beyond that limit just stays unmarked. Undelivered rows have no
	// limit, because forgetting one could cause that row to be marked.
	atLimit := len(u.delivered.list)+len(u.deliveredWithoutID.list) >= maxRepairRows

	switch hash := rowHash(e.table, e.id); {
	// Remember nothing if the table does not have action: mark, or if there is no room for another delivered row.
	case !j.tables.marksRows(e), atLimit && status == Delivered:
	case status != Delivered:
		u.undelivered.add(hash)
	case e.ids.has(hasID):
		u.delivered.add(hash)
	default:
		u.deliveredWithoutID.add(hash)
	}
}

// MarkableCount returns the most rows that MarkDelivered would mark. MarkDelivered marks fewer if a row shares its id
// with an undelivered row, or has been marked or deleted since. The result is 0 without Request.PreparesMarking.
func (r *Report) MarkableCount() int64 {
	if r.unmarked.hasUndeliveredWithoutID {
		return int64(len(r.unmarked.delivered.list))
	}
	return int64(len(r.unmarked.delivered.list) + len(r.unmarked.deliveredWithoutID.list))
}

// MarkDelivered marks the delivered rows that still need marking as published. It returns the number of marked rows,
// even if it also returns an error. It uses up the hashes of the rows that it finds, so a second call does not retry
// them.
func (r *Report) MarkDelivered(ctx context.Context) (int64, error) {
	if r.MarkableCount() == 0 {
		return 0, nil
	}

	// r.run is the comparison that has produced the report. The queue collects rows, and each Flush marks them.
	run, u := r.run, &r.unmarked
	rows := afterpublish.NewMarkQueue(run.Marking, run.Rows.FoldCase)
	defer rows.Close()

	err := run.source.eachTableRow(ctx, outboxread.Scan{}, func(row *outboxread.Row) error {
		run.Progress.Count()
		if !run.needsMark(row) {
			return nil
		}

		// Two rows with the same id have the same hash. If either row is undelivered, mark neither.
		table := run.Rows.TableOf(row)
		hash := rowHash(run.tables.numberOf(table), row.ID)
		if _, idHasUndeliveredRow := u.undelivered.find(hash); idHasUndeliveredRow {
			return nil
		}
		if delivered := u.delivered.take(hash) || !u.hasUndeliveredWithoutID && u.deliveredWithoutID.take(hash); !delivered {
			return nil
		}

		rows.Add(ctx, table, &row.Row)
		if rows.Waiting() < cleanupBatchSize {
			return nil
		}
		return rows.Flush(ctx)
	})
	if err == nil {
		err = rows.Flush(ctx)
	}

	return rows.Written(), err
}

// CountRepairKeys returns the number of distinct pairs of topic and key for which Repair would publish a record. fix
// calls it before it asks the operator to confirm a repair. r.findings has only the rows with the statuses in
// Request.ListedStatuses, so that list must include Missing and Different.
func (r *Report) CountRepairKeys(ctx context.Context) (int, error) {
	var keys []uint64
	err := r.findings.each(ctx, func(e *entry) error {
		if e.isRepairable() {
			keys = append(keys, combineHashes(uint64(e.topic), e.key))
		}
		return nil
	}, nil)

	slices.Sort(keys)
	return len(slices.Compact(keys)), err
}
