package afterpublish

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// This file builds the condition on the primary key for an UPDATE or DELETE of many rows. The server reads a range of
// keys faster than a list, for which it looks up each row. So ids 1 to 500 become "id BETWEEN 1 AND 499 OR id IN
// (500)". The drawback is that a range can lock rows outside the batch, and may then wait for one of the application's
// uncommitted INSERTs. After a lock conflict, the writer therefore goes back to plain lists for a while.

// rangePause is how long a writer uses lists instead of ranges after a lock conflict.
const rangePause = time.Minute

// keyCondition returns the condition that selects rows by their primary key, whose column names are in key. It uses
// ranges unless the writer has recently had a lock conflict.
//
// Although keyRanges ends each range early, a range can still wait for an uncommitted INSERT in two cases: if the row
// with the run's last key is gone, or if the table is partitioned by hash, where the range locks one more row in each
// partition. A list of keys never waits for other rows.
func (w *writer) keyCondition(t *Table, key []string, rows []*row) string {
	if time.Since(w.lastLockConflict) < rangePause {
		return keyIn(key, rows)
	}
	return t.keyRanges(key, rows)
}

// keyRanges returns a condition for the keys of rows, in which each long run of consecutive integers is a range. InnoDB
// also locks the row after the end of a range, so the last key of each run is listed separately. If the key is not a
// single integer, or there are few rows, the result is the plain list from keyIn.
func (t *Table) keyRanges(key []string, rows []*row) string {
	// MinRun is the length of the shortest run that becomes a range.
	if len(rows) < rowscan.MinRun || len(key) > 1 || !outbox.IsInteger(t.Key[0]) {
		return keyIn(key, rows)
	}

	numbers := make([]int64, len(rows))
	for i, r := range rows {
		var err error
		if numbers[i], err = strconv.ParseInt(r.Key[0], 10, 64); err != nil {
			return keyIn(key, rows)
		}
	}

	slices.Sort(numbers)
	ids := make([]rowscan.RowID, len(numbers))
	for i, n := range numbers {
		ids[i] = rowscan.RowID(strconv.FormatInt(n, 10))
	}

	column := outbox.Quoted(t.Key[0])
	ranges, listed := rowscan.SplitRanges(column, ids)
	list := outbox.List(listed, func(id rowscan.RowID) string { return string(id) })
	return "(" + strings.Join(append(ranges, column+" IN ("+list+")"), " OR ") + ")"
}
