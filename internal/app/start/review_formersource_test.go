package start

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/sandbox"
)

func TestWhichSourceExplainsTheRecordsOfANewOne(t *testing.T) {
	written := time.Now().Add(-time.Hour)
	for name, c := range map[string]struct {
		address, table string        // of the old source today; the defaults are db1:3306 and app.present
		earlier        string        // the rule in its checkpoint, or "" if it has no checkpoint
		ended          time.Duration // how long after the record it gave up that rule, or 0 if it has not yet
		want           string
	}{
		"it still runs with the rule": {earlier: "app.moved", want: "orders"},
		"it has restarted already":    {earlier: "app.moved", ended: time.Minute, want: "orders"},
		"it had a pattern":            {earlier: "%.moved", want: "orders"},
		"the record is newer":         {earlier: "app.moved", ended: -time.Minute},
		"it never had the table":      {earlier: "app.other"},
		"it keeps the table":          {earlier: "app.moved", table: "app.moved"},
		"it reads another shard":      {earlier: "app.moved", address: "db2:3306"},
		"it has no checkpoint":        {},
	} {
		file := filepath.Join(t.TempDir(), "relay.yaml")
		sandbox.Require(t, os.WriteFile(file, fmt.Appendf(nil, `name: orders
source: {user: relay}
kafka: {brokers: [k1:9092]}
checkpoint: {store: file, path: %q}
sources:
  - {name: old, address: %q, relay_name: orders, tables: [{table: %s}]}
  - {name: new, address: "db1:3306", start: snapshot, tables: [{table: app.moved, topic: moved}]}
`, file+".checkpoint", cmp.Or(c.address, "db1:3306"), cmp.Or(c.table, "app.present")), 0o600))
		process, err := config.Load(config.Options{File: file})
		sandbox.Require(t, err)
		old, added := process.Each()[0], process.Each()[1]

		if c.earlier != "" {
			saved := &checkpoint.Checkpoint{Name: old.Name, GTIDSet: new(gtid.Set)}
			startWith := func(table string, at time.Time) {
				o := rulehistory.Options{
					Rules:     rulehistory.Rules{{Table: table}},
					Snapshots: func(string, bool) bool { return false },
					Contents:  func(context.Context, []string) map[string]rulehistory.Content { return nil },
					Audited:   func(json.RawMessage) time.Time { return time.Time{} },
				}
				saved.RuleHistory = o.Continue(t.Context(), saved, at)
			}
			startWith(c.earlier, written.Add(-time.Hour))
			if c.ended != 0 {
				startWith("app.present", written.Add(c.ended))
			}
			encoded, err := checkpoint.Marshal(saved)
			sandbox.Require(t, err)
			sandbox.Require(t, os.WriteFile(old.Checkpoint.Path, encoded, 0o600))
		}

		if got := formerSource(t.Context(), added, process, written); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyARestartedSnapshotOfAMovedRuleIsNoProblem(t *testing.T) {
	const ofSnapshot, ofBinlog = "snapshot:app.moved:1#0", "3e11fa47-71ca-11e1-9e33-c80aa9429562:5#0"
	for _, c := range []struct {
		start, position string
		want            bool
	}{
		{config.StartSnapshot, ofSnapshot, false},
		{config.StartSnapshot, ofBinlog, true},
		{config.StartEarliest, ofSnapshot, true},
		{config.StartEarliest, ofBinlog, true},
	} {
		cfg := &config.Config{Source: config.Source{Start: c.start}}
		found := movedRule(cfg, "orders", &lastRecord{position: c.position}, "")
		if (found != nil) != c.want || found != nil && !strings.Contains(found.What, "from the relay orders") {
			t.Errorf("start: %s and the record at %s give %+v", c.start, c.position, found)
		}
	}
}
