//tier:long

package binlog_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/testkit/sandbox"
)

// seed makes a replica continue at the primary's present position, as the restore of a backup does.
func seed(t *testing.T, replica, primary *sandbox.MySQL) {
	t.Helper()
	restore := "SET GLOBAL gtid_purged = '%s'"
	if replica.MariaDB() {
		restore = "SET GLOBAL gtid_slave_pos = '%s'"
	}
	onServer(t, replica, "SET sql_log_bin = 0", "DROP DATABASE IF EXISTS app", "CREATE DATABASE app", "USE app",
		outboxTable, fmt.Sprintf(restore, serverState(t, primary).Executed))
	sandbox.Require(t, replica.Follow(t.Context(), primary))
}

// backUp copies a server's binlogs, and returns a function that adds them to a directory.
func backUp(t *testing.T, m *sandbox.MySQL, prefix string) func(dir string) {
	t.Helper()
	paths, err := m.Archive(t.Context(), t.TempDir())
	sandbox.Require(t, err)
	return func(dir string) {
		for _, path := range paths {
			sandbox.Require(t, os.Link(path, filepath.Join(dir, prefix+filepath.Base(path))))
		}
	}
}

func TestTheArchiveOfASeededReplicaDoesNotStandForItsBackup(t *testing.T) {
	t.Parallel()
	for i, flavor := range []sandbox.Flavor{"", sandbox.MariaDB11, "", sandbox.MariaDB11} {
		account := i > 1
		t.Run(fmt.Sprint(flavor, ",account=", account), func(t *testing.T) {
			t.Parallel()
			m, replica := sandbox.RunMySQL(t, flavor.Options()), sandbox.RunMySQL(t, flavor.Options())
			createApp(t, m)
			onServer(t, m, "FLUSH BINARY LOGS")
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
			onServer(t, replica, "FLUSH BINARY LOGS")
			if account {
				onServer(t, replica, "CREATE USER monitor")
			}
			stopped := newFollower(t, m)
			beforeBackup := startNextSecond().Format(time.RFC3339)
			insertKeys(t, m, "backup")
			seed(t, replica, m)
			startNextSecond()
			insertKeys(t, m, "a")
			afterBackup := startNextSecond().Format(time.RFC3339)
			insertKeys(t, m, "b")
			sandbox.Require(t, replica.CatchUp(t.Context(), m)) // before the purge
			addOwn := backUp(t, m, "")
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
			insertKeys(t, m, "c")
			sandbox.Require(t, replica.CatchUp(t.Context(), m))
			dir := t.TempDir()
			backUp(t, replica, "replica-")(dir)
			reads := func(start string, keys ...string) {
				t.Helper()
				f := newFollower(t, m)
				f.options.Login.BinlogDir = dir
				var err error
				f.options.Start, err = f.first(m, start)
				sandbox.Require(t, err)
				f.start(m).awaitKeys(keys...)
				f.stop()
			}

			stopped.options.Login.BinlogDir = dir
			if p, err := stopped.first(m, beforeBackup); !strings.Contains(fmt.Sprint(err), "reaches back to") {
				t.Fatalf("a time before the backup is at %q: %v", p, err)
			}
			reads(afterBackup, "b", "c")
			reads("earliest", "a", "b", "c")
			stopped.options.Columns = columnsAt(t, m, stopped.options.Start)
			stopped.start(m).awaitHalt(binlog.ReasonPurged, "source.binlog_dir")

			addOwn(dir)
			stopped.awaitKeys("backup", "a", "b", "c")
			stopped.stop()
			reads(beforeBackup, "backup", "a", "b", "c")
			reads("earliest", "backup", "a", "b", "c")
		})
	}
}

func TestAJumpInTheArchiveOfAMariaDBReplicaIsAHole(t *testing.T) {
	t.Parallel()
	m, replica := sandbox.RunMySQL(t, sandbox.MariaDB11.Options()), sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	createApp(t, m)
	seed(t, replica, m)
	f := newFollower(t, m)
	f.options.Columns = columnsAt(t, m, f.options.Start)
	insertKeys(t, m, "a")
	sandbox.Require(t, replica.CatchUp(t.Context(), m))
	onServer(t, replica, "STOP SLAVE")
	insertKeys(t, m, "backup")
	hole := serverState(t, m).Executed.String()
	seed(t, replica, m)
	insertKeys(t, m, "b")
	sandbox.Require(t, replica.CatchUp(t.Context(), m)) // before the purge
	addOwn := backUp(t, m, "")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	insertKeys(t, m, "c")
	sandbox.Require(t, replica.CatchUp(t.Context(), m))
	f.options.Login.BinlogDir = t.TempDir()
	backUp(t, replica, "replica-")(f.options.Login.BinlogDir)

	if err := f.canResume(m); !strings.Contains(fmt.Sprint(err), hole) {
		t.Fatalf("the check does not name %s: %v", hole, err)
	}
	for range 2 {
		f.start(m).awaitHalt(binlog.ReasonPurged, hole)
	}
	addOwn(f.options.Login.BinlogDir)
	f.awaitKeys("a", "backup", "b", "c")
}

func TestTheArchiveOfAFilteringMariaDBReplicaIsRead(t *testing.T) {
	t.Parallel()
	m, replica := sandbox.RunMySQL(t, sandbox.MariaDB11.Options()), sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	createApp(t, m)
	onServer(t, replica, "SET GLOBAL replicate_wild_ignore_table = 'app.cache%'")
	seed(t, replica, m)
	f := newFollower(t, m)
	f.options.Columns, f.options.Login.BinlogDir = columnsAt(t, m, f.options.Start), t.TempDir()
	losses := f.collectLosses()
	insertKeys(t, m, "a")
	for _, key := range []string{"b", "c"} {
		onServer(t, m, "CREATE TABLE app.cache_"+key+"(i INT)")
		insertKeys(t, m, key)
	}
	onServer(t, m, "FLUSH BINARY LOGS")
	insertKeys(t, m, "d")
	sandbox.Require(t, replica.CatchUp(t.Context(), m))
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	backUp(t, replica, "replica-")(f.options.Login.BinlogDir)
	f.start(m).awaitKeys("a", "b", "c", "d")
	f.stop()
	if found := losses(); len(found) != 1 {
		t.Errorf("the possible losses are %v, want one", found)
	}
}

// The first file has only the replica's own transaction, and the next one's head lists no other.
func TestARotationAfterAMariaDBReplicasSetupHidesNoBackup(t *testing.T) {
	t.Parallel()
	m, replica := sandbox.RunMySQL(t, sandbox.MariaDB11.Options()), sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	createApp(t, m)
	onServer(t, replica, "CREATE USER monitor", "FLUSH BINARY LOGS")
	before := startNextSecond().Format(time.RFC3339)
	insertKeys(t, m, "backup")
	seed(t, replica, m)
	insertKeys(t, m, "a")
	onServer(t, m, "FLUSH BINARY LOGS")
	insertKeys(t, m, "b")
	sandbox.Require(t, replica.CatchUp(t.Context(), m))
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	f := newFollower(t, m)
	f.options.Login.BinlogDir = t.TempDir()
	backUp(t, replica, "replica-")(f.options.Login.BinlogDir)
	position, err := f.first(m, before)
	if halt, ok := errors.AsType[*binlog.SourceError](err); !ok || halt.Reason != binlog.ReasonPurged {
		t.Errorf("a time before the backup is at %q: %v", position, err)
	}

	sandbox.Require(t, replica.Promote(t.Context()))
	sandbox.Require(t, replica.PurgeAllBut(t.Context(), 1))
	f.options.Login.User = "relay"
	f.options.Start, err = f.first(replica, before)
	sandbox.Require(t, err)
	f.start(replica).awaitHalt(binlog.ReasonPurged, "source.binlog_dir")
	f.stop()
	if len(f.keys) > 0 {
		t.Errorf("it read %q after the hole", f.keys)
	}
}
