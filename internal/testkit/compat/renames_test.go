package compat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/status"
)

// The relay is paused, so it is killed with the whole catch-up still to do.
//
//tier:slow
func TestARollbackDuringTheCatchUpOfARenamedTableLosesNothing(t *testing.T) {
	t.Parallel()
	need(t, latest)
	s := newMarkingSite(t, "binlog")
	s.sql("ALTER TABLE outbox ALTER event_type SET DEFAULT 'Placed'")
	s.sql("CREATE TABLE before_rename LIKE outbox")
	path := filepath.Join(s.dir, "outbox-relay.yaml")
	text, err := os.ReadFile(path)
	must(t, err)
	watch := func(table string) {
		rule := "[{table: " + s.name + "." + table + ", topic: " + s.topic + ", after_publish: {action: mark}}, "
		must(t, os.WriteFile(path, []byte(strings.Replace(string(text), "tables: [", "tables: "+rule, 1)), 0o600))
	}
	caughtUp := func(st status.Status) bool { return st.Ready && st.CaughtUp && st.Snapshot == nil }
	paused := func(st status.Status) bool { return st.Cause == "paused" && st.Checkpoint.GTIDSet != "" }

	watch("before_rename")
	address, kill := s.startToKill(current)
	s.awaitStatus(address, "the start", caughtUp)
	s.sql("RENAME TABLE before_rename TO after_rename")
	s.sql("INSERT INTO after_rename (aggregate_id, payload) VALUES ('renamed', '1')")
	s.sql("ALTER TABLE after_rename ADD later INT FIRST")
	s.insert("('other', 'Placed', '2')")
	s.awaitMarked()
	request(t, "POST", address, "/pause")
	kill()

	watch("after_rename")
	address, kill = s.startToKill(current)
	s.awaitStatus(address, "the first save", paused)
	kill()

	address, kill = s.startToKill(latest)
	defer kill()
	s.awaitStatus(address, "the pause", paused)
	request(t, "POST", address, "/resume")
	s.insert("('last', 'Placed', '3')")
	s.awaitMarked()
	s.wantRecords("other=2 renamed=1 last=3")
}
