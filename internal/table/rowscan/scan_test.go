package rowscan_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/internal/testkit/sandbox"
)

// fixture is a database with the table numbers, from 0 to 999. Each table of a test has its rows' names in column v.
type fixture struct {
	t      *testing.T
	db     *sql.DB
	conn   *mysqlconn.Conn
	schema string
}

func newFixture(t *testing.T, m *sandbox.MySQL) *fixture {
	t.Helper()
	f := &fixture{t: t, schema: fmt.Sprintf("scan_%x", time.Now().UnixNano())}
	sandbox.Require(t, m.Exec(t.Context(), "CREATE DATABASE "+f.schema))
	t.Cleanup(func() { sandbox.Require(t, m.Exec(context.Background(), "DROP DATABASE "+f.schema)) })
	f.db = m.DB(t, f.schema)
	f.db.SetMaxOpenConns(1)
	values := make([]string, 1000)
	for i := range values {
		values[i] = fmt.Sprintf("(%d)", i)
	}
	f.exec("SET sql_mode = '', sql_log_bin = 0", "CREATE TABLE numbers (n INT PRIMARY KEY)",
		"INSERT INTO numbers VALUES "+strings.Join(values, ","))
	password := func(context.Context) (string, error) { return "relay", nil }
	var err error
	f.conn, err = mysqlconn.Dial(t.Context(), mysqlconn.Login{Address: m.Addr(), User: "relay", Password: password})
	sandbox.Require(t, err)
	sandbox.Require(t, rowscan.Prepare(t.Context(), f.conn))
	return f
}

func onEachFlavor(t *testing.T, test func(*testing.T, *fixture)) {
	t.Helper()
	t.Parallel()
	servers := map[string]func(sandbox.TB) *sandbox.MySQL{
		"MySQL": sandbox.SharedMySQL, "5.7": sandbox.MySQL57.Shared, "MariaDB": sandbox.MariaDB11.Shared,
	}
	for name, server := range servers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newFixture(t, server(t)))
		})
	}
}

func (f *fixture) exec(statements ...string) {
	f.t.Helper()
	for _, statement := range statements {
		if _, err := f.db.ExecContext(f.t.Context(), statement); err != nil {
			f.t.Fatalf("%.200s: %v", statement, err)
		}
	}
}

// fill inserts rows, whose values may use n.
func (f *fixture) fill(table string, rows int, values string) {
	f.t.Helper()
	f.exec(fmt.Sprintf("INSERT INTO %s SELECT %s FROM (SELECT a.n * 1000 + b.n AS n FROM numbers a, numbers b "+
		"WHERE a.n <= %d) x WHERE n < %d", table, values, rows/1000, rows))
}

func (f *fixture) scan(table, orderBy string, conditions ...string) *rowscan.Scan {
	f.t.Helper()
	plan, err := rowscan.OpenPlan(f.t.Context(), f.conn, catalog.TableName{Schema: f.schema, Name: table}, orderBy)
	sandbox.Require(f.t, err)
	q := rowscan.Query{Conditions: conditions, Limit: 10_000, RowLimit: 1 << 20}
	s := &rowscan.Scan{Plan: plan, Query: q, TempDir: f.t.TempDir()}
	f.t.Cleanup(s.Close)
	return s
}

// next returns the names of the rows in the next chunk, and false after the last.
func (f *fixture) next(s *rowscan.Scan) (names []string, more bool) {
	f.t.Helper()
	rows, err := s.Next(f.t.Context(), f.conn)
	sandbox.Require(f.t, err)
	for rows != nil {
		var row binlog.Row
		ok, err := rows.Next(&row)
		sandbox.Require(f.t, err)
		if !ok {
			break
		}
		name, err := value.Append(nil, &row.Table.Columns[1], row.Cells[1].Raw)
		sandbox.Require(f.t, err)
		names = append(names, string(name))
	}
	return names, rows != nil
}

func (f *fixture) rest(s *rowscan.Scan) (all []string) {
	f.t.Helper()
	for {
		names, more := f.next(s)
		if !more {
			return all
		}
		all = append(all, names...)
	}
}

// expect compares rows with those that the server selects by some clauses.
func (f *fixture) expect(got []string, clauses string) {
	f.t.Helper()
	rows, err := f.db.QueryContext(f.t.Context(), "SELECT v FROM "+clauses)
	sandbox.Require(f.t, err)
	defer rows.Close()
	var want []string
	for rows.Next() {
		var name string
		sandbox.Require(f.t, rows.Scan(&name))
		want = append(want, name)
	}
	sandbox.Require(f.t, rows.Err())
	if len(want) == 0 || !slices.Equal(got, want) {
		f.t.Errorf("%s: got %d rows, want %d:\n%.300s\n%.300s",
			clauses, len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// A restart compares the stored key on the server, so the order made here must be the server's.
func TestAnOrderWithoutAnIndexIsTheServers(t *testing.T) {
	onEachFlavor(t, func(t *testing.T, f *fixture) {
		const r = "CAST(CRC32(n) % 23 AS SIGNED)"
		for i, c := range []struct{ column, values string }{
			{"BIGINT", "IF(n = 1, -9223372036854775808, (" + r + " - 11) * 100000000000000000)"},
			{"BIGINT UNSIGNED", "18446744073709551615 - CRC32(n) % 23 * 800000000000000000"},
			{"INT ZEROFILL", r + " * 7"},
			{"DECIMAL(18, 4)", "(" + r + " - 11) / 7"},
			{"DECIMAL(30, 0)", "(" + r + " - 11) * 10000000000000000000000"},
			{"DOUBLE", "(" + r + " - 11) * 1e-300"},
			{"FLOAT", "(" + r + " - 11) / 4"},
			{"DATETIME(6)", "IF(n = 1, '0000-00-00', '9999-12-30 23:59:59.9' + INTERVAL " + r + " * 10000 MICROSECOND)"},
			{"DATETIME", "'2024-01-31 12:00:00' + INTERVAL " + r + " * 5 DAY"},
			{"TIMESTAMP(3)", "'2024-01-01' + INTERVAL " + r + " * 333333 MICROSECOND"},
			{"DATE", "'2023-12-20' + INTERVAL " + r + " DAY"},
			{"TIME(2)", "SEC_TO_TIME((" + r + " - 11) * 40000.25)"},
			{"YEAR", "1990 + " + r},
			{"BIT(64)", "CRC32(n) % 23 << 59"},
			{"ENUM('z', 'a', 'm')", "1 + n % 3"},
			{"VARCHAR(5) CHARACTER SET latin1", "ELT(1 + n % 4, 'a', 'A', 'b', 'Z')"},
		} {
			table := fmt.Sprint("t", i)
			f.exec("CREATE TABLE " + table + " (id CHAR(32) PRIMARY KEY, v INT, o " + c.column + " NULL)")
			f.fill(table, 100, "LEFT(SHA2(n, 256), 32), n, IF(n % 10 = 0, NULL, "+c.values+")")
			var got []string
			for s := f.scan(table, "o"); ; {
				s.Query.Limit = 30
				names, more := f.next(s)
				if !more {
					break
				}
				got = append(got, names...)
				after := s.After
				s = f.scan(table, "o")
				s.After = after
			}
			f.expect(got, table+" ORDER BY o, id /* "+c.column+" */")
		}
	})
}

//tier:long
func TestAKeyThatBeginsWithAnEnumIsReadInRanges(t *testing.T) {
	onEachFlavor(t, func(t *testing.T, f *fixture) {
		f.exec("CREATE TABLE t (region ENUM('z', 'a', 'm'), v INT, id CHAR(32), PRIMARY KEY (region, id))")
		f.fill("t", 30_000, "1 + n % 3, n, LEFT(SHA2(n, 256), 32)")
		reads := func() (n int) {
			rows, err := f.conn.Rows(t.Context(), time.Minute, "SHOW SESSION STATUS LIKE 'Handler_read_next'")
			sandbox.Require(t, err)
			n, err = strconv.Atoi(rows[0][1])
			sandbox.Require(t, err)
			return n
		}
		before, s := reads(), f.scan("t", "")
		s.Query.Limit = 1000 // each chunk also reads some hundred rows of MySQL's dictionary
		f.expect(f.rest(s), "t ORDER BY region, id")
		if n := reads() - before; n > 60_000 {
			t.Errorf("the server read %d rows of a table of 30,000", n)
		}

		// The server has no range for a value that is no member, but such rows must be found too.
		f.exec("INSERT IGNORE INTO t SELECT 'no member', v + 100000, id FROM t WHERE v < 300")
		s = f.scan("t", "")
		s.Query.Limit = 100
		f.expect(f.rest(s), "t ORDER BY region, id")
	})
}

//tier:long
func TestALargeTableIsReadInWindows(t *testing.T) {
	onEachFlavor(t, func(t *testing.T, f *fixture) {
		f.exec("CREATE TABLE t (id CHAR(32) PRIMARY KEY, v INT, o DATETIME NOT NULL, name VARCHAR(10), tag INT, KEY (tag))")
		f.fill("t", 60_000, "CONCAT(LPAD(n, 5, '0'), LEFT(SHA2(n, 256), 27)), n, "+
			"'2024-01-01' + INTERVAL CRC32(n) % 500 SECOND, n % 100, n % 1000")
		f.expect(f.rest(f.scan("t", "o")), "t ORDER BY o, id") // its keys do not fit in memory
		f.expect(f.rest(f.scan("t", "", "v % 9000 = 7")), "t WHERE v % 9000 = 7 ORDER BY id")
		f.expect(f.rest(f.scan("t", "name", "tag = 5")), "t WHERE tag = 5 ORDER BY name, id")

		_, err := f.scan("t", "name").Next(t.Context(), f.conn)
		needed, ok := errors.AsType[*rowscan.IndexError](err)
		if !ok {
			t.Fatalf("an order by a text without an index: %v", err)
		}
		f.exec(needed.Statement)
		f.expect(f.rest(f.scan("t", "name", "v < 300")), "t WHERE v < 300 ORDER BY name, id")

		var meter rowscan.Meter
		var progress []rowscan.Progress
		s := f.scan("t", "", "v < 0")
		s.Meter = &meter
		for more := true; more; _, more = f.next(s) {
			progress = append(progress, meter.Progress())
		}
		measured := func(p rowscan.Progress) bool { return p.Examined >= 10_000 && p.Total > p.Examined && p.Left > 0 }
		if !slices.ContainsFunc(progress, measured) {
			t.Errorf("the progress was %+v", progress)
		}
	})
}

//tier:long
func TestStatementsThatTimeOutGetSmaller(t *testing.T) {
	onEachFlavor(t, func(t *testing.T, f *fixture) {
		f.exec("CREATE TABLE t (id CHAR(32) PRIMARY KEY, v INT, o INT, tag INT, KEY (tag))")
		f.fill("t", 3000, "LEFT(SHA2(n, 256), 32), n, n % 7, n % 3")
		const slow = "LENGTH(SHA2(REPEAT(id, 2000), 512)) > 0 AND v % 2 = 0" // some 200 µs for each row
		scans := map[string]*rowscan.Scan{
			"t WHERE v % 2 = 0 ORDER BY id":                f.scan("t", "", slow),
			"t WHERE v % 2 = 0 ORDER BY o, id":             f.scan("t", "o", slow),
			"t WHERE v % 2 = 0 AND tag = 1 ORDER BY o, id": f.scan("t", "o", slow, "tag = 1"),
		}
		described := f.scan("t", "").Plan.Described()
		_, err := f.conn.Rows(t.Context(), time.Minute, mysqlsession.LimitQueries(50*time.Millisecond))
		sandbox.Require(t, err)
		err = f.conn.FailingTimeouts(func() error {
			_, err := f.conn.Rows(t.Context(), time.Minute, "SELECT COUNT(*) FROM "+f.schema+".t WHERE "+slow)
			return err
		})
		if !mysqlconn.TimedOut(err) {
			t.Fatalf("one statement for all rows: %v", err)
		}
		for clauses, s := range scans {
			f.expect(f.rest(s), clauses)
		}
		if n, err := rowscan.Count(t.Context(), f.conn, described, slow, 10_000, nil); n != 1500 || err != nil {
			t.Errorf("counted %d rows: %v", n, err)
		}
		// A statement that cannot be made smaller gets more time.
		n, err := f.conn.Query(t.Context(), time.Minute, "SELECT COUNT(*) FROM "+f.schema+".t WHERE "+slow)
		if n != "1500" || err != nil {
			t.Errorf("one statement counted %s rows: %v", n, err)
		}
	})
}

func TestRowsThatOverflowAChunkComeLater(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t))
	f.exec("CREATE TABLE t (id INT PRIMARY KEY, v INT, o INT, body MEDIUMTEXT)")
	f.fill("t", 1500, "n, n, -n, REPEAT('x', IF(n % 1490 < 8, 900000, 1))")
	f.expect(f.rest(f.scan("t", "")), "t ORDER BY id")
	f.expect(f.rest(f.scan("t", "o")), "t ORDER BY o")
}

func TestAScanOutlivesChangesOfItsTable(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t))
	f.exec("CREATE TABLE t (id INT PRIMARY KEY, v INT, o INT, other INT)")
	f.fill("t", 6, "n, n, -n, 0")
	s := f.scan("t", "o")
	s.Query.Limit = 1
	first, _ := f.next(s)
	f.exec("ALTER TABLE t ADD COLUMN later INT", "UPDATE t SET o = 100 WHERE id = 4", "DELETE FROM t WHERE id = 3")
	moved, _ := f.next(s)
	if got := string(s.After); got != `["-4","4"]` { // or a restart would skip the rest
		t.Errorf("the key after an updated row is %s", got)
	}
	deleted, _ := f.next(s)
	next, _ := f.next(s)
	if got := slices.Concat(first, moved, deleted, next); !slices.Equal(got, []string{"5", "4", "2"}) {
		t.Errorf("got %v", got)
	}
	f.exec("ALTER TABLE t DROP COLUMN other")
	if _, err := s.Next(t.Context(), f.conn); !errors.Is(err, rowscan.ErrAltered) {
		t.Errorf("after a column was dropped: %v", err)
	}
}

func TestLargeRowsDoNotSlowTheWayThroughDeletedOnes(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t))
	f.exec("CREATE TABLE t (id INT PRIMARY KEY, v INT, o INT, body MEDIUMTEXT)")
	f.fill("t", 3000, "n, n, n, REPEAT('x', IF(n < 8, 900000, 1))")
	s := f.scan("t", "o")
	f.next(s)
	f.exec("DELETE FROM t WHERE id < 2999")

	before := f.selects()
	f.expect(f.rest(s), "t")
	if n := f.selects() - before; n > 200 {
		t.Errorf("the rest took %d statements", n)
	}
}

func (f *fixture) selects() int {
	rows, err := f.conn.Rows(f.t.Context(), time.Minute, "SHOW SESSION STATUS LIKE 'Com_select'")
	sandbox.Require(f.t, err)
	n, err := strconv.Atoi(rows[0][1])
	sandbox.Require(f.t, err)
	return n
}
