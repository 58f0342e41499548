//tier:long

package e2e_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var fixKills = flag.Int("fix-kills", 3, "how often TestFixSurvivesKills kills fix")

const (
	marks     = ", after_publish: {action: mark}"
	retains   = ", after_publish: {action: mark, retention: 7d}"
	exitOpen  = 7
	addPoison = "INSERT INTO plain_1 (k, v) VALUES (NULL, 'b')"
	correct   = "UPDATE plain_1 SET k = 'k' WHERE k IS NULL"
	addOld    = "INSERT INTO plain_1 (k, v, created_at) VALUES ('held', 'b', NOW() - INTERVAL 1 HOUR)"
	fixKey    = serialKey + ", created_at DATETIME(3) DEFAULT NOW(3), KEY (status, id)"
	// inWest puts a session into a time zone west of the server's, so that its rows look older than they are.
	inWest   = "SET time_zone = '-08:00';"
	rollBack = "BEGIN; INSERT INTO plain_1 (k, v) VALUES ('k', 'rolled back'); ROLLBACK;"
)

// fixSite has a running relay that has published the row "a".
type fixSite struct {
	*auditSite

	topic string
}

func newFixSite(t *testing.T, o e2e.SiteOptions, polls bool, settings string) fixSite {
	t.Helper()
	if strings.Contains(settings, "<dead>") {
		settings = strings.ReplaceAll(settings, "<dead>", sandbox.SharedKafka(t).NewTopic(t, 1, nil))
	}
	s, topic := newPlainSite(t, o, polls, fixKey, idHeader+settings)
	s.options.Args = []string{"--set=source.heartbeat=1s"}
	s.run()
	site := fixSite{s, topic}
	site.write(rowsOf("a"))
	s.audited()
	return site
}

// write runs statements as an application in the west does, after a transaction that it has rolled back.
func (s fixSite) write(statements string) {
	s.t.Helper()
	s.exec(inWest + rollBack + statements)
}

// rowsOf returns an INSERT into plain_1 for each letter. A capital one is a row without a key, which is poison.
func rowsOf(letters string) (statements string) {
	for letter := range strings.SplitSeq(letters, "") {
		if value := strings.ToLower(letter); value != letter {
			statements += "INSERT INTO plain_1 (k, v) VALUES (NULL, '" + value + "');"
		} else {
			statements += fmt.Sprintf(plainRow, 1, value)
		}
	}
	return statements
}

// whileStopped runs statements that the relay never reads, because their binlog is purged. It returns the halt.
func (s *fixSite) whileStopped(m *sandbox.MySQL, statements string) problem.Problem {
	s.t.Helper()
	stop(s.t, s.relay)
	s.exec(inWest + statements + "FLUSH BINARY LOGS")
	sandbox.Require(s.t, m.PurgeAllBut(s.t.Context(), 1))
	s.relay = start(s.t, s.Site, s.options)
	defer s.showScreen()
	return s.listed(problem.BinlogPurged)
}

func (s fixSite) listed(code problem.Code) (p problem.Problem) {
	s.t.Helper()
	waitStatus(s.t, s.relay, "the list has "+string(code), func(st status.Status) bool {
		i := slices.IndexFunc(st.Problems, func(p problem.Problem) bool {
			return p.Code == code && (code != problem.DeadLetters || p.Topic != "")
		})
		if i >= 0 {
			p = st.Problems[i]
		}
		return i >= 0
	})
	expectPlainText(s.t, p)
	return p
}

// fix returns what the command has printed, as one line.
func (s fixSite) fix(code int, says string, args ...string) string {
	s.t.Helper()
	out, err := s.relay.Command(testContext(s.t), append([]string{"fix"}, args...)...)
	text := strings.Join(strings.Fields(out.Stdout+out.Stderr), " ")
	if err != nil || out.Code != code || !strings.Contains(text, says) {
		s.t.Errorf("fix %s: %+v, %v; want code %d and %q", args, out, err, code, says)
	}
	if code == 0 && (strings.Contains(text, "--give-up") || strings.Contains(text, "ed 0 ")) {
		s.t.Errorf("fix %s names a needless step:\n%s", args, out.Stdout)
	}
	return text
}

func (s fixSite) values() (all []string) {
	for _, m := range committedMessages(s.t, s.topic) {
		all = append(all, string(m.Value))
	}
	return all
}

// expectValues compares the values in Kafka, and their order.
func (s fixSite) expectValues(values string) {
	s.t.Helper()
	if got := strings.Join(s.values(), ""); got != values {
		s.t.Errorf("Kafka has %q, want %q", got, values)
	}
}

// expectEnd demands that the list is empty at once, and that Kafka has each value once.
func (s fixSite) expectEnd(values string) {
	s.t.Helper()
	if st, err := s.relay.Status(s.t.Context()); err != nil || len(st.Problems) > 0 {
		s.t.Errorf("still listed: %+v, %v", st.Problems, err)
	}
	s.expectValues(values)
	delivered := "'" + strings.Join(strings.Split(values, ""), "', '") + "'"
	s.await("SELECT COUNT(*) FROM plain_1 WHERE status <> 'PUBLISHED' AND v IN ("+delivered+")", "0")
}

// restartWith replaces a part of the configuration.
func (s fixSite) restartWith(old, with string) {
	s.t.Helper()
	config, err := s.relay.Config()
	sandbox.Require(s.t, err)
	stop(s.t, s.relay)
	s.options.Config = strings.ReplaceAll(config, old, with)
	s.run()
}

func (s fixSite) deleteTopic() {
	withKafkaAdmin(s.t, s.kafka, func(admin sarama.ClusterAdmin) error { return admin.DeleteTopic(s.topic) })
}

func (s fixSite) recreateTopic() {
	s.deleteTopic()
	sandbox.Eventually(s.t, "the topic is back", func() bool {
		return s.kafka.CreateTopic(s.t.Context(), s.topic, 1, 0, nil) == nil
	})
}

func (s fixSite) deleteRecords() {
	withKafkaAdmin(s.t, s.kafka, func(admin sarama.ClusterAdmin) error {
		return admin.DeleteRecords(s.topic, map[int32]int64{0: -1})
	})
}

func TestFixEndsEveryIncident(t *testing.T) {
	t.Parallel()
	endEveryIncident(t, variant{})
}

//tier:slow
func TestFixEndsEveryIncidentAfterATruncate(t *testing.T) {
	t.Parallel()
	endEveryIncident(t, variant{truncates: true})
}

//tier:slow
func TestFixEndsEveryIncidentUnderTheDelayedDelete(t *testing.T) {
	t.Parallel()
	endEveryIncident(t, variant{deletes: true, alerts: true})
}

// variant changes each incident of endEveryIncident.
type variant struct {
	truncates bool // first, so that the row "b" has the id under which Kafka has "a"
	deletes   bool // after a delay, in place of marking
	alerts    bool // are evaluated before, during and after it
}

// endEveryIncident runs the table of incidents.
func endEveryIncident(t *testing.T, v variant) {
	action := "action: mark"
	if v.deletes {
		action = "action: delete, retention: 10s"
	}
	marks := ", after_publish: {" + action + "}"
	skips, letters := marks+", poison: {policy: skip}", marks+", poison: {policy: dead_letter, topic: <dead>}"
	const held = ", when_not: {k: [held]}, otherwise: ignore"
	exec := func(statements string) func(fixSite) { return func(s fixSite) { s.write(statements) } }
	lose, poison := exec(fmt.Sprintf(lostRow, 1, "b")), exec(addPoison)
	limit := func(bytes int) func(fixSite) { return func(s fixSite) { setLimit(s.t, s.kafka, s.topic, bytes) } }
	tooLarge := func(s fixSite) {
		limit(80)(s)
		s.write(rowsOf("b"))
	}
	for name, c := range map[string]struct {
		polls          bool
		settings       string
		cause, outside func(fixSite)
		code           problem.Code
		bare, giveUp   bool
		want           string
	}{
		"a row that bypassed the binlog": {
			settings: marks, cause: exec("SET sql_log_bin = 0;" + fmt.Sprintf(plainRow, 1, "b")),
			code: problem.PossibleLoss, bare: true, want: "ab",
		},
		"a row that another worker marked": {
			polls: true, settings: marks, cause: lose, code: problem.PossibleLoss, bare: true, want: "ab",
		},
		"a lost row that is gone": {
			settings: marks, cause: lose, outside: exec("DELETE FROM plain_1 WHERE v = 'b'"),
			code: problem.PossibleLoss, giveUp: true, want: "a",
		},
		"a halt that is given up": {
			settings: marks, cause: poison, code: problem.PoisonRow, giveUp: true, want: "a",
		},
		"a halt at a row that is corrected": {
			settings: marks, cause: poison, outside: exec(correct), code: problem.PoisonRow, bare: true, want: "ab",
		},
		"a halt at a row that is corrected in poll mode": {
			polls: true, settings: marks, cause: poison, outside: exec(correct), code: problem.PoisonRow, want: "ab",
		},
		"a halt at five rows that are corrected": {
			settings: marks, cause: exec(rowsOf("BcD") + "BEGIN;" + rowsOf("eFGh") + "COMMIT;" + rowsOf("Ij")),
			outside: exec(correct), code: problem.PoisonRow, bare: true, want: "abcdefghij",
		},
		"a halt at a large row": {
			settings: marks, cause: tooLarge, outside: limit(1 << 20), code: problem.PoisonRow, bare: true, want: "ab",
		},
		"a halt at a large row in poll mode": {
			polls: true, settings: marks, cause: tooLarge, outside: limit(1 << 20), code: problem.PoisonRow, want: "ab",
		},
		"a large dead letter": {
			settings: letters, cause: tooLarge, outside: limit(1 << 20), code: problem.DeadLetters, want: "ab",
		},
		"a skipped row": {
			settings: skips, cause: poison, outside: exec(correct), code: problem.RowsSkipped, want: "ab",
		},
		"a skipped row in poll mode": {
			polls: true, settings: skips, cause: poison, outside: exec(correct), code: problem.RowsSkipped, want: "ab",
		},
		"a row that an earlier rule skipped": {
			settings: skips, cause: poison, outside: func(s fixSite) { s.restartWith(`"{k}"`, `"{k|or:'none'}"`) },
			code: problem.RowsSkipped, want: "ab",
		},
		"a skipped row that is given up": {
			settings: skips, cause: poison, code: problem.RowsSkipped, giveUp: true, want: "a",
		},
		"a dead letter": {
			settings: letters, cause: poison, outside: exec(correct), code: problem.DeadLetters, bare: true, want: "ab",
		},
		"a dead letter in poll mode": {
			polls: true, settings: letters, cause: poison, outside: exec(correct), code: problem.DeadLetters, want: "ab",
		},
		"a dead letter that is given up": {
			settings: letters, cause: poison, code: problem.DeadLetters, giveUp: true, want: "a",
		},
		"a placeholder": {
			settings: marks, code: problem.RowsUpdated, want: "a-b",
			cause: exec("BEGIN;" + fmt.Sprintf(plainRow, 1, "-") + "UPDATE plain_1 SET v = 'b' WHERE v = '-'; COMMIT"),
		},
		"marking that is turned on later": {
			settings: ", after_publish: {action: none}", code: problem.RowsPending, bare: true, want: "ab",
			cause: func(s fixSite) {
				s.write(addOld)
				s.audited()
				s.restartWith("action: none", action)
			},
		},
		"a lifted condition": {
			settings: marks + held, code: problem.RowsPending, want: "ab",
			cause: func(s fixSite) {
				s.write(addOld)
				s.audited()
				s.restartWith(held, "")
			},
		},
	} {
		if v.truncates && c.code == problem.PossibleLoss { // the audit cannot name the first rows of a truncated table
			continue
		}
		// Poll mode has no delayed delete. Rows that Kafka has are deleted by the relay, without a problem.
		if v.deletes && (c.polls || c.code == problem.RowsPending && c.bare) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFixSite(t, e2e.SiteOptions{}, c.polls, c.settings)
			if v.truncates {
				if strings.Contains(c.settings, "action: mark") {
					s.await("SELECT status FROM plain_1", "PUBLISHED")
				}
				s.exec("TRUNCATE plain_1")
			}
			var alerts *pager
			if v.alerts {
				alerts = newPager(s)
			}

			c.cause(s)
			p := s.listed(c.code)
			if !slices.ContainsFunc(p.Steps, func(step problem.Step) bool {
				return strings.HasPrefix(step.Command, "outbox-relay fix "+p.ID)
			}) {
				t.Errorf("no step runs fix: %+v", p.Steps)
			}
			if c.code == problem.RowsSkipped || c.code == problem.DeadLetters {
				s.await("SELECT status FROM plain_1 WHERE v = 'b'", "FAILED")
				s.audited()
			}
			if v.alerts {
				alerts.expectAlert(c.code)
			}

			if c.code == problem.PoisonRow && !c.giveUp {
				s.fix(exitOpen, "still cannot be published", p.ID, "--yes")
			}
			if c.outside != nil {
				c.outside(s)
			}
			switch {
			case c.giveUp:
				s.fix(exitOpen, "--give-up", p.ID, "--yes")
				s.fix(0, `"gave_up":true`, p.ID, "--yes", "--give-up", "--json")
			case c.bare && !v.truncates: // a row whose id Kafka has with other values needs the problem's id
				s.fix(64, "add --yes")
				s.fix(0, "is resolved", "--yes")
			default:
				s.fix(exitOpen, "dry run", p.ID, "--dry-run")
				s.fix(0, "is resolved", p.ID, "--yes")
			}
			s.expectEnd(c.want)
			if v.alerts {
				alerts.expectQuiet()
			}
			if v.deletes {
				s.await("SELECT COUNT(*) FROM plain_1 WHERE LOCATE(v, '"+c.want+"')", "0")
			}
			if v.alerts { // the cleanup has met the rows only now
				alerts.expectQuiet()
			}
		})
	}
}

func TestFixLeavesAHaltOpenWhileSomethingElseBlocksItsRow(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	setLimit(t, s.kafka, s.topic, 80)
	s.exec(fmt.Sprintf(plainRow, 1, "b"))
	id := s.listed(problem.PoisonRow).ID
	s.deleteTopic()
	s.fix(exitOpen, id+" stays open: fix cannot confirm that the row was published", id, "--yes")
}

func TestUnknownRowsEndWithTheirRepair(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, ", after_publish: {action: mark, retention: 7d}")
	stop(t, s.relay)
	s.run(auditWaits)
	s.exec(fmt.Sprintf(plainRow, 1, "b"))
	waitRelayed(t, s.Site, s.relay)
	stop(t, s.relay)
	s.deleteRecords()
	s.run()
	s.awaitAudit("cannot check the row", func(a *status.Audit) bool { return a.Unknown > 0 })
	s.fix(0, "is resolved", onlyProblem(t, s.relay, problem.PossibleLoss).ID, "--yes")
	if st := s.audited(); len(st.Warnings)+len(st.Problems) > 0 || !slices.Contains(s.values(), "b") {
		t.Errorf("Kafka has %q; warnings: %q", s.values(), st.Warnings)
	}
}

func TestRowsOfExpiredDeadLettersStayListed(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(fixSite){
		"retention": fixSite.deleteRecords, "a deleted topic": fixSite.deleteTopic,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dead := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
			s := newFixSite(t, e2e.SiteOptions{}, false, marks+", poison: {policy: dead_letter, topic: "+dead+"}")
			s.exec(addPoison)
			waitStatus(t, s.relay, "the dead letter is counted", func(st status.Status) bool {
				return len(st.Problems) == 1 && len(st.Problems[0].Rows.FirstIDs) == 1
			})
			s.await("SELECT status FROM plain_1 WHERE id = 3", "FAILED")
			s.audited()
			lose(fixSite{s.auditSite, dead})
			p := s.listed(problem.RowsSkipped)
			if p.Rows.Count != 1 || !slices.Equal(p.Rows.FirstIDs, []string{"3"}) {
				t.Errorf("the list has %+v", p)
			}
			s.fix(exitOpen, "Correct the row", p.ID, "--yes")
			s.exec(correct)
			s.fix(0, "is resolved", p.ID, "--yes")
			s.expectEnd("ab")
		})
	}
}

//tier:slow
func TestFixKeepsTheOrderOfAParkedKey(t *testing.T) {
	t.Parallel()
	dead := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"max.message.bytes": "3000"})
	s := newFixSite(t, e2e.SiteOptions{}, false, marks+", poison: {policy: dead_letter, park_keys: true, topic: "+dead+"}")
	setLimit(t, s.kafka, s.topic, 3000)
	large := "b" + noise[:8000] // its dead letter loses the value
	s.exec("ALTER TABLE plain_1 MODIFY v TEXT")
	s.exec(fmt.Sprintf(plainRow, 1, large) + fmt.Sprintf(plainRow, 1, "c") + fmt.Sprintf(plainRow, 1, "d"))
	s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'FAILED'", "3")
	waitStatus(t, s.relay, "the first step raises the topic's limit", func(st status.Status) bool {
		return len(st.Problems) > 0 && strings.Contains(st.Problems[0].Steps[0].Command, "max.message.bytes=1048576")
	})
	id := s.listed(problem.DeadLetters).ID
	s.fix(exitOpen, "2 later dead letters are waiting", id, "--yes")
	s.fix(exitOpen, "max.message.bytes=1048576", id, "--yes")
	setLimit(t, s.kafka, s.topic, 1<<20)
	s.fix(0, "is resolved", id, "--yes")
	if got := s.values(); !slices.Equal(got, []string{"a", large, "c", "d"}) {
		t.Errorf("Kafka has %.1s", got)
	}
}

//tier:slow
func TestFixEndsWhatTheAuditHasFoundOfAPurge(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newFixSite(t, e2e.SiteOptions{MySQL: m}, false, marks)
	stop(t, s.relay)
	s.exec(fmt.Sprintf(plainRow, 1, "b") + "FLUSH BINARY LOGS")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	s.relay = start(t, s.Site, s.options)
	id := s.listed(problem.BinlogPurged).ID
	s.command(s.relay, "skip", haltedAt(t, s.relay))
	waitStatus(t, s.relay, "the audit finds the row", func(st status.Status) bool { return len(st.PossibleLosses) == 2 })
	s.audited()
	s.fix(0, "is resolved", id, "--yes", "--nothing-deleted")
	s.expectEnd("ab")
}

//tier:slow
func TestAPurgeKeepsItsIDAsAPossibleLoss(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newFixSite(t, e2e.SiteOptions{MySQL: m}, false, marks)
	purge := func() { sandbox.Require(t, m.PurgeAllBut(t.Context(), 1)) }
	withoutEnd := func() { // no file shows when the purged transactions ended
		executed := s.value("SELECT @@gtid_executed")
		s.exec(s.MySQL().ResetSQL() + "; SET GLOBAL gtid_purged = '" + executed + "'")
	}
	for _, lose := range []func(){withoutEnd, purge} { // the second loss merges with the first
		stop(t, s.relay)
		s.exec(fmt.Sprintf(plainRow, 1, "x") + "DELETE FROM plain_1; FLUSH BINARY LOGS")
		lose()
		s.relay = start(t, s.Site, s.options)
		id := s.listed(problem.BinlogPurged).ID
		s.fix(exitOpen, id+" stays open", id, "--yes")
	}
}

//tier:slow
func TestFixClosesARecreatedTopicOnlyOnProof(t *testing.T) {
	t.Parallel()
	const (
		deletion = "DELETE FROM plain_1 WHERE v = 'a'"
		// old makes the first rows older than the relay in every time zone.
		old = "UPDATE plain_1 SET created_at = NOW() - INTERVAL 2 DAY;" +
			"UPDATE plain_2 SET created_at = NOW() - INTERVAL 2 DAY;" +
			"UPDATE orders_outbox SET created_at = NOW() - INTERVAL 2 DAY;"
	)
	for name, c := range map[string]struct {
		polls, proved          bool
		settings, change, want string
		says, beforeStart      string
	}{
		"a deleted row in the binlog": {change: deletion, proved: true, want: "ab"},
		"rows before the start, and a rollback": {
			beforeStart: rowsOf("x") + "BEGIN;" + rowsOf("y") + "ROLLBACK;", change: deletion, proved: true, want: "abx",
		},
		"rows before the start and the binlog": {
			beforeStart: "SET sql_log_bin = 0;" + rowsOf("x") + "SET sql_log_bin = 1;",
			change:      "DELETE FROM plain_1; INSERT INTO plain_1 (id, k, v) VALUES (1, 'k', 'c')", want: "abc",
		},
		"a copy of the table": {
			change: "DO SLEEP(1); DROP TABLE plain_2; CREATE TABLE plain_2 LIKE plain_1", want: "ab",
		},
		"ids without a gap": {polls: true, change: old, proved: true, want: "12ab"},
		"ids with a gap":    {polls: true, change: old + deletion, want: "12b", says: "plain_1 is missing the id 2"},
		"ids that begin again": {
			polls: true, change: old + "TRUNCATE plain_1;" + inWest + rowsOf("c"), want: "2bc", says: "plain_1 has no row",
		},
		"retention that has deleted nothing": {
			polls: true, settings: retains, change: old, proved: true, want: "12ab",
		},
		"retention and a gap": {polls: true, settings: retains, change: old + deletion, want: "12b"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			plain, topic := newPlainSite(t, e2e.SiteOptions{}, c.polls, fixKey, idHeader+cmp.Or(c.settings, marks))
			s := fixSite{plain, topic}
			if c.polls {
				s.add("order", "first")
				s.options.OnlyOrders = true // the ids of shipments do not begin at 1
				s.exec(fmt.Sprintf(plainRow, 1, "1") + fmt.Sprintf(plainRow, 2, "2"))
			}
			if c.beforeStart != "" {
				s.exec(c.beforeStart)
				s.options.Args = append(s.options.Args, "--set=source.start=snapshot")
			}
			s.run()
			s.exec(fmt.Sprintf(plainRow, 1, "a"))
			s.audited()
			stop(t, s.relay)
			s.exec(c.change)
			s.recreateTopic()
			s.run()
			s.exec(fmt.Sprintf(plainRow, 1, "b"))
			s.audited()
			if id := s.listed(problem.PossibleLoss).ID; c.proved {
				s.fix(0, "is resolved", id, "--yes")
			} else {
				s.fix(exitOpen, cmp.Or(c.says, "cannot be checked"), id, "--yes")
			}
			if got := strings.Join(slices.Sorted(slices.Values(s.values())), ""); got != c.want {
				t.Errorf("Kafka has %q, want %q", got, c.want)
			}
		})
	}
}

//tier:slow
func TestAPurgeWithANewTenantIsOneProblem(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newFixSite(t, e2e.SiteOptions{MySQL: m}, false, ", after_publish: {action: mark, retention: 7d}")
	stop(t, s.relay)
	s.exec(fmt.Sprintf(plainRow, 1, "b") + "CREATE TABLE plain_3 LIKE plain_1;" + fmt.Sprintf(plainRow, 3, "c") +
		"FLUSH BINARY LOGS")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	s.relay = start(t, s.Site, s.options)
	id := s.listed(problem.BinlogPurged).ID
	s.command(s.relay, "skip", haltedAt(t, s.relay))
	onlyProblem(t, s.relay, problem.PossibleLoss, "the audit found", "the audit could not check")
	s.fix(exitOpen, "deleted rows cannot be checked", id, "--yes")
	if p := onlyProblem(t, s.relay, problem.PossibleLoss); p.Rows.Count != 0 {
		t.Errorf("published rows are still counted: %+v", p)
	}
	s.fix(0, "is resolved", id, "--yes", "--nothing-deleted")
	s.expectEnd("abc")
}

func TestFixEndsMorePoisonRowsThanItHasIDsFor(t *testing.T) {
	t.Parallel()
	const rows = 350
	for policy, code := range map[string]problem.Code{"dead_letter": problem.DeadLetters, "skip": problem.RowsSkipped} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			s := newFixSite(t, e2e.SiteOptions{}, false, marks+", poison: {policy: "+policy+", topic: <dead>}")
			s.exec(fmt.Sprintf(`INSERT INTO plain_1 (v) WITH RECURSIVE numbers(n) AS
(SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < %d) SELECT 'b' FROM numbers`, rows))
			s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'FAILED'", fmt.Sprint(rows))
			s.audited()
			s.exec(correct)
			s.fix(0, "is resolved", s.listed(code).ID, "--yes")
			s.expectEnd("a" + strings.Repeat("b", rows))
		})
	}
}

//tier:slow
func TestFixTakesEachSourceInTurn(t *testing.T) {
	t.Parallel()
	s := newShards(t, 2, fmt.Sprintf("audit: {enabled: true, delay: %s}", *auditDelay))
	r := startShards(t, s)
	all := func(ok func(status.Status) bool) func(status.Overview) bool {
		return func(v status.Overview) bool { return ok(v.Sources[0]) && ok(v.Sources[1]) }
	}
	waitOverview(t, r, "the audits have begun", all(func(st status.Status) bool {
		return st.Audit != nil && !st.Audit.Since.IsZero()
	}))
	for i := range 2 {
		write(t, s.Shard(i), 1)
		sandbox.Require(t, s.Shard(i).Exec(t.Context(), "SET sql_log_bin = 0", `INSERT INTO app.orders_outbox
(aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES ('order', 'k', 'Lost', '{}', UUID())`))
	}
	waitOverview(t, r, "each has a loss", all(func(st status.Status) bool { return len(st.PossibleLosses) == 1 }))
	commandSays(t, r, 0, `"source":"shards-shard2"`, "fix", "--yes", "--json")
	waitOverview(t, r, "the lists are empty", all(func(st status.Status) bool { return len(st.Problems) == 0 }))
	if got := len(committedMessages(t, s.Topic)); got != 4 {
		t.Errorf("Kafka has %d records of 4 rows", got)
	}
}

//tier:slow
func TestFixSurvivesKills(t *testing.T) {
	t.Parallel()
	const lost = 900
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	s.exec(fmt.Sprintf(`SET sql_log_bin = 0; INSERT INTO plain_1 (k, v) WITH RECURSIVE numbers(n) AS
(SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < %d) SELECT n %% 7, CONCAT('lost', n) FROM numbers`, lost))
	s.listed(problem.PossibleLoss)
	s.audited()

	holder, err := s.DB.Conn(t.Context())
	sandbox.Require(t, err)
	defer holder.Close()
	const lock = "CONCAT('outbox-fix/', LEFT(SHA2(?, 256), 32))"
	_, err = holder.ExecContext(t.Context(), "DO GET_LOCK("+lock+", 0)", s.Name)
	sandbox.Require(t, err)
	s.fix(1, "another fix", "--yes")
	_, err = holder.ExecContext(t.Context(), "DO RELEASE_LOCK("+lock+")", s.Name)
	sandbox.Require(t, err)

	began := time.Now()
	s.fix(64, "add --yes")
	planning := time.Since(began)
	if got := s.values(); len(got) != 1 {
		t.Fatalf("fix has published without consent: %d records", len(got))
	}
	load, stopLoad := context.WithCancel(t.Context())
	loaded := make(chan struct{})
	go func() {
		defer close(loaded)
		s.keepInserting(load, map[string]bool{})
	}()
	random := rand.New(rand.NewPCG(1, 0))
	for range *fixKills {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(random.Int64N(int64(2*planning))))
		_, _ = s.relay.Command(ctx, "fix", "--yes") // killed at the deadline
		cancel()
	}
	s.fix(0, "", "--yes")
	stopLoad()
	<-loaded
	values := s.values()
	if distinct := len(slices.Compact(slices.Sorted(slices.Values(values)))); distinct != lost+1 {
		t.Errorf("Kafka has %d of %d rows", distinct, lost+1)
	}
	t.Logf("%d kills repeated %d records", *fixKills, len(values)-lost-1)
	s.expect("SELECT COUNT(*) FROM plain_1 WHERE status <> 'PUBLISHED'", "0")
	noProblem(t, s.relay)
}
