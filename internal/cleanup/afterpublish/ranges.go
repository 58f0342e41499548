package afterpublish

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/table/outbox"
)

// minRun is the fewest keys that become a range. The server compares each row with every range.
const minRun = 32

// rangePause is how long a writer names each key after a lock conflict.
const rangePause = time.Minute

// keys returns the condition for a write to rows. A range can wait for an open insert that is not among them: if the
// row of its last key is gone, or in each partition of a table that is partitioned by hash. A list of keys cannot.
func (w *writer) keys(t *Table, key []string, rows []*row) string {
	if time.Since(w.blocked) < rangePause {
		return keyIn(key, rows)
	}
	return t.keyRanges(key, rows)
}

// keyRanges is like keyIn, but writes runs of consecutive integers as ranges, which the server reads without a lookup
// for each row. A range locks the row after its end too, so it ends one key early.
func (t *Table) keyRanges(key []string, rows []*row) string {
	if len(rows) < minRun || len(key) > 1 || !outbox.IsInteger(t.Key[0]) {
		return keyIn(key, rows)
	}
	type numbered struct {
		n   int64
		row *row
	}
	sorted := make([]numbered, len(rows))
	for i, r := range rows {
		n, err := strconv.ParseInt(r.Key[0], 10, 64)
		if err != nil {
			return keyIn(key, rows)
		}
		sorted[i] = numbered{n, r}
	}
	slices.SortFunc(sorted, func(a, b numbered) int { return cmp.Compare(a.n, b.n) })
	var ranges []string
	var single []*row
	for len(sorted) > 0 {
		end := 1
		for end < len(sorted) && sorted[end].n-sorted[end-1].n == 1 {
			end++
		}
		run := sorted[:end]
		sorted = sorted[end:]
		if end >= minRun {
			ranges = append(ranges, fmt.Sprintf("%s BETWEEN %d AND %d", outbox.Quoted(t.Key[0]), run[0].n, run[end-2].n))
			run = run[end-1:]
		}
		for _, k := range run {
			single = append(single, k.row)
		}
	}
	return "(" + strings.Join(append(ranges, keyIn(key, single)), " OR ") + ")"
}
