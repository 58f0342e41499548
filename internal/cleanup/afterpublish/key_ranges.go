package afterpublish

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// rangePause is how long a writer names each key after a lock conflict.
const rangePause = time.Minute

// keyCondition returns the condition for a write to rows. A range can wait for an open insert that is not among them: if the
// row of its last key is gone, or in each partition of a table that is partitioned by hash. A list of keys cannot.
func (w *writer) keyCondition(t *Table, key []string, rows []*row) string {
	if time.Since(w.lastLockConflict) < rangePause {
		return keyIn(key, rows)
	}
	return t.keyRanges(key, rows)
}

// keyRanges is like keyIn, but writes runs of consecutive integers as ranges, which the server reads without a lookup
// for each row. A range locks the row after its end too, so it ends one key early.
func (t *Table) keyRanges(key []string, rows []*row) string {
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
