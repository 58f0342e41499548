//tier:long

package binlog_test

import (
	"slices"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestArchivedRowsWithoutGTIDsAreNotPassedInSilence(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	for _, later := range [][]string{nil, {"b"}} {
		f := newFollower(t, m)
		f.options.Columns = columnsAt(t, m, f.options.Start)
		losses, dir := f.collectLosses(), t.TempDir()
		f.options.Login.BinlogDir = dir
		insertKeys(t, m, "a")
		startNextSecond()
		const mode = "SET GLOBAL gtid_mode = "
		onServer(t, m, mode+"ON_PERMISSIVE", mode+"OFF_PERMISSIVE", "INSERT INTO app.o(aggregate_id) VALUES ('no GTID')",
			mode+"ON_PERMISSIVE", mode+"ON")
		insertKeys(t, m, later...)
		backUp(t, m, "")(dir)
		sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
		insertKeys(t, m, "c")

		if err := f.canResume(m); err == nil && len(losses()) == 0 {
			t.Fatalf("with %q after the row, the check reports nothing", later)
		}
		f.start(m).awaitKeys(slices.Concat([]string{"a"}, later, []string{"c"})...)
		f.stop()
		if len(losses()) == 0 {
			t.Errorf("with %q after the row, there is no possible loss", later)
		}
	}
}
