package verify

import (
	"context"
	"hash/maphash"
	"slices"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/readback/outboxread"
)

// cleanupBatchSize is how many rows wait in memory to be marked.
const cleanupBatchSize = 10_000

// hashMultiset is a multiset that needs eight bytes for each member.
type hashMultiset struct {
	list  []uint64
	taken []bool // nil until the first take, which must follow all adds
}

func (h *hashMultiset) add(x uint64) { h.list = append(h.list, x) }

// find returns the index of the first member that is not less than x.
func (h *hashMultiset) find(x uint64) (int, bool) {
	if h.taken == nil {
		slices.Sort(h.list)
		h.taken = make([]bool, len(h.list))
	}
	return slices.BinarySearch(h.list, x)
}

// take removes one x, and reports whether there was one.
func (h *hashMultiset) take(x uint64) bool {
	first, found := h.find(x)
	if !found {
		return false
	}
	// Equal members are taken from the front, so the search for the next is binary too.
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

// unmarkedRows are the rows of a report whose tables say that they are pending or failed.
type unmarkedRows struct {
	delivered          hashMultiset
	deliveredWithoutID hashMultiset // delivered too, but their records have no id
	undelivered        hashMultiset // not delivered; a delivered row may have the same id
	// hasUndeliveredWithoutID is set if a row without an id has no record. Any of the rows that equal it may be the one that lacks it.
	hasUndeliveredWithoutID bool
}

func rowHash(table int32, id []byte) uint64 {
	return combineHashes(uint64(table), maphash.Bytes(seed, id))
}

// collectForCleanup takes a row with its final status.
func (j *joiner) collectForCleanup(e *entry, status Status) {
	if j.leftovers != nil {
		j.collectLeftover(e, status)
	}
	u := &j.report.unmarked
	if !j.request.PreparesMarking || j.Marking == nil {
		return
	}
	u.hasUndeliveredWithoutID = u.hasUndeliveredWithoutID || !e.ids.has(hasID) && status != Delivered && status != InFlight && status != Ignored
	if !e.state.has(needsMarking) {
		return
	}
	atLimit := len(u.delivered.list)+len(u.deliveredWithoutID.list) >= maxRepairRows
	switch hash := rowHash(e.table, e.id); {
	case !j.tables.marksRows(e), atLimit && status == Delivered:
	case status != Delivered:
		u.undelivered.add(hash)
	case e.ids.has(hasID):
		u.delivered.add(hash)
	default:
		u.deliveredWithoutID.add(hash)
	}
}

// MarkableCount returns how many delivered rows MarkDelivered would mark. It needs Request.Marks.
func (r *Report) MarkableCount() int64 {
	if r.unmarked.hasUndeliveredWithoutID {
		return int64(len(r.unmarked.delivered.list))
	}
	return int64(len(r.unmarked.delivered.list) + len(r.unmarked.deliveredWithoutID.list))
}

// MarkDelivered marks the delivered rows that are still pending or failed, and returns how many, also with an error.
func (r *Report) MarkDelivered(ctx context.Context) (int64, error) {
	if r.MarkableCount() == 0 {
		return 0, nil
	}
	run, u := r.run, &r.unmarked
	rows := afterpublish.NewMarkQueue(run.Marking, run.Rows.FoldCase)
	defer rows.Close()
	err := run.source.eachTableRow(ctx, outboxread.Scan{}, func(row *outboxread.Row) error {
		run.Progress.Count()
		if !run.needsMark(row) {
			return nil
		}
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

// CountRepairKeys returns how many keys get a record from Repair. Request.List must include Missing and Different.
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
