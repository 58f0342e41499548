//tier:slow

package e2e_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// newPurgeSite has a server of its own, and a published row in each table.
func newPurgeSite(t *testing.T, settings string) (*fixSite, *sandbox.MySQL) {
	t.Helper()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	plain, topic := newPlainSite(t, e2e.SiteOptions{MySQL: m}, false, fixKey, idHeader+settings)
	s := &fixSite{plain, topic}
	s.options.Args, s.options.OnlyOrders = []string{"--set=source.heartbeat=1s"}, true
	s.run()
	s.add("order", "first")
	s.exec(inWest + rowsOf("a") + fmt.Sprintf(plainRow, 2, "-"))
	s.audited()
	s.audited() // a loss reaches back to the last pass
	return s, m
}

func hasStep(p problem.Problem, command string) bool {
	return slices.ContainsFunc(p.Steps, func(s problem.Step) bool { return strings.HasPrefix(s.Command, command) })
}

func TestFixEndsAPurge(t *testing.T) {
	t.Parallel()
	deleted := rowsOf("x") + "DELETE FROM plain_1 WHERE v = 'x';"
	for name, c := range map[string]struct {
		settings, hidden string
		says, flag       string // if it stays open
	}{
		"ids without a gap":                {hidden: rowsOf("bc")},
		"another zone than the stated one": {settings: marks + ", poll: {time_zone: UTC}", hidden: rowsOf("bc")},
		"a rollback": {
			hidden: rowsOf("b") + rollBack + rowsOf("c"), says: "plain_1 is missing the id 3;", flag: "--nothing-deleted",
		},
		"a rollback, under delete": {
			settings: ", after_publish: {action: delete}", hidden: rowsOf("b") + rollBack + rowsOf("c"),
			says: "the relay itself deletes only rows that it has published", flag: "--nothing-deleted",
		},
		"a deleted row":      {hidden: deleted + rowsOf("bc"), says: "plain_1 is missing the id 2;", flag: "--give-up"},
		"a deleted last row": {hidden: rowsOf("bc") + deleted, says: "plain_1 is missing the id 4;", flag: "--give-up"},
		"a table that is emptied": {
			hidden: rowsOf("bc") + "TRUNCATE plain_2;", says: "plain_2 has no row", flag: "--give-up",
		},
		"ids that begin again": {
			hidden: rowsOf("x") + "TRUNCATE plain_1;" + rowsOf("bc"), says: "plain_1 has no row", flag: "--give-up",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newPurgeSite(t, cmp.Or(c.settings, marks))
			id := s.whileStopped(m, c.hidden).ID
			if c.flag == "" {
				s.fix(0, id+" is resolved", id, "--yes")
			} else {
				s.fix(exitOpen, c.says, id, "--yes")
				s.fix(exitOpen, c.says, "--yes")
				if p := s.listed(problem.PossibleLoss); !hasStep(p, "outbox-relay fix "+id+" --nothing-deleted") {
					t.Errorf("status does not offer the answer: %+v", p.Steps)
				}
				s.fix(0, fmt.Sprintf(`"gave_up":%t`, c.flag == "--give-up"), id, "--yes", c.flag, "--json")
			}
			if strings.Contains(c.settings, "delete") { // deleted rows have no marks
				s.expectValues("a-bc")
				return
			}
			s.audited()
			s.expectEnd("a-bc")
		})
	}
}

func TestAPoisonRowOfAPurgeIsNamedWithItsCause(t *testing.T) {
	t.Parallel()
	s, m := newPurgeSite(t, marks)
	id := s.whileStopped(m, rowsOf("Bc")).ID
	s.fix(exitOpen, "null_key", id, "--yes")
	s.exec(correct)
	s.fix(0, "is resolved", id, "--yes")
	s.expectValues("a-cb")
}

func TestVerifySendsToFixForRowsInAnotherZone(t *testing.T) {
	t.Parallel()
	s, m := newPurgeSite(t, marks)
	s.whileStopped(m, rowsOf("b"))
	s.command(s.relay, "skip", haltedAt(t, s.relay))
	commandSays(t, s.relay, 6, `"outbox-relay fix" publishes it`, "verify", "--loss", "purged", "--repair", "--yes")
}

func TestGivingUpAPurgeFirstSendsTheRowsThatAreLeft(t *testing.T) {
	t.Parallel()
	s, m := newPurgeSite(t, marks)
	id := s.whileStopped(m, rowsOf("bx")+"DELETE FROM plain_1 WHERE v = 'x';"+rowsOf("c")).ID
	s.fix(0, "Published 2 rows", id, "--yes", "--give-up")
	s.expectValues("a-bc")
}

func TestNobodyIsAskedWhereTheRelayHasSeenUnpublishedRowsDeleted(t *testing.T) {
	t.Parallel()
	transient := "BEGIN;" + rowsOf("t") + "DELETE FROM plain_1 WHERE v = 't'; COMMIT;"
	for name, c := range map[string]struct{ settings, habit string }{
		"in the transaction of the INSERT": {habit: transient},
		"before they are marked":           {settings: marks, habit: rowsOf("t") + "DELETE FROM plain_1 WHERE v = 't';"},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newPurgeSite(t, c.settings)
			stop(t, s.relay)
			s.exec(c.habit)
			s.run()
			s.audited()
			p := s.whileStopped(m, transient+rowsOf("b"))
			if hasStep(p, "outbox-relay fix "+p.ID+" --nothing-deleted") {
				t.Errorf("status offers the answer: %+v", p.Steps)
			}
			if text := s.fix(exitOpen, "being deleted", p.ID, "--yes"); strings.Contains(text, "--nothing-deleted") {
				t.Errorf("fix offers the answer: %s", text)
			}
			s.fix(exitOpen, "--give-up", p.ID, "--yes", "--nothing-deleted")
			s.expectValues("a-tb")
		})
	}
}

func TestARecreatedTopicIsRestoredOldestFirst(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ settings, says, want string }{
		"mark":      {settings: marks, says: "--nothing-deleted", want: "ga-bcdef"},
		"retention": {settings: retains, says: "--nothing-deleted", want: "ga-bcdef"},
		"delete":    {settings: ", after_publish: {action: delete}", says: "since the binlog began at", want: "gcDef"},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newPurgeSite(t, c.settings)
			s.write(rowsOf("b"))
			s.audited()
			s.exec("FLUSH BINARY LOGS")
			s.write(rowsOf("c") + fmt.Sprintf(plainRow, 1, "D") + rowsOf("ef"))
			s.audited()
			if name == "delete" {
				s.await("SELECT COUNT(*) FROM plain_1", "0")
			} else { // only the table has the one, and only the binlog the other
				s.await("SELECT COUNT(*) FROM plain_1 WHERE status <> 'PUBLISHED'", "0")
				s.exec("SET sql_log_bin = 0; UPDATE plain_1 SET v = 'd' WHERE v = 'D'; DELETE FROM plain_1 WHERE v = 'e'")
			}
			stop(t, s.relay)
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
			s.recreateTopic()
			s.run()
			s.write(rowsOf("g"))
			s.audited()
			s.fix(exitOpen, c.says, s.listed(problem.PossibleLoss).ID, "--yes")
			// The row "-" is of another table, and nothing shows its place among the rows that the binlog lacks.
			got, want := strings.Join(s.values(), ""), c.want
			if strings.ReplaceAll(got, "-", "") != strings.ReplaceAll(want, "-", "") || len(got) != len(want) {
				t.Errorf("Kafka has %q, want %q", got, want)
			}
		})
	}
}

func TestFixContinuesAfterARestoreAndNamesTheNextSafeID(t *testing.T) {
	t.Parallel()
	for name, restores := range map[string]bool{"a restore": true, "only a reset of the binlog": false} {
		t.Run(name, func(t *testing.T) {
			s, _ := newPurgeSite(t, "")
			backup := s.value("SELECT @@gtid_executed")
			s.write(rowsOf("bc"))
			s.audited()
			stop(t, s.relay)
			if restores {
				s.exec("DELETE FROM plain_1 WHERE id > 1; ALTER TABLE plain_1 AUTO_INCREMENT = 1;" +
					s.MySQL().ResetSQL() + "; SET GLOBAL gtid_purged = '" + backup + "'")
			} else {
				s.exec(s.MySQL().ResetSQL())
			}
			s.exec(inWest + "SET sql_log_bin = 0;" + rowsOf("d")) // as a row of the backup that the relay had not read
			s.relay = start(t, s.Site, s.options)
			p := s.listed(problem.Halted)
			if len(p.Steps) > 3 || !hasStep(p, "outbox-relay fix "+p.ID) {
				t.Errorf("the halt has the steps %+v", p.Steps)
			}
			s.fix(exitOpen, "outbox-relay fix "+p.ID, "--yes")
			text := s.fix(0, "is resolved", p.ID, "--yes", "--nothing-deleted")
			if strings.Contains(text, "the next safe id is 5") != restores {
				t.Errorf("it says: %s", text)
			}
			s.expectValues("a-bcd")
			if restores {
				expectWords(t, s.listed(problem.ServerRestored), "2 events (id 3, 4)")
			}
		})
	}
}

func TestThePrintedSQLNeverLowersACounter(t *testing.T) {
	t.Parallel()
	original, restored := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newAuditSite(t, e2e.SiteOptions{MySQL: original, MySQLStore: true}, false)
	s.options.OnlyOrders = true
	s.run()
	s.add("order", "a")
	s.expectVerified(1)
	stop(t, s.relay)
	sandbox.Require(t, restored.CloneFrom(testContext(t), original))
	s.run()
	s.add("order", "b")
	s.add("order", "c")
	s.expectVerified(3)
	stop(t, s.relay)
	s.moveTo(restored, "--set=source.on_gap=skip")
	statements := fixSite{auditSite: s}.listed(problem.ServerRestored).Steps[0].Command
	for _, want := range []string{"4", "5"} { // the second time, the application has passed the printed id
		s.exec(statements)
		s.exec(e2e.InsertStatement(goodRow("new")) + "; CREATE TABLE seen_" + want +
			" AS SELECT MAX(id) AS id FROM orders_outbox; DELETE FROM orders_outbox")
		s.expect("SELECT id FROM seen_"+want, want)
	}
}
