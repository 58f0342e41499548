package binlog_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

// activeBinlog returns the path and size of the file that the server is writing.
func activeBinlog(t *testing.T, m *sandbox.MySQL) (path string, size int64) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(m.DataDir(), "binlog.[0-9]*[0-9]"))
	path = files[len(files)-1]
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return path, info.Size()
}

// crashAndCut kills the server, shortens a binlog file and starts the server again.
func crashAndCut(t *testing.T, m *sandbox.MySQL, path string, size int64) {
	t.Helper()
	if err := errors.Join(m.Kill(), os.Truncate(path, size), m.Start(t.Context())); err != nil {
		t.Fatal(err)
	}
}

// An operator removes a damaged binlog and its line in the server's index. A dump then passes it without an error.
//
//tier:slow
func TestABinlogThatLeftTheIndexIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		flavor sandbox.Flavor
		newest bool // the server then uses its number again
	}{
		"MariaDB":         {flavor: sandbox.MariaDB11},
		"offsets":         {flavor: sandbox.MySQLNoGTIDs},
		"offsets, newest": {flavor: sandbox.MySQLNoGTIDs, newest: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, c.flavor.Options())
			createApp(t, m)
			f := followFrom(t, m, "latest")
			insertKeys(t, m, "a")
			onServer(t, m, "FLUSH BINARY LOGS")
			insertKeys(t, m, "removed")
			removed, _ := activeBinlog(t, m)
			want := []string{"a", "c"}
			if !c.newest {
				onServer(t, m, "FLUSH BINARY LOGS")
				insertKeys(t, m, "b")
				want = []string{"a", "b", "c"}
			}
			sandbox.Require(t, m.Stop(t.Context()))
			index := filepath.Join(m.DataDir(), "binlog.index")
			lines, err := os.ReadFile(index)
			lines = bytes.Replace(lines, []byte("./"+filepath.Base(removed)+"\n"), nil, 1)
			sandbox.Require(t, errors.Join(err, os.WriteFile(index, lines, 0o600), os.Remove(removed), m.Start(t.Context())))
			onServer(t, m, "FLUSH BINARY LOGS") // an ordinary rotation is no loss
			insertKeys(t, m, "c")
			var losses []string
			f.options.Lost = func(l loss.Loss) { losses = append(losses, l.Detail) }
			f.start(m).awaitKeysOrFail(want...)
			if f.stop(); len(losses) != 1 || !strings.Contains(losses[0], filepath.Ext(removed)[1:]) {
				t.Errorf("the possible losses are %q, want one for %s", losses, removed)
			}
		})
	}
}

// Unlike MySQL, MariaDB leaves a half-written transaction in the file. The next file uses its GTID again.
//
//tier:slow
func TestMariaDBCrashInsideATransaction(t *testing.T) {
	t.Parallel()
	const xidSize = 31
	cuts := map[string]int64{"between events": xidSize, "in a header": xidSize - 5, "in a body": 5}
	for _, flavor := range []sandbox.Flavor{sandbox.MariaDB10, sandbox.MariaDB11} {
		m := sandbox.RunMySQL(t, flavor.Options())
		createApp(t, m)
		for name, cut := range cuts {
			t.Run(string(flavor)+" "+name, func(t *testing.T) {
				f := followFrom(t, m, "latest")
				insertKeys(t, m, "a", "torn")
				path, size := activeBinlog(t, m)
				crashAndCut(t, m, path, size-cut)
				insertKeys(t, m, "b")
				f.start(m).await("b or a halt", func(binlog.Status) bool { return len(f.keys) > 1 || f.halts > 0 })
				if f.stop(); f.halts > 0 {
					t.Fatal(f.halt)
				}
				insertKeys(t, m, "c")
				f.start(m).awaitKeys("a", "b", "c")
			})
		}
		t.Run(string(flavor)+" a start at the time of the crash", func(t *testing.T) {
			insertKeys(t, m, "torn")
			moment := startNextSecond()
			path, size := activeBinlog(t, m)
			crashAndCut(t, m, path, size-1)
			insertKeys(t, m, "a")
			followFrom(t, m, moment.Format(time.RFC3339)).start(m).awaitKeys("a")
		})
		t.Run(string(flavor)+" a committed transaction is cut off", func(t *testing.T) {
			f := followFrom(t, m, "latest")
			insertKeys(t, m, "cut")
			path, size := activeBinlog(t, m)
			if err := errors.Join(m.Restart(t.Context()), os.Truncate(path, size-xidSize)); err != nil {
				t.Fatal(err)
			}
			insertKeys(t, m, "a")
			missing := f.start(m).awaitHalt(binlog.ReasonServerRefused, "is cut off").Missing
			f.park()
			f.options.Start.AddSet(missing)
			f.start(m).awaitKeys("a")
		})
	}
}

// Once log_slave_updates is on again, only a jump in the numbers shows what the replica did not log.
//
//tier:long
func TestMariaDBReplicaThatDidNotLog(t *testing.T) {
	t.Parallel()
	primary, replica := sandbox.RunMySQL(t, sandbox.MariaDB10.Options()), sandbox.RunMySQL(t, sandbox.MariaDB10.Options())
	if err := replica.Follow(t.Context(), primary); err != nil {
		t.Fatal(err)
	}
	createApp(t, primary)
	onServer(t, primary, "GRANT SLAVE MONITOR ON *.* TO minimal")
	replicate := func(key string, args ...string) {
		t.Helper()
		replica.SetArgs(args...)
		err := errors.Join(replica.Restart(t.Context()), replica.Exec(t.Context(), "START SLAVE"))
		onServer(t, primary, "CREATE DATABASE other", "DROP DATABASE other")
		insertKeys(t, primary, key)
		if err := errors.Join(err, replica.CatchUp(t.Context(), primary)); err != nil {
			t.Fatal(err)
		}
	}
	f := followFrom(t, primary, "latest")
	replicate("a", "--log-slave-updates=ON", "--replicate-ignore-db=other") // a harmless jump
	f.start(replica).awaitKeys("a")
	f.park()
	replicate("unlogged", "--log-slave-updates=OFF")
	replicate("b", "--log-slave-updates=ON")
	f.start(replica).await("b or a halt", func(binlog.Status) bool { return len(f.keys) > 1 || f.halts > 0 })
	if f.park(); f.halts == 0 {
		t.Fatalf("read %q without a halt", f.keys)
	}
	missing := f.start(replica).awaitHalt(binlog.ReasonPurged, "").Missing
	f.park()
	skipping := followFrom(t, primary, f.options.Start.String())
	f.start(replica, primary).awaitKeys("a", "unlogged", "b")
	f.stop()
	skipping.options.Start.AddSet(missing)
	skipping.start(replica).awaitKeys("b")
}

// A file position also holds GTIDs, which the server assigns again if a crash has lost them.
//
//tier:long
func TestCrashDuringTheSwitchToGTIDs(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{
		Version: "5.7", NoGTIDs: true, Args: []string{"--gtid-mode=ON_PERMISSIVE", "--enforce-gtid-consistency=ON"},
	})
	createApp(t, m)
	path, size := activeBinlog(t, m)
	f := followFrom(t, m, "latest").start(m)
	insertKeys(t, m, "lost")
	f.awaitKeys("lost")
	f.park()
	crashAndCut(t, m, path, size)
	insertKeys(t, m, "a", "b")
	f.options.ContinueDiverged = true
	f.start(m).awaitEnd(m)
	if f.stop(); len(f.keys) != 3 {
		t.Fatalf("read %q, want lost, a and b", f.keys)
	}
}
