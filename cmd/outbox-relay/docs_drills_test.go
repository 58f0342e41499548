package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/testkit/sandbox"
)

// drill is something that happens to a server while the relay is down. The relay has published the row "before" by then; each drill ends with the
// row "after".
type drill struct {
	name string
	do   []string // statements; <ROW x> writes the row x
	// reason is the label of the metric halted, and want what is said.
	reason string
	want   []string
	// policy is the setting under which the relay goes on, and published what it publishes then. What is lost under it was given up by whoever set it.
	policy    string
	published []string
	// late writes the row "after" only when the relay goes on under the policy.
	late bool
}

var drills = []drill{
	{
		name: "purge", do: []string{"<ROW lost>", "FLUSH BINARY LOGS", "<ROW after>", "FLUSH BINARY LOGS", "<PURGE TO 2>"},
		reason: "purged", want: []string{"has purged binlogs that the relay has not read", "source.on_gap"},
		policy: "source.on_gap=skip", published: []string{"after"},
	},
	{
		name: "restored from an older backup", do: []string{"<FORGET 1>"},
		reason: "diverged", want: []string{"is missing transactions that the relay has already read", "reset or restored"},
		policy: "source.on_divergence=continue", late: true, published: []string{"after"}, // which has the number of the one that was forgotten
	},
	{
		name: "restored from an older backup, and written to since", do: []string{"<FORGET 1>", "<ROW lost>", "<ROW after>"},
		reason: "diverged", want: []string{"reused their GTIDs", "outbox-relay skip"},
		policy: "source.on_divergence=continue", published: []string{"lost", "after"},
	},
	{
		name: "reset server", do: []string{"<RESET>", "<ROW after>"},
		reason: "diverged", want: []string{"has lost transactions that the relay has read"},
		policy: "source.on_divergence=continue", published: []string{"after"},
	},
	{
		name: "another server", do: []string{"<CHECKPOINT 33333333-3333-3333-3333-333333333333:1-7>", "<ROW after>"},
		reason: "diverged", want: []string{"is missing transactions that the relay has already read: " +
			"33333333-3333-3333-3333-333333333333:1-7"},
		policy: "source.on_divergence=continue", published: []string{"before", "after"}, // nothing of this server was read
	},
	{
		name: "statement format", do: []string{"SET SESSION binlog_format = 'STATEMENT'", "<ROW lost>", "SET SESSION binlog_format = 'ROW'", "<ROW after>"},
		reason: "statement_write", want: []string{"a statement-format change", "may have written outbox rows"},
		policy: "source.on_statement_write=ignore", published: []string{"after"},
	},
}

// Each drill ends in a halt with its reason, in every place where a person looks, with nothing published; under the policy for it the relay goes on.
//
//tier:long
func TestDrills(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	mysqlExec(t, m, "CREATE DATABASE app", "CREATE TABLE app.o "+outboxColumns)
	for i, d := range drills {
		t.Run(d.name, func(t *testing.T) {
			s := newSite(t, rules(m.Addr(), nothingListens, "app.o", ""))
			write := func(row string) string {
				return fmt.Sprintf("INSERT INTO app.o (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', '%d-%s', 'Made', '{}')", i, row)
			}
			published := func(c *child) (rows []string) {
				for _, row := range []string{"before", "lost", "after"} {
					if strings.Contains(c.out.String(), fmt.Sprintf(`"%d-%s"`, i, row)) {
						rows = append(rows, row)
					}
				}
				return rows
			}
			c := s.start("run", "--sink", "stdout")
			s.awaitReadyz(c, 200, "active")
			mysqlExec(t, m, write("before"))
			c.await(&c.out, fmt.Sprintf(`"%d-before"`, i))
			if code := c.stop(); code != 0 {
				t.Fatalf("exit code %d:\n%s", code, c.err.String())
			}
			var statements []string
			for _, step := range d.do {
				verb, rest, _ := strings.Cut(strings.Trim(step, "<>"), " ")
				switch {
				case !strings.HasPrefix(step, "<"):
					statements = append(statements, step)
				case verb == "ROW":
					statements = append(statements, write(rest))
				case verb == "PURGE":
					statements = append(statements, "DO 0")
					mysqlExec(t, m, statements...)
					statements = nil
					sandbox.Require(t, m.PurgeAllBut(t.Context(), 2))
				case verb == "RESET":
					statements = append(statements, m.ResetSQL())
				case verb == "FORGET":
					statements = append(statements, m.ResetSQL(), "SET GLOBAL gtid_purged = '"+lessOne(t, m)+"'")
				case verb == "CHECKPOINT":
					s.write("relay.checkpoint.stdout", movedTo(t, s.read("relay.checkpoint.stdout"), rest))
				}
			}
			mysqlExec(t, m, statements...)

			kept := s.read("relay.checkpoint.stdout")
			c = s.start("run", "--sink", "stdout", "--set", "on_halt=wait")
			s.awaitReadyz(c, 503, "halted")
			c.awaitLog(d.want[0])
			_, readyz := s.get("/readyz")
			_, status := s.get("/status")
			for place, text := range map[string]string{"/readyz": readyz, "/status": status} {
				if !strings.Contains(text, d.want[0]) {
					t.Errorf("%s does not say it: %s", place, text)
				}
			}
			_, metrics := s.get("/metrics")
			if halted := regexp.MustCompile(`(?m)^outbox_relay_halted\{[^}]*reason="` + d.reason + `"[^}]*\} 1$`); !halted.MatchString(metrics) {
				t.Errorf("the metric halted has no reason %s", d.reason)
			}
			if code := c.stop(); code != 0 {
				t.Errorf("a stop of a halted relay ends with %d", code)
			}
			if rows := published(c); len(rows) > 0 {
				t.Errorf("%v were published before the halt", rows)
			}
			s.write("relay.checkpoint.stdout", kept)

			c = s.start("run", "--sink", "stdout") // on_halt: exit
			if code := c.wait(); code != 3 {
				t.Errorf("exit code %d, want 3", code)
			}
			holds(t, c.last(), d.want)
			if rows := published(c); len(rows) > 0 {
				t.Errorf("%v were published before the exit", rows)
			}
			if d.policy == "" {
				return
			}
			s.write("relay.checkpoint.stdout", kept)
			c = s.start("run", "--sink", "stdout", "--set", d.policy)
			s.awaitReadyz(c, 200, "active")
			if d.late {
				mysqlExec(t, m, write("after"))
			}
			c.await(&c.out, fmt.Sprintf(`"%d-after"`, i))
			if code := c.stop(); code != 0 {
				t.Errorf("under %s: exit code %d:\n%s", d.policy, code, c.err.String())
			}
			if rows := published(c); !slices.Equal(rows, d.published) {
				t.Errorf("under %s %v were published, want %v:\n%s", d.policy, rows, d.published, c.err.String())
			}
		})
	}
}

// lessOne is what the server has executed, but for its last transaction.
func lessOne(t *testing.T, m *sandbox.MySQL) string {
	t.Helper()
	var n int
	if err := m.DB(t, "").QueryRow("SELECT SUBSTRING_INDEX(@@global.gtid_executed, '-', -1)").Scan(&n); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%s:1-%d", serverUUID(t, m), n-1)
}

// movedTo returns a stored checkpoint with another position.
func movedTo(t *testing.T, stored, position string) string {
	t.Helper()
	old, err := checkpoint.Unmarshal([]byte(stored), setup.ForStdout(&config.Config{Name: relayName(t)}).Name)
	if err != nil {
		t.Fatal(err)
	}
	set, err := gtid.ParseSet(position)
	if err != nil {
		t.Fatal(err)
	}
	data, err := checkpoint.Marshal(&checkpoint.Checkpoint{
		Name: old.Name, Tables: old.Tables, GTIDSet: set, Time: old.Time,
	})
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
