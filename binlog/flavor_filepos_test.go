package binlog_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestFilePositions(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLNoGTIDs.Options())
	createApp(t, m)
	end := func() (file string, offset uint64) {
		at, err := gtid.Parse(serverState(t, m).Executed.String())
		if err != nil {
			t.Fatal(err)
		}
		return at.Offset()
	}
	whileKilled := func(t *testing.T, change func() error) {
		for _, step := range []func() error{m.Kill, change, func() error { return m.Start(t.Context()) }} {
			if err := step(); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Run("an offset inside a transaction or after the end", func(t *testing.T) {
		insertKeys(t, m, "a")
		const xidSize = 31
		file, offset := end()
		for _, wrong := range []uint64{offset - xidSize, offset - xidSize - 1, offset + 1} {
			wantStartRefused(t, m, fmt.Sprintf("%s:%d", file, wrong), binlog.ReasonBinlogReset)
		}
	})
	t.Run("without the setting", func(t *testing.T) {
		f := followFrom(t, m, "latest")
		f.options.Login.FilePositions = false
		f.start(m).awaitHalt(binlog.ReasonGTIDMode, "source.position")
	})
	t.Run("a crash loses the end of the file", func(t *testing.T) {
		file, offset := end()
		f := followFrom(t, m, "latest").start(m)
		insertKeys(t, m, "lost")
		f.awaitKeys("lost")
		whileKilled(t, func() error { return os.Truncate(filepath.Join(m.DataDir(), file), int64(offset)) })
		insertKeys(t, m, "a")
		f.awaitHalt(binlog.ReasonDiverged, fmt.Sprintf("%s:%d..", file, offset))
		f.park()
		f.options.ContinueDiverged = true
		f.start(m).awaitKeys("lost", "a")
	})
	t.Run("a reset during the dump", func(t *testing.T) {
		resetBinlog(t, m)
		f := followFrom(t, m, "latest").start(m)
		insertKeys(t, m, "a")
		f.awaitKeys("a")
		resetBinlog(t, m)
		insertKeys(t, m, "b", "c")
		onServer(t, m, "FLUSH BINARY LOGS")
		f.awaitHalt(binlog.ReasonBinlogReset, "")
	})
	t.Run("another server", func(t *testing.T) {
		f := followFrom(t, m, "latest")
		f.park()
		whileKilled(t, func() error { return os.Remove(filepath.Join(m.DataDir(), "auto.cnf")) })
		f.options.ContinueDiverged, f.options.SkipGap = true, true
		f.start(m).awaitHalt(binlog.ReasonOtherServer, "belongs to server")
	})
	t.Run("GTIDs are enabled while the reader is behind", func(t *testing.T) {
		f := followFrom(t, m, "latest")
		insertKeys(t, m, "a")
		onServer(t, m, "SET GLOBAL enforce_gtid_consistency = ON", "SET GLOBAL gtid_mode = OFF_PERMISSIVE",
			"SET GLOBAL gtid_mode = ON_PERMISSIVE")
		commit := prepareBranch(t, m, "xa")
		onServer(t, m, "SET gtid_next = ANONYMOUS", "INSERT INTO app.o(aggregate_id) VALUES ('b')")
		onServer(t, m, "SET GLOBAL gtid_mode = ON")
		insertKeys(t, m, "c")
		f.start(m).awaitHalt(binlog.ReasonGTIDMode, "ON_PERMISSIVE")
		onServer(t, m, "SET GLOBAL gtid_mode = ON_PERMISSIVE")
		f.awaitKeys("a", "b", "c")
		onServer(t, m, "SET GLOBAL gtid_mode = ON")
		commit()
		f.await("GTIDs", func(binlog.Status) bool { return f.options.Start.Kind() == gtid.KindMySQL })
		f.park()
		insertKeys(t, m, "d")
		f.start(m).awaitKeys("a", "b", "c", "xa", "d")
		f.awaitPosition(executedOn(t, m))
	})
}
