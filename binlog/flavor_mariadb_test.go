package binlog_test

import (
	"errors"
	"fmt"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/testkit/sandbox"
)

// insertAs commits one row under each GTID, with the GTID as its key.
func insertAs(t *testing.T, m *sandbox.MySQL, ids ...string) {
	t.Helper()
	for _, id := range ids {
		var domain, server, sequence int
		if _, err := fmt.Sscanf(id, "%d-%d-%d", &domain, &server, &sequence); err != nil {
			t.Fatal(err)
		}
		onServer(t, m, fmt.Sprintf("SET gtid_domain_id = %d, server_id = %d, gtid_seq_no = %d", domain, server, sequence),
			"INSERT INTO app.o(aggregate_id) VALUES ('"+id+"')")
	}
}

// One server plays many: each case writes the binlog that a history of failovers would leave.
//
//tier:long
func TestMariaDBHistories(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MariaDB10.Options())
	createApp(t, m)
	// history starts a new binlog, and returns a follower at a stored position.
	history := func(t *testing.T, position string, ids ...string) *follower {
		resetBinlog(t, m)
		insertAs(t, m, ids...)
		f := newFollower(t, m)
		if err := f.options.Start.UnmarshalText([]byte(position)); err != nil {
			t.Fatal(err)
		}
		return f
	}
	wantSet := func(t *testing.T, got *gtid.Set, want string) {
		t.Helper()
		if got.String() != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	t.Run("domains, jumps and two writers in one domain", func(t *testing.T) {
		f := history(t, "", "0-1-1", "7-1-5", "0-1-9").start(m)
		f.awaitKeys("0-1-1", "7-1-5", "0-1-9")
		f.park()
		insertAs(t, m, "0-2-3", "8-2-1", "0-1-10")
		onServer(t, m, "FLUSH BINARY LOGS")
		f.start(m).awaitKeys("0-1-1", "7-1-5", "0-1-9", "0-2-3", "8-2-1", "0-1-10")
		f.park()
		wantSet(t, f.options.Start, "0-1-10,0-2-3,7-1-5,8-2-1")
	})
	t.Run("a number goes back", func(t *testing.T) {
		f := history(t, "", "0-1-1", "0-1-2").start(m)
		f.awaitKeys("0-1-1", "0-1-2")
		f.park()
		insertAs(t, m, "0-1-2")
		onServer(t, m, "FLUSH BINARY LOGS")
		insertAs(t, m, "0-1-3")
		f.start(m).awaitHalt(binlog.ReasonGTIDOrder, "transaction 0-1-2")
		followFrom(t, m, "0-1-2").start(m).awaitKeys("0-1-3")
	})
	t.Run("a typed position includes former primaries", func(t *testing.T) {
		history(t, "", "0-1-1", "0-2-2", "0-2-3", "0-1-4")
		f := followFrom(t, m, "0-2-2")
		wantSet(t, f.options.Start, "0-1-1,0-2-2")
		f.start(m).awaitKeys("0-2-3", "0-1-4")
	})
	t.Run("an unknown domain", func(t *testing.T) {
		wantSet(t, history(t, "0-1-1,5-1-3", "0-1-1").start(m).awaitHalt(binlog.ReasonDiverged,
			"is missing transactions").Lost, "5-1-3")
	})
	t.Run("a loss before the first primary returned", func(t *testing.T) {
		f := history(t, "0-1-3", "0-1-1", "0-2-2", "0-2-3", "0-1-4")
		wantSet(t, f.start(m).awaitHalt(binlog.ReasonDiverged, "is missing transactions").Lost, "0-1-2..3")
		f.options.ContinueDiverged = true
		f.start(m).awaitKeys("0-2-2", "0-2-3", "0-1-4")
	})
	t.Run("a server from a backup", func(t *testing.T) {
		f := history(t, "0-9-4,0-1-10", "0-1-11")
		sandbox.Require(t, f.canResume(m))
		f.start(m).awaitKeys("0-1-11")
		f.stop()
		f.options.Place, f.keys = binlog.Place{}, nil
		f.options.Start, _ = gtid.ParseSet("0-9-4,0-1-7")
		wantReason(t, f.canResume(m), binlog.ReasonPurged, "0-1-8..10")
		wantSet(t, f.start(m).awaitHalt(binlog.ReasonPurged, "has purged").Missing, "0-1-8..10")
	})
	t.Run("replicated but not logged", func(t *testing.T) {
		f := history(t, "0-1-7")
		onServer(t, m, "SET GLOBAL gtid_slave_pos = '0-1-10'")
		defer onServer(t, m, "SET GLOBAL gtid_slave_pos = ''")
		wantSet(t, f.start(m).awaitHalt(binlog.ReasonPurged, "has purged").Missing, "0-1-8..10")
	})
	t.Run("a two-phase ALTER", func(t *testing.T) {
		f := history(t, "").start(m)
		onServer(t, m, "SET binlog_alter_two_phase = ON", "ALTER TABLE app.o ADD extra INT")
		insertKeys(t, m, "a")
		f.awaitKeys("a")
		f.awaitEnd(m)
	})
	t.Run("an incident", func(t *testing.T) {
		f := history(t, "")
		onServer(t, m, "CREATE TABLE app.plain (v TEXT) ENGINE=MyISAM",
			"SET GLOBAL max_binlog_stmt_cache_size = 4096, GLOBAL binlog_stmt_cache_size = 4096")
		if m.Exec(t.Context(), "INSERT INTO app.plain SELECT REPEAT('x', 9000) FROM app.seq_1_to_9") == nil {
			t.Fatal("the statement fits the cache")
		}
		insertKeys(t, m, "a")
		for range 2 { // a restart must not pass it
			if halt := f.start(m).awaitHalt(binlog.ReasonIncident, "lost events"); halt.At == "" {
				t.Fatalf("cannot be skipped: %v", halt)
			}
		}
		f.options.Place.File = ""
		f.start(m).awaitKeys("a")
	})
	t.Run("a second reader of the name", func(t *testing.T) {
		f := followFrom(t, m, "latest")
		o := f.options
		o.Addresses = []string{m.Addr()}
		first, err := binlog.New(o)
		if err != nil {
			t.Fatal(err)
		}
		defer first.Close()
		insertKeys(t, m, "a")
		for tx := new(binlog.Transaction); err == nil && !tx.HasRows; {
			tx, err = first.Next(t.Context())
		}
		f.start(m)
		for err == nil && !t.Failed() {
			_, err = first.Next(t.Context())
		}
		if !errors.Is(err, binlog.ErrFenced) {
			t.Fatal(err)
		}
	})
}
