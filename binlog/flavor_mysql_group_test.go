//tier:slow

package binlog_test

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/testkit/sandbox"
)

// The subtests share one group, and each leaves it as the next one needs it.
func TestGroupReplication(t *testing.T) {
	t.Parallel()
	group := sandbox.RunGroup(t, 2, sandbox.MySQLOptions{})
	primary, secondary := group.Members[0], group.Members[1]
	createApp(t, primary)
	onServer(t, primary, "CREATE TABLE app.blocker (id INT PRIMARY KEY)")
	waitForSet(t, secondary, executedOn(t, primary))

	t.Run("a lagging secondary has not diverged", func(t *testing.T) {
		local := newFollower(t, secondary)
		local.options.Name += " local"
		local.start(secondary).awaitWarning("replica_delay", "GRANT SELECT ON performance_schema.")
		onServer(t, primary, "GRANT SELECT ON performance_schema.replication_applier_status_by_worker TO minimal")
		waitForSet(t, secondary, executedOn(t, primary))
		f := newFollower(t, primary).start(primary)
		unlock := lockBlocker(t, secondary)
		defer unlock()
		onServer(t, primary, "INSERT INTO app.blocker VALUES (1)")
		insertKeys(t, primary, "a")
		f.awaitKeys("a")
		f.start(secondary).awaitStall("has not yet executed")
		local.await("the delay", func(s binlog.Status) bool { return s.ReplicaDelay >= time.Second })
		unlock()
		insertKeys(t, primary, "b")
		f.awaitKeys("a", "b")
	})
	waitForSet(t, secondary, executedOn(t, primary))

	t.Run("a member that left the group is left too", func(t *testing.T) {
		f := newFollower(t, primary).start(secondary, primary)
		f.awaitReading(secondary)
		onServer(t, secondary, "STOP GROUP_REPLICATION")
		f.awaitReading(primary)
		f.start(secondary).await("a stale source", func(s binlog.Status) bool {
			return strings.Contains(staleText(s), "START GROUP_REPLICATION")
		})
	})

	t.Run("GTIDs reused by a new group lose no rows", func(t *testing.T) {
		f := newFollower(t, primary).start(primary)
		insertKeys(t, primary, "a", "b", "c")
		f.awaitKeys("a", "b", "c")
		f.stop()
		lost := gtid.Minus(executedOn(t, primary), executedOn(t, secondary))
		if err := primary.Kill(); err != nil {
			t.Fatal(err)
		}
		onServer(t, secondary, "SET GLOBAL group_replication_bootstrap_group = ON")
		if err := group.Join(t.Context(), secondary); err != nil {
			t.Fatal(err)
		}
		onServer(t, secondary, "SET GLOBAL read_only = OFF")
		insertKeys(t, secondary, "1", "2", "3", "4", "5")
		halt := f.start(secondary).awaitHalt(binlog.ReasonDiverged, "reused their GTIDs")
		if halt.Retry || !halt.Lost.Equal(lost) {
			t.Errorf("retry %t, lost %s; want %s", halt.Retry, halt.Lost, lost)
		}
		f.options.ContinueDiverged = true
		f.start(secondary).awaitKeys("a", "b", "c", "1", "2", "3", "4", "5")
	})
}

// lockBlocker keeps the server from applying writes to app.blocker until unlock is called.
func lockBlocker(t *testing.T, m *sandbox.MySQL) (unlock func()) {
	t.Helper()
	db := m.DB(t, "app")
	db.SetMaxOpenConns(1)
	if _, err := db.Exec("LOCK TABLES blocker READ"); err != nil {
		t.Fatal(err)
	}
	return func() { db.Close() }
}

// Each server stamps an injected empty transaction with its own time, as members before 8.3 do with view changes.
func TestAnEmptyTransactionWithAnotherTimeIsNotGTIDReuse(t *testing.T) {
	t.Parallel()
	primary := appServer(t, sandbox.MySQLOptions{})
	replica := appReplica(t, primary)
	f := newFollower(t, primary).start(primary)
	for _, m := range []*sandbox.MySQL{replica, primary} {
		onServer(t, m, "SET GLOBAL super_read_only = OFF", "SET gtid_next = '"+sandbox.GroupName+":1'", "BEGIN", "COMMIT")
	}
	f.awaitPosition(executedOn(t, primary))
	f.start(replica)
	insertKeys(t, primary, "a")
	f.awaitKeys("a")
}
