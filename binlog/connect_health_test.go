//tier:long

package binlog_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/testkit/sandbox"
)

func appServer(t *testing.T, o sandbox.MySQLOptions) *sandbox.MySQL {
	t.Helper()
	m := sandbox.RunMySQL(t, o)
	createApp(t, m)
	return m
}

// appReplica starts a replica and waits until it has caught up.
func appReplica(t *testing.T, primary *sandbox.MySQL, args ...string) *sandbox.MySQL {
	t.Helper()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: args})
	if err := m.Follow(t.Context(), primary); err != nil {
		t.Fatal(err)
	}
	waitForSet(t, m, executedOn(t, primary))
	return m
}

func reconfigureReplica(t *testing.T, m *sandbox.MySQL, statement string) {
	t.Helper()
	onServer(t, m, "STOP REPLICA SQL_THREAD", statement, "START REPLICA SQL_THREAD")
}

func TestThePositionDoesNotPassRowsThatAReplicaFiltered(t *testing.T) {
	t.Parallel()
	primary := appServer(t, sandbox.MySQLOptions{})
	replica := appReplica(t, primary)
	f := newFollower(t, primary)
	f.options.Heartbeat = 5 * time.Second // so that the rows arrive between two periodic checks
	f.start(replica).awaitReading(replica)
	insertKeys(t, primary, "before")
	f.awaitKeys("before")
	before := executedOn(t, primary)

	reconfigureReplica(t, replica, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.o)")
	insertKeys(t, primary, "a", "b", "c")
	f.awaitHalt(binlog.ReasonFiltered, "replicate-ignore-table")
	f.stop()
	waitForSet(t, replica, executedOn(t, primary))

	reconfigureReplica(t, replica, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = ()")
	halt := f.start(replica).awaitHalt(binlog.ReasonFiltered, "had a filter")
	if want := gtid.Minus(executedOn(t, primary), before); !halt.Missing.Equal(want) {
		t.Errorf("the halt names %s, want %s", halt.Missing, want)
	}
	f.awaitPosition(before)
	f.start(replica, primary).awaitKeys("before", "a", "b", "c")
	f.start(replica).awaitReading(replica)
	if f.options.Servers != nil {
		t.Errorf("still remembered: %s", f.options.Servers)
	}
}

func TestAServerThatDoesNotLogTheRowsIsNotRead(t *testing.T) {
	t.Parallel()
	primary := appServer(t, sandbox.MySQLOptions{})
	for arg, text := range map[string]string{
		"--log-replica-updates=OFF": "log_replica_updates=OFF", "--binlog-ignore-db=app": "binlog-ignore-db",
	} {
		t.Run(arg, func(t *testing.T) {
			replica := appReplica(t, primary, arg)
			f := newFollower(t, primary).start(replica)
			f.awaitHalt(binlog.ReasonFiltered, text)
			insertKeys(t, primary, "a")
			f.start(replica, primary).awaitKeys("a")
		})
	}
	t.Run("view", func(t *testing.T) {
		onServer(t, primary, "RENAME TABLE app.o TO app.base", "CREATE VIEW app.o AS SELECT * FROM app.base")
		f := newFollower(t, primary).start(primary)
		f.awaitHalt(binlog.ReasonTableNames, "it is a view")
		onServer(t, primary, "DROP VIEW app.o", "RENAME TABLE app.base TO app.o")
		insertKeys(t, primary, "a")
		f.awaitKeys("a")
	})
}

func TestTheRowsBeforeARenameAreReadAlthoughAViewHasTheOldName(t *testing.T) {
	t.Parallel()
	primary := appServer(t, sandbox.MySQLOptions{})
	f := newFollower(t, primary)
	insertKeys(t, primary, "a")
	onServer(t, primary, "RENAME TABLE app.o TO app.base", "CREATE VIEW app.o AS SELECT * FROM app.base",
		"GRANT SELECT ON app.base TO minimal")

	// The binlog has no column names, so the reader must look them up in the table, and not in the view.
	f.options.RenamedTo = func(catalog.TableName) catalog.TableName {
		return catalog.TableName{Schema: "app", Name: "base"}
	}
	f.start(primary).awaitKeys("a")
	f.stop()

	// For a reader that starts now, the name was never a table. Unread transactions must not delay the halt.
	late := newFollower(t, primary)
	insertKeys(t, primary, "b")
	onServer(t, primary, "RENAME TABLE app.base TO app.aside, app.aside TO app.base")
	late.start(primary).awaitHalt(binlog.ReasonTableNames, "it is a view")
}

func TestAnUnhealthyReplicaDoesNotLookFine(t *testing.T) {
	t.Parallel()
	primary := appServer(t, sandbox.MySQLOptions{})
	replica := appReplica(t, primary)
	t.Run("stopped", func(t *testing.T) {
		defer onServer(t, replica, "START REPLICA")
		both, alone := newFollower(t, primary), newFollower(t, primary)
		alone.options.Name += " alone"
		alone.start(replica).awaitReading(replica)
		both.start(replica, primary).awaitReading(replica)
		onServer(t, replica, "STOP REPLICA")
		insertKeys(t, primary, "a")
		both.awaitKeys("a")
		alone.await("a stale source", func(s binlog.Status) bool { return strings.Contains(staleText(s), "START REPLICA") })
		onServer(t, replica, "START REPLICA")
		alone.awaitKeys("a")
		alone.await("recovery", func(s binlog.Status) bool { return s.Stale == nil && len(s.Warnings) == 0 })
	})
	t.Run("delayed", func(t *testing.T) {
		f := newFollower(t, replica).start(replica)
		reconfigureReplica(t, replica, "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600")
		defer reconfigureReplica(t, replica, "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0")
		insertKeys(t, primary, "a")
		f.await("the delay", func(s binlog.Status) bool { return s.ReplicaDelay >= 2*time.Second })
	})
	t.Run("unordered", func(t *testing.T) {
		reconfigureReplica(t, replica, "SET GLOBAL replica_parallel_workers = 4, replica_preserve_commit_order = OFF")
		f := newFollower(t, replica)
		f.start(replica, primary).awaitReading(primary)
		f.start(replica).awaitWarning("replica_preserve_commit_order", "out of order")
	})
}

func TestAReplicasOwnTransactionsDoNotRuleOutThePrimary(t *testing.T) {
	t.Parallel()
	primary := appServer(t, sandbox.MySQLOptions{})
	replica := appReplica(t, primary)
	onServer(t, replica, "SET GLOBAL super_read_only = OFF", "FLUSH PRIVILEGES")
	f := newFollower(t, replica).start(replica)
	onServer(t, replica, "FLUSH PRIVILEGES")
	f.awaitPosition(executedOn(t, replica))
	f.start(primary)
	insertKeys(t, primary, "a")
	f.awaitKeys("a")
	f.awaitPosition(executedOn(t, primary))

	f.start(replica).awaitReading(replica)
	insertKeys(t, replica, "only on the replica")
	f.awaitKeys("a", "only on the replica")
	f.start(primary).awaitHalt(binlog.ReasonDiverged, "is missing transactions")
}

func TestOneBadContactDoesNotHaltForGood(t *testing.T) {
	t.Parallel()
	primary := appServer(t, sandbox.MySQLOptions{})
	replica := appReplica(t, primary)
	t.Run("setting", func(t *testing.T) {
		f := newFollower(t, primary).start(primary)
		f.awaitReading(primary)
		onServer(t, primary, "SET GLOBAL binlog_format = MIXED")
		defer onServer(t, primary, "SET GLOBAL binlog_format = ROW")
		f.awaitHalt(binlog.ReasonFormat, "MIXED")
		onServer(t, primary, "SET GLOBAL binlog_format = ROW")
		insertKeys(t, primary, "a")
		f.awaitKeys("a")
	})
	t.Run("error 1236", func(t *testing.T) {
		both, alone := newFollower(t, primary), newFollower(t, primary)
		insertKeys(t, primary, "a")
		waitForSet(t, replica, executedOn(t, primary))
		file := newestBinlog(t, replica)
		if err := os.Rename(file, file+".away"); err != nil {
			t.Fatal(err)
		}
		both.start(replica, primary).awaitKeys("a")
		both.stop()
		alone.start(replica).awaitHalt(binlog.ReasonPurged, "1236") // as the server calls a missing file
		if err := os.Rename(file+".away", file); err != nil {
			t.Fatal(err)
		}
		alone.awaitKeys("a")
	})
}

func TestInnoDBReadOnlyIsNotAPrimary(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--innodb-read-only", "--skip-log-bin"}})
	f := newFollower(t, m)
	f.options.Primary, f.options.Login.User = true, "relay"
	f.start(m).awaitStall("is read-only")
}

func TestAMisspeltTableIsReportedUntilItExists(t *testing.T) {
	t.Parallel()
	m := appServer(t, sandbox.MySQLOptions{Args: []string{"--binlog-row-metadata=FULL"}})
	f := newFollower(t, m)
	f.options.Tables[0].Name = "oo"
	f.start(m).awaitWarning("table_hidden", "similar names: app.o")
	// The user still has no privilege on the table, so only the binlog shows it.
	onServer(t, m, "CREATE TABLE app.oo LIKE app.o", "INSERT INTO app.oo(aggregate_id) VALUES ('a')")
	f.awaitKeys("a")
	f.await("no warning", func(s binlog.Status) bool {
		return len(s.Warnings) == 0 && f.warningGauge("table_hidden") == 0
	})
}

func TestARestartWithoutReplicationClientConnectsToAnIdleServer(t *testing.T) {
	t.Parallel()
	m := appServer(t, sandbox.MySQLOptions{})
	onServer(t, m, "REVOKE REPLICATION CLIENT ON *.* FROM minimal")
	f := newFollower(t, m).start(m)
	insertKeys(t, m, "a")
	f.awaitKeys("a")
	f.start(m).awaitReading(m)
	f.awaitWarning("replication_client", "GRANT REPLICATION CLIENT ON *.* TO 'minimal'@'%'")
}

func TestGTIDSetsThatChangeUnderADumpAreNoticed(t *testing.T) {
	t.Parallel()
	m := appServer(t, sandbox.MySQLOptions{Version: "8.4"})
	t.Run("gtid_purged", func(t *testing.T) {
		const restored = "01020300-0000-0000-0000-000000000000:1-5"
		f := newFollower(t, m).start(m)
		insertKeys(t, m, "a")
		f.awaitKeys("a")
		onServer(t, m, "SET GLOBAL gtid_purged = '+"+restored+"'")
		if halt := f.awaitHalt(binlog.ReasonPurged, restored); halt.Missing.String() != restored {
			t.Errorf("missing: %s", halt.Missing)
		}
	})
	t.Run("reset", func(t *testing.T) {
		onServer(t, m, m.ResetSQL()) // the next reset then keeps the file name
		f := newFollower(t, m).start(m)
		insertKeys(t, m, "a", "b")
		f.awaitKeys("a", "b")
		onServer(t, m, m.ResetSQL())
		f.awaitHalt(binlog.ReasonDiverged, "is missing transactions")
		insertKeys(t, m, "c", "d", "e") // the sets fit again, but the halt must stay
		f.awaitHalt(binlog.ReasonDiverged, "reused their GTIDs")
		f.awaitKeys("a", "b")
	})
}

func TestACommitWaitingForSemiSyncIsNotADivergence(t *testing.T) {
	t.Parallel()
	m := appServer(t, sandbox.MySQLOptions{Version: "8.4", Args: []string{"--plugin-load-add=semisync_source.so"}})
	f := newFollower(t, m).start(m)
	insertKeys(t, m, "a")
	f.awaitKeys("a")
	onServer(t, m, "SET GLOBAL rpl_semi_sync_source_timeout = 3600000, rpl_semi_sync_source_enabled = ON")
	committed := make(chan error, 1)
	go func() { committed <- m.Exec(t.Context(), "INSERT INTO app.o(aggregate_id) VALUES ('early')") }()
	f.awaitKeys("a", "early")
	f.start(m).awaitStall("still committing")
	onServer(t, m, "SET GLOBAL rpl_semi_sync_source_enabled = OFF")
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	insertKeys(t, m, "b")
	f.awaitKeys("a", "early", "b")
}

func TestAFileThatTheServerRefusesNamesWhatToSkip(t *testing.T) {
	t.Parallel()
	m := appServer(t, sandbox.MySQLOptions{Args: []string{"--binlog-row-metadata=FULL"}})
	skip := func(f *follower, halt *binlog.SourceError) {
		f.t.Helper()
		if f.stop(); halt.Missing == nil || halt.Missing.Count() != 1 {
			f.t.Fatalf("missing %v, want one transaction: %v", halt.Missing, halt)
		}
		f.options.Start.AddSet(halt.Missing)
		f.options.Place = binlog.Place{}
		insertKeys(f.t, m, "after")
		f.start(m).awaitKeys("after")
	}
	t.Run("without GTID", func(t *testing.T) {
		f := newFollower(t, m)
		onServer(t, m, "SET GLOBAL gtid_mode = ON_PERMISSIVE", "SET gtid_next = 'ANONYMOUS'",
			"INSERT INTO app.o(aggregate_id) VALUES ('anonymous')", "SET gtid_next = 'AUTOMATIC'",
			"INSERT INTO app.o(aggregate_id) VALUES ('same file')", "SET GLOBAL gtid_mode = ON")
		skip(f, f.start(m).awaitHalt(binlog.ReasonGTIDMode, "without GTID"))
	})
	t.Run("truncated", func(t *testing.T) {
		f := newFollower(t, m)
		insertKeys(t, m, "cut off")
		file := newestBinlog(t, m)
		info, err := os.Stat(file)
		if err != nil {
			t.Fatal(err)
		}
		onServer(t, m, "FLUSH BINARY LOGS")
		if err := os.Truncate(file, info.Size()-5); err != nil {
			t.Fatal(err)
		}
		skip(f, f.start(m).awaitHalt(binlog.ReasonServerRefused, "1236"))
	})
}

func newestBinlog(t *testing.T, m *sandbox.MySQL) string {
	t.Helper()
	files, err := filepath.Glob(text(t, m, "SELECT @@log_bin_basename") + ".0*")
	if err != nil {
		t.Fatal(err)
	}
	return files[len(files)-1]
}
