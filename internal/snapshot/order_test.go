package snapshot_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/testkit/sandbox"
)

// shuffledRows inserts the values 0 to 39 of v in that order, under random ids. The first five have no time.
const shuffledRows = "INSERT INTO %s (id, v, created_at) " +
	"WITH RECURSIVE s AS (SELECT 0 AS i UNION ALL SELECT i + 1 FROM s WHERE i < 39) " +
	"SELECT LEFT(SHA2(i, 256), 36), i, IF(i < 5, NULL, TIMESTAMPADD(MICROSECOND, i, '2024-01-01')) FROM s"

const randomKey = "id CHAR(36) CHARACTER SET ascii PRIMARY KEY, v INT, created_at DATETIME(6)"

func TestARandomKeyDoesNotShuffleTheRows(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for table, c := range map[string]struct{ more, order string }{
		"sequence":  {", seq INT AUTO_INCREMENT UNIQUE", "v"},
		"indexed":   {", KEY (created_at)", "created_at, id"},
		"unindexed": {"", "created_at, id"},
	} {
		b.exec("CREATE TABLE "+table+" ("+randomKey+c.more+")", fmt.Sprintf(shuffledRows, table))
		want := b.column("SELECT v FROM " + table + " ORDER BY " + c.order)

		rows, _ := b.all(snapshot.Table{Name: b.name(table), Chunk: 3}, "v")
		if got := texts(rows); len(got) != 40 || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", table, got, want)
		}
	}
}

// The server is the test's own, because its counters are global. MySQL 9.7 does not sort such rows in any case.
//
//tier:long
func TestRowsWithoutATimeAreNotSortedForEachChunk(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "8.4"})
	b := newBenchOn(t, m, "CREATE TABLE t ("+randomKey+", KEY (created_at))",
		"INSERT INTO t (id, v) WITH RECURSIVE s AS (SELECT 0 AS i UNION ALL SELECT i + 1 FROM s WHERE i < 99) "+
			"SELECT LEFT(SHA2(a.i * 100 + b.i, 256), 36), a.i * 100 + b.i FROM s a, s b", "ANALYZE TABLE t")
	read := func() (n int) {
		sandbox.Require(t, b.db.QueryRowContext(b.ctx, "SHOW GLOBAL STATUS LIKE 'Handler_read_next'").Scan(new(string), &n))
		return n
	}
	want, before := b.column("SELECT v FROM t ORDER BY id"), read()

	rows, _ := b.all(snapshot.Table{Name: b.name("t"), Chunk: 500}, "v")
	// Sorting the remaining rows for each of 20 chunks would read over 100,000.
	if n := read() - before; n > 50_000 || !slices.Equal(texts(rows), want) {
		t.Errorf("got %d rows, for which the server has read %d", len(rows), n)
	}
}

func TestAnUnfinishedSnapshotKeepsItsOrder(t *testing.T) {
	t.Parallel()
	b := newBench(t, "CREATE TABLE t ("+randomKey+", seq INT AUTO_INCREMENT UNIQUE)", fmt.Sprintf(shuffledRows, "t"))
	const id = `'"x', LOWER(HEX(id)), '"'`
	for _, c := range []struct {
		key           []string
		order, stored string
	}{
		{[]string{"id"}, "id", id}, // the default order of earlier releases
		{[]string{"created_at", "id"}, "created_at, id", `'"', created_at, '",', ` + id},
	} {
		keys := b.column("SELECT CONCAT('[', " + c.stored + ", ']') FROM t ORDER BY " + c.order)
		progress := b.begin("t").Set(0, checkpoint.SnapshotTable{
			Table: b.name("t").String(), Key: c.key, Rows: 10,
			After: json.RawMessage(keys[9]), Until: json.RawMessage(keys[39]),
		})

		rows, _ := b.step(b.open(progress, snapshot.Table{Name: b.name("t")}), "v")
		if got, want := texts(rows), b.column("SELECT v FROM t ORDER BY " + c.order)[10:]; !slices.Equal(got, want) {
			t.Errorf("by %s: got %v, want %v", c.order, got, want)
		}
	}
}

func TestCheckDoubtsOnlyAnOrderThatMayNotFollowTheInserts(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	password := func(context.Context) (string, error) { return "relay", nil }
	for table, c := range map[string]struct {
		column  string
		ordered bool
	}{
		"sequence": {"seq INT AUTO_INCREMENT UNIQUE", true},
		"fine":     {"created_at DATETIME(6)", true},
		"coarse":   {"created_at DATETIME", false},
		"undated":  {"v INT", false},
	} {
		b.exec("CREATE TABLE " + table + " (id CHAR(36) PRIMARY KEY, " + c.column + ")")
		found, err := snapshot.Check(b.ctx, mysqlconn.Login{Address: b.m.Addr(), User: "relay", Password: password},
			[]snapshot.Table{{Name: b.name(table)}})
		if err != nil || found[0].Ordered != c.ordered {
			t.Errorf("%s: got %+v, %v", table, found, err)
		}
	}
}
