//tier:long

package e2e_test

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const (
	textKey   = "id CHAR(36) DEFAULT (UUID()) PRIMARY KEY"
	binaryKey = "id BINARY(16) DEFAULT (UUID_TO_BIN(UUID())) PRIMARY KEY"
	// compositeKey has a value that a shell, SQL or a list of ids could misread.
	compositeKey = "region VARCHAR(30) DEFAULT 'a,b/c ''$(d)..é', n INT AUTO_INCREMENT UNIQUE, PRIMARY KEY (region, n)"
	indexedTime  = ", created_at DATETIME(6) DEFAULT NOW(6), KEY (created_at)"
)

// plainRows inserts rows that a polling relay does not publish. Each has a key of its own.
func plainRows(table, rows int, value string) string {
	row := fmt.Sprintf(",(UUID_SHORT(), '%s', 'PUBLISHED')", value)
	return fmt.Sprintf("INSERT INTO plain_%d (k, v, status) VALUES %s;", table, strings.Repeat(row, rows)[1:])
}

// startAfterOldRows writes rows that the relay must never publish.
func (s *auditSite) startAfterOldRows() {
	s.exec(plainRows(1, 3, "old") + plainRows(2, 5, "old"))
	executed, err := s.Executed(s.t.Context())
	sandbox.Require(s.t, err)
	s.options.Args = []string{"--set=source.start=" + executed.String()}
	time.Sleep(time.Second) // a possible loss begins at a whole second
}

// countValues returns how many records of a topic have each value.
func countValues(t *testing.T, topic string) map[string]int {
	t.Helper()
	counts := map[string]int{}
	for _, m := range committedMessages(t, topic) {
		counts[string(m.Value)]++
	}
	return counts
}

// expectRepairOf runs a printed command twice, and counts the records of each value.
func expectRepairOf(t *testing.T, command, topic string, want map[string]int) {
	t.Helper()
	for range 2 {
		out, code := runAdvised(t, command+" --yes")
		got := countValues(t, topic)
		if code != 0 || !maps.Equal(got, want) || len(command) > 1000 {
			t.Fatalf("%.1000s exits %d, and Kafka has %v, want %v\n%s", command, code, got, want, out[max(len(out)-1500, 0):])
		}
	}
}

func TestTheAuditsRepairPublishesOnlyTheNamedRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		key, header         string
		rows, rowsOfAnother int
		polls, deleted      bool
	}{
		"integer":             {key: serialKey + ", createdAt DATETIME DEFAULT NOW()", header: idHeader, rows: 1},
		"many polled":         {key: serialKey, header: idHeader, rows: 3000, polls: true},
		"two tables":          {key: serialKey, header: idHeader, rows: 2, rowsOfAnother: 1},
		"binary UUID":         {key: binaryKey + indexedTime, rows: 2},
		"composite":           {key: compositeKey, rows: 2},
		"time in the key":     {key: "id CHAR(36) DEFAULT (UUID()), PRIMARY KEY (id, created_at)" + indexedTime, rows: 2},
		"no key":              {key: "n INT", rows: 2, deleted: true},
		"too many to print":   {key: textKey + indexedTime, header: idHeader, rows: 300},
		"too many to store":   {key: textKey + indexedTime, header: idHeader, rows: 2000},
		"too many, all gone":  {key: textKey, header: idHeader, rows: 2000, deleted: true},
		"a deleted text UUID": {key: textKey, header: idHeader, rows: 1, deleted: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, topic := newPlainSite(t, e2e.SiteOptions{}, c.polls, c.key, c.header)
			s.startAfterOldRows()
			s.run()
			lost := plainRows(1, c.rows, "lost") + strings.Repeat(plainRows(2, 1, "lost"), c.rowsOfAnother)
			if c.deleted {
				s.skipPast(lost + "DELETE FROM plain_1 WHERE v = 'lost'")
				s.run()
			} else {
				s.exec("SET sql_log_bin = 0;" + lost)
			}
			s.expectFound(int64(c.rows+c.rowsOfAnother), 0)
			stop(t, s.relay)
			s.run(auditWaits) // the names survive a restart
			expectRepairOf(t, s.printedRepair(), topic, map[string]int{"lost": c.rows + c.rowsOfAnother})
		})
	}
}

// printedRepair returns the step by hand that status has for the audit's possible loss.
func (s *auditSite) printedRepair() string {
	s.t.Helper()
	st, err := s.relay.Status(s.t.Context())
	sandbox.Require(s.t, err)
	_, found, _ := strings.Cut(strings.Join(problem.Lines(st.Problems), "\n"), "the audit found")
	return repairIn(s.t, found)
}

func repairIn(t *testing.T, text string) string {
	t.Helper()
	command := regexp.MustCompile(`outbox-relay verify [^;\n]*--repair[^;\n]*`).FindString(text)
	if command == "" {
		t.Fatalf("no repair in: %s", text)
	}
	return command
}

func TestAnEqualRowOrAFailedStatusDoesNotHideANamedRow(t *testing.T) {
	t.Parallel()
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+indexedTime, ", after_publish: {action: mark}")
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "same"))
	s.expectVerified(1)
	s.exec(fmt.Sprintf(plainRow+lostRow, 1, "same", 1, "same") +
		"INSERT INTO plain_1 (k, v, status) VALUES ('k', 'failed', 'FAILED')")
	s.expectFound(2, 0)
	expectRepairOf(t, onlyLoss(t, s.relay, loss.Audit).Repair, topic, map[string]int{"same": 3, "failed": 1})
}

func TestAHaltsRepairPublishesOnlyItsRows(t *testing.T) {
	t.Parallel()
	const minimal, statement = "binlog_row_image = MINIMAL", "binlog_format = STATEMENT"
	for name, c := range map[string]struct{ key, settings, session, columns string }{
		"integer":            {serialKey, idHeader, minimal, ""},
		"marked as failed":   {serialKey, idHeader + ", after_publish: {action: mark}", minimal, ""},
		"binary UUID":        {binaryKey, "", minimal, ", id = UUID_TO_BIN(UUID())"},
		"composite":          {compositeKey, "", minimal, ", region = 'a,b/c ''$(d)'"},
		"statement":          {serialKey + indexedTime, idHeader, statement, ""},
		"statement, no time": {serialKey, idHeader, statement, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, topic := newPlainSite(t, e2e.SiteOptions{}, false, c.key, c.settings)
			s.exec("ALTER TABLE plain_1 ALTER v SET DEFAULT 'halted'; INSERT INTO plain_2 (k, v) VALUES ('k', 'halted')")
			s.startAfterOldRows()
			s.run(auditWaits)
			s.exec(fmt.Sprintf(plainRow, 1, "halted")) // an equal row that is delivered
			s.exec("SET " + c.session + "; INSERT INTO plain_1 SET k = 'k'" + c.columns)
			var halt *status.Halt
			waitStatus(t, s.relay, "a halt", func(st status.Status) bool {
				halt = st.Halt
				return halt != nil
			})
			s.command(s.relay, "skip", halt.Position)
			waitStatus(t, s.relay, "the halt ends", func(st status.Status) bool { return st.Halt == nil })
			waitRelayed(t, s.Site, s.relay)
			expectRepairOf(t, repairIn(t, halt.Remedy), topic, map[string]int{"halted": 2})
		})
	}
}

func TestIDsThatAUserTypes(t *testing.T) {
	t.Parallel()
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, binaryKey+", n SERIAL", "")
	s.startAfterOldRows()
	table := "--table=" + s.Database() + ".plain_2"
	s.run(auditWaits)
	id := s.value("SELECT HEX(id) FROM plain_1 LIMIT 1")
	commandSays(t, s.relay, 0, "records published: 1", "replay", "--ids", "0x"+id, "--yes")
	commandSays(t, s.relay, 1, "1 of the ids match no row", "replay", table, "--key=n", "--ids", "1, 4..6", "--yes")
	commandSays(t, s.relay, 6, "1 of the ids match no row", "verify", table, "--key=n", "--ids", "6", "--from", "table")
	commandSays(t, s.relay, 64, "one value for each column", "replay", "--key", "n/k", "--ids", "1", "--yes")
	commandSays(t, s.relay, 6, "no possible loss has the id", "verify", "--loss", "0", "--repair", "--yes")
	if n := len(committedMessages(t, topic)); n != 4 {
		t.Errorf("Kafka has %d records, want 4", n)
	}
}
