package rowscan_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"outbox-relay/internal/table/rowscan"
	"outbox-relay/internal/testkit/sandbox"
)

// rowsRead returns how many rows the server has read along indexes for the scans.
func (f *fixture) rowsRead() (total int) {
	f.t.Helper()
	rows, err := f.conn.Rows(f.t.Context(), time.Minute,
		"SHOW SESSION STATUS WHERE Variable_name IN ('Handler_read_next', 'Handler_read_prev', 'Handler_read_rnd_next')")
	sandbox.Require(f.t, err)
	for _, row := range rows {
		n, err := strconv.Atoi(row[1])
		sandbox.Require(f.t, err)
		total += n
	}
	return total
}

//tier:slow
func TestAKeyOfMixedDirectionsIsNotScannedForEachWindow(t *testing.T) {
	const rows = 24_000
	onEachFlavor(t, func(t *testing.T, f *fixture) {
		for i, c := range []struct{ column, values, keys, orderBy, order string }{
			{"INT", "IF(n < 3000, n DIV 3, 5000)", "PRIMARY KEY (a, id DESC)", "", "a, id"},
			{"VARCHAR(5)", "ELT(1 + n % 3, 'a', 'A', 'b')", "PRIMARY KEY (a DESC, b, id DESC)", "", "a, b, id"},
			{"VARCHAR(5)", "ELT(1 + n % 3, 'a', 'A', 'b')", "PRIMARY KEY (a, id DESC, b)", "", "a, id"},
			{"INT NULL", "NULLIF(n % 5, 0)", "PRIMARY KEY (id DESC), KEY (a)", "a", "a, id"},
		} {
			table := fmt.Sprint("t", i)
			f.exec("CREATE TABLE " + table + " (a " + c.column + ", v INT, b INT, id INT, " + c.keys + ")")
			f.fill(table, rows, c.values+", n, n % 2, n")
			f.exec("ANALYZE TABLE " + table)

			var reads []int
			before := f.rowsRead()
			measure := func() {
				now := f.rowsRead()
				reads, before = append(reads, now-before), now
			}

			s := f.scan(table, c.orderBy)
			s.Query.Limit = 1500
			var err error
			s.Until, err = s.Last(t.Context(), f.conn)
			sandbox.Require(t, err)

			var got, names []string
			for more := true; more; measure() {
				names, more = f.next(s)
				got = append(got, names...)
			}
			f.expect(got, table+" ORDER BY "+c.order)

			t.Logf("%s: the chunks read %v rows", c.keys, reads)
			slices.Sort(reads)
			if second := reads[len(reads)-2]; second > rows*3/4 { // one may find the windows of the others
				t.Errorf("%s: several chunks read most of the table", c.keys)
			}

			f.expect(f.rest(f.scan(table, c.orderBy, "v % 999 = 0")), table+" WHERE v % 999 = 0 ORDER BY "+c.order)
			if n, err := rowscan.Count(t.Context(), f.conn, s.Plan.Described(), "v >= 0", 2*rows, nil); n != rows {
				t.Errorf("%s: counted %d rows: %v", c.keys, n, err)
			}
		}
	})
}
