package binlog_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

func serverState(t *testing.T, m *sandbox.MySQL) *binlog.Server {
	t.Helper()
	s, err := binlog.Inspect(t.Context(), mysqlconn.Login{Address: m.Addr(), User: "root", FilePositions: m.NoGTIDs()})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// firstPositionOn returns the position for a value of source.start.
func firstPositionOn(t *testing.T, m *sandbox.MySQL, start string) (*gtid.Set, error) {
	return binlog.FirstPosition(t.Context(), binlog.StartOptions{
		Name: t.Name(), Addresses: []string{m.Addr()}, Start: start, XAWait: time.Millisecond,
		Login: mysqlconn.Login{User: "root", FilePositions: m.NoGTIDs()},
	})
}

// followFrom returns a follower, not yet started, at a value of source.start.
func followFrom(t *testing.T, m *sandbox.MySQL, start string) *follower {
	t.Helper()
	f := newFollower(t, m)
	var err error
	if f.options.Start, err = firstPositionOn(t, m, start); err != nil {
		t.Fatal(err)
	}
	return f
}

func wantStartRefused(t *testing.T, m *sandbox.MySQL, start string, reason binlog.Reason) {
	t.Helper()
	set, err := firstPositionOn(t, m, start)
	if halt, ok := errors.AsType[*binlog.SourceError](err); !ok || halt.Reason != reason {
		t.Fatalf("a start at %s returned %v, %v; want %s", start, set, err, reason)
	}
}

// park stops the follower and passes its position through the stored form.
func (f *follower) park() {
	f.t.Helper()
	f.stop()
	text, _ := f.options.Start.MarshalText()
	if err := f.options.Start.UnmarshalText(text); err != nil {
		f.t.Fatal(err)
	}
}

func (f *follower) awaitEnd(m *sandbox.MySQL) {
	f.t.Helper()
	end := serverState(f.t, m).Executed
	f.await("position "+end.String(), func(binlog.Status) bool { return f.options.Start.ContainsSet(end) })
}

// startNextSecond waits for the clock's next second, the unit of some servers' times, and returns it.
func startNextSecond() time.Time {
	next := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(next) + 20*time.Millisecond) // a server may read a coarse clock
	return next
}

func resetBinlog(t *testing.T, m *sandbox.MySQL) {
	t.Helper()
	var err error
	if !sandbox.Within(followerPatience, func() bool {
		// MariaDB refuses until it has noticed the end of every dump.
		err = m.Exec(t.Context(), m.ResetSQL())
		return err == nil
	}) {
		t.Fatal(err)
	}
}

// prepareBranch prepares an XA branch that inserts its name as a key. The result commits it.
func prepareBranch(t *testing.T, m *sandbox.MySQL, name string) (commit func()) {
	t.Helper()
	db := m.DB(t, "app")
	db.SetMaxOpenConns(1)
	run := func(statements ...string) {
		for _, s := range statements {
			if _, err := db.Exec(fmt.Sprintf(s, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	run("XA START '%s'", "INSERT INTO o(aggregate_id) VALUES ('%s')", "XA END '%s'", "XA PREPARE '%s'")
	return func() { run("XA COMMIT '%s'") }
}

//tier:long
func TestPositionsOfEachFlavor(t *testing.T) {
	t.Parallel()
	servers := map[string]sandbox.MySQLOptions{"default": {}, "5.7 without GTIDs": {Version: "5.7", NoGTIDs: true}}
	for _, flavor := range sandbox.Flavors {
		servers[string(flavor)] = flavor.Options()
	}
	for name, o := range servers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, o)
			createApp(t, m)
			t.Run("restarts", func(t *testing.T) { resumesAfterRestarts(t, m) })
			t.Run("starts", func(t *testing.T) { startsAtTimeAndPosition(t, m) })
			t.Run("skip", func(t *testing.T) { skipsOneTransaction(t, m) })
			t.Run("purge", func(t *testing.T) { noticesPurge(t, m) })
			t.Run("reset", func(t *testing.T) { noticesRegrownBinlog(t, m) })
		})
	}
}

func resumesAfterRestarts(t *testing.T, m *sandbox.MySQL) {
	f := followFrom(t, m, "latest").start(m)
	insertKeys(t, m, "a")
	f.awaitKeys("a")
	f.park()
	commit := prepareBranch(t, m, "xa")
	onServer(t, m, "FLUSH BINARY LOGS")
	insertKeys(t, m, "b")
	f.start(m).awaitKeys("a", "b")
	f.park()
	followFrom(t, m, "latest") // it must be able to list the branch
	commit()
	onServer(t, m, "ALTER TABLE app.o ADD extra INT")
	insertKeys(t, m, "c")
	f.start(m).awaitKeys("a", "b", "xa", "c")
	if err := errors.Join(m.Kill(), m.Start(t.Context())); err != nil {
		t.Fatal(err)
	}
	insertKeys(t, m, "d")
	f.awaitKeys("a", "b", "xa", "c", "d")
	f.awaitEnd(m)
}

func startsAtTimeAndPosition(t *testing.T, m *sandbox.MySQL) {
	insertKeys(t, m, "early")
	position, moment := serverState(t, m).Executed, startNextSecond()
	insertKeys(t, m, "a")
	onServer(t, m, "FLUSH BINARY LOGS")
	insertKeys(t, m, "b")
	for _, start := range []string{position.String(), moment.Format(time.RFC3339)} {
		f := followFrom(t, m, start).start(m)
		f.awaitKeys("a", "b")
		f.stop()
	}
	foreign := "0-1-42"
	if m.MariaDB() {
		foreign = "binlog.000001:4"
	}
	wantStartRefused(t, m, foreign, binlog.ReasonPositionKind)
}

func skipsOneTransaction(t *testing.T, m *sandbox.MySQL) {
	f := followFrom(t, m, "latest")
	insertKeys(t, m, "a")
	onServer(t, m, "SET binlog_format = STATEMENT", "INSERT INTO app.o(aggregate_id) VALUES ('statement')")
	insertKeys(t, m, "b")
	id, err := gtid.Parse(f.start(m).awaitHalt(binlog.ReasonStatementWrite, "").GTID)
	if err != nil {
		t.Fatal(err)
	}
	f.options.Start.Add(id)
	f.park()
	f.start(m).awaitKeys("a", "b")
	f.awaitEnd(m)
}

func noticesPurge(t *testing.T, m *sandbox.MySQL) {
	f := followFrom(t, m, "latest").start(m)
	onServer(t, m, "FLUSH BINARY LOGS")
	f.awaitEnd(m)
	f.park()
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1)) // nothing unread
	insertKeys(t, m, "a")
	f.start(m).awaitKeys("a")
	f.park()
	insertKeys(t, m, "purged")
	onServer(t, m, "FLUSH BINARY LOGS")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	insertKeys(t, m, "b")
	f.start(m).awaitHalt(binlog.ReasonPurged, "has purged")
	f.park()
	f.options.SkipGap = true
	f.start(m).awaitKeys("a", "b")
	f.stop()
	followFrom(t, m, "earliest").start(m).awaitKeys("b")
	wantStartRefused(t, m, "2020-01-01T00:00:00Z", binlog.ReasonPurged)
}

// The new transactions have the numbers and the offsets of the old ones.
func noticesRegrownBinlog(t *testing.T, m *sandbox.MySQL) {
	resetBinlog(t, m)
	f := followFrom(t, m, "latest").start(m)
	insertKeys(t, m, "a", "b")
	f.awaitKeys("a", "b")
	f.park()
	neverRan := followFrom(t, m, "latest")
	startNextSecond()
	resetBinlog(t, m)
	insertKeys(t, m, "c", "d", "e")
	if m.NoGTIDs() {
		neverRan.start(m).awaitHalt(binlog.ReasonBinlogReset, "begun at another time")
		f.options.Start, _ = gtid.ParseSet(f.options.Start.String()) // leaves only the last transaction as evidence
		f.start(m).awaitHalt(binlog.ReasonBinlogReset, "another transaction")
		return
	}
	f.start(m).awaitHalt(binlog.ReasonDiverged, "reused their GTIDs")
	f.options.ContinueDiverged = true
	f.start(m).awaitKeys("a", "b", "c", "d", "e")
}
