package snapshot_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/sandbox"
)

// newLargeBench has the table t, with the ids 0 to 59,999. Its times do not follow them, and have no index.
func newLargeBench(t *testing.T) *bench {
	t.Helper()
	return newBench(t, "CREATE TABLE t (id INT PRIMARY KEY, at DATETIME NOT NULL, name VARCHAR(10))",
		"INSERT INTO t WITH RECURSIVE s(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s WHERE n < 999) "+
			"SELECT a.n * 1000 + b.n, '2024-01-01' - INTERVAL a.n SECOND, 'old' FROM s a, s b WHERE a.n < 60")
}

// pausedAt returns a condition that waits at one row for as long as the returned connection holds a user lock.
func (b *bench) pausedAt(id string) (condition string, resume func()) {
	b.t.Helper()
	c, err := b.db.Conn(b.ctx)
	sandbox.Require(b.t, err)
	b.t.Cleanup(func() { c.Close() })
	lock := "'" + b.database + "'"
	_, err = c.ExecContext(b.ctx, "DO GET_LOCK("+lock+", 0)")
	sandbox.Require(b.t, err)
	return "IF(id = " + id + ", GET_LOCK(" + lock + ", 60) + RELEASE_LOCK(" + lock + "), 1)", func() {
		if _, err := c.ExecContext(b.ctx, "DO RELEASE_LOCK("+lock+")"); err != nil {
			b.t.Error(err)
		}
	}
}

// The search has passed the place of one new row when it and a later one are inserted. Publishing only the later one
// would put it before the other, which then comes from the binlog.
func TestASearchShowsItsProgressAndKeepsTheOrderOfNewRows(t *testing.T) {
	t.Parallel()
	b := newLargeBench(t)
	pause, resume := b.pausedAt("10001")
	table := snapshot.Table{Name: b.name("t"), OrderBy: "at", Where: pause + " AND (id = 7 OR name <> 'old')"}
	b.exec("DELETE FROM t WHERE id = 59000")
	r := b.open(b.begin("t"), table)
	var during snapshot.Status
	wait := async.Start(b.ctx, func(ctx context.Context) {
		defer resume()
		for during.Examined == 0 && backoff.Sleep(ctx, time.Millisecond) == nil {
			during = r.Status()
		}
		_, err := b.db.ExecContext(b.ctx,
			"INSERT INTO t VALUES (-1, '2025-01-01', 'first'), (59000, '2025-01-02', 'second')")
		if err != nil {
			t.Error(err)
		}
	})
	var names []string
	for reading := true; reading; {
		rows, progress := b.step(r, "name")
		names, reading = append(names, texts(rows)...), progress.Reading()
	}
	wait()
	if !slices.Equal(names, []string{"old", "first", "second"}) {
		t.Errorf("got %v", names)
	}
	if during.ToExamine < 60_000 || during.SearchLeft <= 0 {
		t.Errorf("the status was %+v", during)
	}
}

func TestALargeTableNeedsAnIndexToBeSortedByText(t *testing.T) {
	t.Parallel()
	b := newLargeBench(t)
	table := snapshot.Table{Name: b.name("t"), OrderBy: "name"}
	const statement = "`.`t` ADD INDEX (`name`)"
	_, err := b.open(b.begin("t"), table).Next(b.ctx)
	if halt, ok := errors.AsType[*binlog.SourceError](err); !ok || !strings.Contains(halt.Steps.Line(), statement) {
		t.Errorf("got %v", err)
	}
	password := func(context.Context) (string, error) { return "relay", nil }
	found, err := snapshot.Check(b.ctx, mysqlconn.Login{Address: b.m.Addr(), User: "relay", Password: password},
		[]snapshot.Table{table, {Name: b.name("t"), OrderBy: "at"}})
	sandbox.Require(t, err)
	if found[0].Err == nil || !strings.Contains(found[0].Err.Error(), statement) || found[1].Err != nil {
		t.Errorf("got %+v", found)
	}
}
