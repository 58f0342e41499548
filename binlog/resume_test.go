//tier:long

package binlog_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

// collectLosses returns a function that takes the possible losses which the follower has reported since its last call.
func (f *follower) collectLosses() func() []loss.Loss {
	var losses []loss.Loss
	f.options.Lost = func(l loss.Loss) {
		f.mu.Lock()
		defer f.mu.Unlock()
		losses = append(losses, l)
	}
	return func() (taken []loss.Loss) {
		f.mu.Lock()
		defer f.mu.Unlock()
		taken, losses = losses, nil
		return taken
	}
}

// wantLossOf expects one loss, which covers the moment and does not begin before the second of earliest.
func wantLossOf(t *testing.T, losses []loss.Loss, reason loss.Reason, earliest, moment time.Time) {
	t.Helper()
	if len(losses) != 1 {
		t.Fatalf("the possible losses are %v, want one of reason %s", losses, reason)
	}
	l := loss.List{}.Add(losses[0], time.Now())[0]
	if l.Reason != reason || l.From.After(moment) || l.To.Before(moment) || l.From.Before(earliest.Truncate(time.Second)) {
		t.Fatalf("the possible loss is %s (%v), want %s at %v and not before %v", l.Reason, l, reason, moment, earliest)
	}
}

// serverClock returns the server's time, which may be coarser than that of the test.
func serverClock(t *testing.T, m *sandbox.MySQL) time.Time {
	t.Helper()
	var seconds int64
	if _, err := fmt.Sscan(text(t, m, "SELECT UNIX_TIMESTAMP()"), &seconds); err != nil {
		t.Fatal(err)
	}
	return time.Unix(seconds, 0)
}

// insertTimed commits a row, and returns the time that the binlog has for it, in whole seconds.
func insertTimed(t *testing.T, m *sandbox.MySQL, key string) time.Time {
	t.Helper()
	now := serverClock(t, m)
	onServer(t, m, fmt.Sprint("SET timestamp = ", now.Unix()), "INSERT INTO app.o(aggregate_id) VALUES ('"+key+"')")
	return now
}

func insertInDomain(t *testing.T, m *sandbox.MySQL, domain int, keys ...string) {
	t.Helper()
	for _, key := range keys {
		onServer(t, m, fmt.Sprint("SET gtid_domain_id = ", domain), "INSERT INTO app.o(aggregate_id) VALUES ('"+key+"')")
	}
}

func purgeAll(t *testing.T, m *sandbox.MySQL) {
	t.Helper()
	onServer(t, m, "FLUSH BINARY LOGS")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
}

// awaitKeysOrFail is awaitKeys for a follower that must not halt.
func (f *follower) awaitKeysOrFail(keys ...string) {
	f.t.Helper()
	var halt *binlog.SourceError
	f.await(fmt.Sprint("keys ", keys), func(binlog.Status) bool {
		halt = f.halt
		return halt != nil || len(f.keys) >= len(keys)
	})
	if halt != nil {
		f.t.Fatal(halt)
	}
	f.awaitKeys(keys...)
}

// skipHalt does to the stopped follower's position what the skip command does.
func (f *follower) skipHalt(halt *binlog.SourceError) {
	f.park()
	if halt.Lost != nil {
		f.options.Start.Subtract(halt.Lost)
		f.options.Place.Last, f.options.Place.Micros = gtid.GTID{}, 0
	} else {
		f.options.Start.AddSet(halt.Missing)
	}
	f.options.Place.File, f.options.Place.Position = "", 0
}

// historyCases runs each case on one server, with an empty binlog and a follower that is not started.
func historyCases(t *testing.T, cases map[string]func(*testing.T, *sandbox.MySQL, *follower)) {
	t.Helper()
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MariaDB10.Options())
	createApp(t, m)
	for name, run := range cases {
		t.Run(name, func(t *testing.T) {
			resetBinlog(t, m)
			run(t, m, newFollower(t, m))
		})
	}
}

func TestSkipAfterARestoreLosesNoRowOfAnotherDomain(t *testing.T) {
	restored := func(lastDomain ...string) func(*testing.T, *sandbox.MySQL, *follower) {
		return func(t *testing.T, m *sandbox.MySQL, f *follower) {
			insertInDomain(t, m, 0, "a")
			insertInDomain(t, m, 7, "b")
			backup := text(t, m, "SELECT @@gtid_binlog_state")
			insertInDomain(t, m, 0, "c", "d")
			insertInDomain(t, m, 8, "e")
			insertInDomain(t, m, 7, "f")
			keys := strings.Fields("a b c d e f")
			f.start(m).awaitKeys(keys...)
			f.park()
			startNextSecond()
			resetBinlog(t, m)
			onServer(t, m, "SET GLOBAL gtid_binlog_state = '"+backup+"'")
			insertInDomain(t, m, 0, "n1", "n2", "n3")
			insertInDomain(t, m, 8, "n4")
			insertInDomain(t, m, 7, lastDomain...)
			f.skipHalt(f.start(m).awaitHalt(binlog.ReasonDiverged, ""))
			f.start(m).awaitEnd(m)
			if f.stop(); fmt.Sprint(f.keys[6:]) != fmt.Sprint(append(strings.Fields("n1 n2 n3 n4"), lastDomain...)) {
				t.Fatalf("read %q", f.keys)
			}
		}
	}
	historyCases(t, map[string]func(*testing.T, *sandbox.MySQL, *follower){
		"the last GTID is reused": restored("n5", "n6"),
		"the last GTID is absent": restored(),
	})
}

func TestDeletedDomainNeedsAtMostOneSkip(t *testing.T) {
	const deletion = "FLUSH BINARY LOGS DELETE_DOMAIN_ID = (7)"
	read := func(t *testing.T, m *sandbox.MySQL, f *follower) {
		insertInDomain(t, m, 7, "a")
		onServer(t, m, "FLUSH BINARY LOGS")
		insertInDomain(t, m, 0, "b")
		f.start(m).awaitKeys("a", "b")
		f.park()
	}
	historyCases(t, map[string]func(*testing.T, *sandbox.MySQL, *follower){
		"read, and used again": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			losses := f.collectLosses()
			read(t, m, f)
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
			onServer(t, m, deletion)
			keys := []string{"a", "b"}
			for i, domain := range []int{0, 0, 7, 7} {
				keys = append(keys, fmt.Sprint("n", i))
				insertInDomain(t, m, domain, keys[len(keys)-1])
				f.start(m).awaitKeysOrFail(keys...)
				f.park()
			}
			if l := losses(); l != nil {
				t.Fatalf("possible losses: %v", l)
			}
		},
		"no file lists it any more": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			read(t, m, f)
			stale := f.options.Start.Clone()
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
			onServer(t, m, deletion)
			insertKeys(t, m, "c")
			f.start(m).awaitKeysOrFail("a", "b", "c")
			f.park()
			f.options.Start.AddSet(stale) // as if it had stopped before it noticed
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
			insertKeys(t, m, "d")
			f.start(m).awaitKeysOrFail("a", "b", "c", "d")
		},
		"not read to its end": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			read(t, m, f)
			insertInDomain(t, m, 7, "unread")
			purgeAll(t, m)
			onServer(t, m, deletion)
			insertKeys(t, m, "c")
			halt := f.start(m).awaitHalt(binlog.ReasonPurged, "")
			if missing := halt.Missing.String(); !strings.HasPrefix(missing, "7-") || !strings.HasSuffix(missing, "-2..2") {
				t.Fatalf("missing are %s", missing)
			}
			f.skipHalt(halt)
			f.start(m).awaitKeysOrFail("a", "b", "c")
			f.park()
			insertKeys(t, m, "d")
			f.start(m).awaitKeysOrFail("a", "b", "c", "d")
		},
		"deleted before the first start": func(t *testing.T, m *sandbox.MySQL, _ *follower) {
			insertInDomain(t, m, 7, "early")
			purgeAll(t, m)
			onServer(t, m, deletion)
			insertKeys(t, m, "a")
			for _, start := range []string{"earliest", text(t, m, "SELECT @@gtid_binlog_pos")} {
				f := followFrom(t, m, start).start(m)
				f.awaitReading(m)
				f.stop()
			}
		},
	})
}

func TestPassingUnreadRowsIsAPossibleLoss(t *testing.T) {
	// stopped leaves the follower after one row, with a second one unread. It returns their times.
	stopped := func(t *testing.T, m *sandbox.MySQL, f *follower) (read, unread time.Time) {
		read = insertTimed(t, m, "a")
		f.start(m).awaitKeys("a")
		f.park()
		return read, insertTimed(t, m, "unread")
	}
	historyCases(t, map[string]func(*testing.T, *sandbox.MySQL, *follower){
		"a reset": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			losses := f.collectLosses()
			read, unread := stopped(t, m, f)
			resetBinlog(t, m)
			halt := f.start(m).awaitHalt(binlog.ReasonDiverged, "rows that the relay had not read may be gone")
			wantLossOf(t, []loss.Loss{*halt.Unread}, loss.BinlogReset, read, unread)
			f.stop()
			f.options.ContinueDiverged = true
			f.start(m).awaitReading(m)
			wantLossOf(t, losses(), loss.BinlogReset, read, unread)
		},
		"a purge": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			losses := f.collectLosses()
			read, unread := stopped(t, m, f)
			purgeAll(t, m)
			purged := time.Now()
			halt := f.start(m).awaitHalt(binlog.ReasonPurged, "snapshot.where")
			if to := halt.Unread.To; to.IsZero() || to.After(purged.Add(time.Second)) {
				t.Errorf("the loss ends at %v, the purge was at %v", to, purged)
			}
			f.stop()
			f.options.SkipGap = true
			f.start(m).awaitReading(m)
			wantLossOf(t, losses(), loss.Purged, read, unread)
		},
		"another server": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			insertKeys(t, m, "a")
			f.options.Start, _ = gtid.ParseSet("0-1-5")
			halt := f.start(m).awaitHalt(binlog.ReasonDiverged, "it is a different server")
			for _, advice := range []string{"checkpoint set", "snapshot", "outbox-relay verify"} {
				if !strings.Contains(halt.Steps.Line(), advice) {
					t.Errorf("%q does not name %s", halt.Steps.Line(), advice)
				}
			}
			wantLossOf(t, []loss.Loss{*halt.Unread}, loss.OtherServer, time.Time{}, time.Unix(1, 0))
		},
		"but not a failover": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			losses := f.collectLosses()
			insertAs(t, m, "0-1-1", "0-2-2")
			f.options.Start, _ = gtid.ParseSet("0-1-2")
			f.options.ContinueDiverged = true
			if f.start(m).awaitKeys("0-2-2"); losses() != nil {
				t.Fatal("the promoted replica has all its rows in its binlog")
			}
		},
		"a statement-format write": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			losses, written := f.collectLosses(), serverClock(t, m).Add(-time.Hour)
			onServer(t, m, fmt.Sprint("SET binlog_format = STATEMENT, timestamp = ", written.Unix()),
				"INSERT INTO app.o(aggregate_id) VALUES ('statement')")
			halt := f.start(m).awaitHalt(binlog.ReasonStatementWrite, "")
			wantLossOf(t, []loss.Loss{*halt.Unread}, loss.Skipped, written, written)
			if span := halt.Unread.To.Sub(halt.Unread.From); span != time.Second {
				t.Errorf("the loss spans %v", span)
			}
			f.stop()
			f.options.IgnoreStatementWrites = true
			f.start(m).awaitEnd(m)
			wantLossOf(t, losses(), loss.Skipped, written, written)
		},
		"an unknown XA branch": func(t *testing.T, m *sandbox.MySQL, _ *follower) {
			written, commit := serverClock(t, m), prepareBranch(t, m, "xa")
			f := newFollower(t, m)
			losses := f.collectLosses()
			commit()
			f.options.SkipUnknownXA = true
			f.start(m).awaitEnd(m)
			wantLossOf(t, losses(), loss.Skipped, time.Time{}, written)
		},
	})
}

func TestDeadAddressDoesNotHideAHalt(t *testing.T) {
	historyCases(t, map[string]func(*testing.T, *sandbox.MySQL, *follower){
		"lost GTIDs stay lost when their numbers come back": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			dead := sandbox.RunProxy(t, m.Addr())
			dead.Refuse(true)
			insertKeys(t, m, "a")
			f.options.Addresses = []string{dead.Addr()}
			f.options.Start, _ = gtid.ParseSet(serverState(t, m).UUID.String() + "-2")
			halt := f.start(m).awaitHalt(binlog.ReasonDiverged, dead.Addr())
			if !halt.Retry || !halt.Unconfirmed || halt.Lost.Count() != 1 {
				t.Fatalf("%+v", halt)
			}
			insertKeys(t, m, "b", "c")
			f.mu.Lock()
			halts := f.halts
			f.mu.Unlock()
			f.await("two more rounds", func(binlog.Status) bool { return f.halts > halts+1 || len(f.keys) > 0 })
			f.skipHalt(halt)
			f.start(m).awaitKeysOrFail("b", "c")
		},
	})
}

func TestFirstStartKeepsRowsAndColumns(t *testing.T) {
	duringHalt := func(reason binlog.Reason, cause, fix string) func(*testing.T, *sandbox.MySQL, *follower) {
		return func(t *testing.T, m *sandbox.MySQL, f *follower) {
			onServer(t, m, cause)
			defer onServer(t, m, fix)
			o := binlog.StartOptions{Name: t.Name(), Addresses: []string{m.Addr()}, Login: f.options.Login, Start: "latest"}
			_, err := binlog.FirstPosition(t.Context(), o)
			if halt, ok := errors.AsType[*binlog.SourceError](err); !ok || halt.Reason != reason {
				t.Fatalf("the position for a snapshot: %v", err)
			}
			o.Early = true
			if f.options.Start, err = binlog.FirstPosition(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			f.start(m).awaitHalt(reason, "")
			onServer(t, m, "SET binlog_format = ROW", "INSERT INTO app.o(aggregate_id) VALUES ('a')", fix)
			f.awaitKeys("a")
		}
	}
	historyCases(t, map[string]func(*testing.T, *sandbox.MySQL, *follower){
		"from during a format halt": duringHalt(binlog.ReasonFormat,
			"SET GLOBAL binlog_format = MIXED", "SET GLOBAL binlog_format = ROW"),
		"from during a privilege halt": duringHalt(binlog.ReasonPrivilege,
			"REVOKE BINLOG MONITOR ON *.* FROM minimal", "GRANT BINLOG MONITOR ON *.* TO minimal"),
		"connected means that the columns are known": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			locker := m.DB(t, "app")
			locker.SetMaxOpenConns(1)
			if _, err := locker.Exec("LOCK TABLES o WRITE"); err != nil {
				t.Fatal(err)
			}
			const waiting = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = 'minimal' AND STATE LIKE '%lock'"
			f.start(m).await("the lookup", func(binlog.Status) bool { return text(t, m, waiting) != "0" })
			if s := f.reader.Status(); s.Connected || s.Searching || !s.LookingUpColumns {
				t.Errorf("during the lookup the status is %+v", s)
			}
			locker.Close()
			f.await("the connection", func(s binlog.Status) bool { return s.Connected })
			f.stop()
			columns, err := f.reader.Columns(f.options.Start)
			if !strings.Contains(string(columns), "aggregate_id") {
				t.Fatalf("the columns are %s, %v", columns, err)
			}
		},
	})
}
