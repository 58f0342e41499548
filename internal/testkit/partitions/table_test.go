package partitions_test

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"text/tabwriter"
	"time"
)

// delays are what a consumer saw of a fault. They are zero if a run failed before publishing resumed.
type delays struct {
	silence time.Duration // the longest time in which no new row arrived
	rowWait time.Duration // the longest time from the insert of a row to its arrival
}

// table collects the longest delays of each fault's runs. It is safe for concurrent use.
type table struct {
	mu   sync.Mutex // guards rows and their fields
	rows []*tableRow
}

type tableRow struct {
	fault, delivery string
	runs, failed    int
	longest         delays
}

// add returns the place for the delays of a trial. They enter the table when the test ends.
func (tb *table) add(t *testing.T, tr trial) *delays {
	measured := new(delays)
	t.Cleanup(func() {
		tb.mu.Lock()
		defer tb.mu.Unlock()
		i := slices.IndexFunc(tb.rows, func(r *tableRow) bool { return r.fault == tr.fault && r.delivery == tr.delivery })
		if i < 0 {
			i, tb.rows = len(tb.rows), append(tb.rows, &tableRow{fault: tr.fault, delivery: tr.delivery})
		}

		row := tb.rows[i]
		row.runs++
		if t.Failed() {
			row.failed++
		}
		row.longest = delays{max(row.longest.silence, measured.silence), max(row.longest.rowWait, measured.rowWait)}
	})
	return measured
}

func (tb *table) print() {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	slices.SortFunc(tb.rows, func(a, b *tableRow) int {
		return cmp.Or(cmp.Compare(a.fault, b.fault), cmp.Compare(a.delivery, b.delivery))
	})

	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\nfault\tdelivery\truns\tfailed\twithout publishing\tlongest wait of a row")
	for _, r := range tb.rows {
		fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\t%s\n",
			r.fault, r.delivery, r.runs, r.failed, seconds(r.longest.silence), seconds(r.longest.rowWait))
	}
	w.Flush()
}

func seconds(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}
