package e2e_test

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var auditDelay = flag.Duration("audit-delay", time.Second, "audit.delay in the tests of the audit")

const (
	auditRepairs = "--set=audit.on_missing=repair"
	auditWaits   = "--set=audit.delay=1h"
)

// auditSite is a site with one audited relay at a time.
type auditSite struct {
	markSite

	relay   *e2e.Relay
	options e2e.RelayOptions
	kafka   *sandbox.Kafka
}

func newAuditSite(t *testing.T, o e2e.SiteOptions, polls bool) *auditSite {
	t.Helper()
	o.Config += fmt.Sprintf("\naudit: {enabled: true, delay: %s}", *auditDelay)
	if o.Kafka == nil {
		o.Kafka = sandbox.SharedKafka(t)
	}
	if polls {
		return &auditSite{markSite: newPollSite(t, o), kafka: o.Kafka}
	}
	return &auditSite{markSite: newMarkSite(t, o), kafka: o.Kafka}
}

// run starts a relay, and waits until its audit has a beginning.
func (s *auditSite) run(args ...string) {
	s.t.Helper()
	o := s.options
	o.Args = slices.Concat(o.Args, args)
	s.relay = start(s.t, s.Site, o)
	s.awaitAudit("has begun", func(a *status.Audit) bool { return !a.Since.IsZero() })
}

// awaitSnapshotEnd waits until later rows can only come from the binlog. The audit begins earlier than that, and a row
// that is committed during a snapshot may be published twice.
func (s *auditSite) awaitSnapshotEnd() {
	s.t.Helper()
	waitStatus(s.t, s.relay, "the snapshot has ended", func(st status.Status) bool {
		return st.CaughtUp && st.Snapshot == nil
	})
}

func (s *auditSite) awaitAudit(what string, ok func(*status.Audit) bool) (last status.Status) {
	s.t.Helper()
	waitStatus(s.t, s.relay, "the audit "+what, func(st status.Status) bool {
		last = st
		return st.Audit != nil && ok(st.Audit)
	})
	return last
}

// audited waits until all rows so far are audited.
func (s *auditSite) audited() status.Status {
	s.t.Helper()
	now := time.Now()
	return s.awaitAudit("has passed the present", func(a *status.Audit) bool { return a.Through.After(now) })
}

func (s *auditSite) expectVerified(checked int64) {
	s.t.Helper()
	st := s.audited()
	if a := st.Audit; !a.Verified || a.Checked < checked || strings.Contains(s.relay.Log(), "reason=audit") {
		s.t.Fatalf("want %d rows verified: %+v\n%q", checked, a, st.Warnings)
	}
}

func (s *auditSite) addUnlogged(key string) {
	s.exec("SET sql_log_bin = 0; " + e2e.InsertStatement(goodRow(key)))
}

func (s *auditSite) idOf(key string) string {
	return s.value("SELECT id FROM orders_outbox WHERE aggregate_id = '" + key + "'")
}

// publishUnaudited publishes the row "lost" and stops the relay before the audit has looked for it.
func (s *auditSite) publishUnaudited() {
	stop(s.t, s.relay)
	s.run(auditWaits)
	s.add("order", "lost")
	waitRelayed(s.t, s.Site, s.relay)
	stop(s.t, s.relay)
}

// skipPast runs statements while the relay is stopped, and moves its checkpoint past them.
func (s *auditSite) skipPast(statements string) {
	stop(s.t, s.relay)
	s.exec(statements)
	executed, err := s.Executed(s.t.Context())
	sandbox.Require(s.t, err)
	s.command(s.relay, "checkpoint", "set", executed.String(), "--yes")
}

// expectRepair demands that the audit names the row "lost" by its id, publishes it, and ends its possible loss.
func (s *auditSite) expectRepair(id string) {
	s.t.Helper()
	if a := s.awaitRepair(id); !a.Verified {
		s.t.Errorf("after the repair the audit says %+v", a)
	}
}

// awaitRepair is expectRepair for a cause that the relay reports too, so that the audit's repair does not end it.
func (s *auditSite) awaitRepair(id string) *status.Audit {
	s.t.Helper()
	began, named := time.Now(), "the audit found "+s.Database()+".orders_outbox id "+id+" "
	if !s.relay.Running() {
		s.run(auditRepairs)
	}
	s.awaitAudit("names the row", func(*status.Audit) bool { return strings.Contains(s.relay.Log(), named) })
	s.t.Logf("named after %.1f s with a delay of %v", time.Since(began).Seconds(), *auditDelay)
	st := s.awaitAudit("has repaired it", func(a *status.Audit) bool { return a.Repaired > 0 })
	if n, _ := deliveriesOf(s.t, s.Site, "lost"); n != 1 || st.Audit.Repaired != 1 {
		s.t.Errorf("Kafka has the row %d times; the audit says %+v", n, st.Audit)
	}
	return st.Audit
}

func TestAuditNamesAndRepairsLostRows(t *testing.T) {
	t.Parallel()
	unlogged := func(s *auditSite) { s.addUnlogged("lost") }
	for name, c := range map[string]struct {
		site  e2e.SiteOptions
		polls bool
		lose  func(*auditSite)
	}{
		"sql_log_bin=0":                    {site: e2e.SiteOptions{MySQLStore: true}, lose: unlogged},
		"sql_log_bin=0 under exactly-once": {site: e2e.SiteOptions{ExactlyOnce: true}, lose: unlogged},
		"checkpoint set past a deleted row": {lose: func(s *auditSite) {
			s.skipPast(e2e.InsertStatement(goodRow("lost")) + "; DELETE FROM orders_outbox WHERE id = 2")
		}},
		"another key": {lose: func(s *auditSite) {
			stop(s.t, s.relay)
			s.add("order", "wrong")
			s.exec("SET sql_log_bin = 0; UPDATE orders_outbox SET aggregate_id = 'lost' WHERE id = 2")
		}},
		"polling, marked by another program": {polls: true, lose: func(s *auditSite) {
			s.exec("BEGIN; " + e2e.InsertStatement(goodRow("lost")) +
				"; UPDATE orders_outbox SET status = 'PUBLISHED' WHERE id = 2; COMMIT")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newAuditSite(t, c.site, c.polls)
			s.run(auditRepairs)
			s.add("order", "first")
			s.expectVerified(1)
			c.lose(s)
			s.expectRepair("2")
		})
	}
}

// The audit repairs only the row that it had yet to read back. The earlier one has gone with the topic too.
func TestAuditRepairsItsRowsOfARecreatedTopicAndFixTheOthers(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.run(auditRepairs)
	s.add("order", "first")
	s.expectVerified(1)
	s.publishUnaudited()
	s.recreateTopic()
	s.run(auditRepairs)
	waitStatus(t, s.relay, "the audit has repaired its row", func(st status.Status) bool {
		return st.Audit != nil && st.Audit.Repaired == 1 && st.Audit.Missing == 0
	})
	onlyLoss(t, s.relay, loss.KafkaTruncated)
	expectCommand(t, s.relay, 0, "Published 1 row.", "fix", "--yes")
	if byKey, _ := deliveries(t, s.Site); byKey["first"] != 1 || byKey["lost"] != 1 {
		t.Errorf("Kafka has %v", byKey)
	}
	if st := s.audited(); !st.Audit.Verified || st.Audit.Repaired != 1 {
		t.Errorf("the audit says %+v", st.Audit)
	}
}

func TestAuditKeepsRowsUntilTheyAreReadBack(t *testing.T) {
	t.Parallel()
	for name, action := range map[string]string{"delete": "action: delete", "retention": "action: mark, retention: 1s"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newAuditSite(t, e2e.SiteOptions{}, false)
			s.options.RuleConfig = ", after_publish: {" + action + "}"
			const keys = "SELECT GROUP_CONCAT(aggregate_id ORDER BY id) FROM orders_outbox"
			s.run(auditWaits)
			s.add("order", "kept")
			s.addUnlogged("lost")
			waitRelayed(t, s.Site, s.relay)
			stayed := func() {
				t.Helper()
				if sandbox.Within(4*time.Second, func() bool { return s.value(keys) != "kept,lost" }) {
					t.Fatalf("only these rows are left: %q", s.value(keys))
				}
			}
			stayed()
			stop(t, s.relay)

			s.run()
			st := s.audited()
			p := onlyLoss(t, s.relay, loss.Audit)
			if st.Audit.Verified || st.Audit.Missing != 1 || !strings.Contains(p.Problem().Line(),
				"orders_outbox id 2 not in Kafka") {
				t.Fatalf("%+v: %s", st.Audit, p.Problem().Line())
			}
			commandSays(t, s.relay, 0, "1 missing", "status")
			stayed()
			command, _, _ := strings.Cut(p.Repair, " --config")
			s.command(s.relay, append(strings.Fields(command)[1:], "--repair", "--yes")...)
			if n, _ := deliveriesOf(t, s.Site, "lost"); n != 1 {
				t.Errorf("after %s, Kafka has the row %d times", p.Repair, n)
			}
			s.command(s.relay, "dismiss", p.ID)
			s.await(keys, "")
		})
	}
}

func TestAuditKeepsARowWhoseRecordExpiredUnread(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.options.RuleConfig = ", after_publish: {action: delete}"
	s.run()
	s.publishUnaudited()
	withKafkaAdmin(t, s.kafka, func(admin sarama.ClusterAdmin) error {
		return admin.DeleteRecords(s.Topics()[0], map[int32]int64{0: sarama.OffsetNewest})
	})
	s.run()
	s.audited()
	p := onlyLoss(t, s.relay, loss.Unaudited)
	const count = "SELECT COUNT(*) FROM orders_outbox"
	if sandbox.Within(3*time.Second, func() bool { return s.value(count) == "0" }) {
		t.Fatal("the row is deleted")
	}
	commandSays(t, s.relay, 0, "dismiss "+p.ID, "status", "--json")
	s.command(s.relay, "dismiss", p.ID)
	s.await(count, "0")
}

func TestAuditRaisesNoFalseAlarm(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	small, dead := k.NewTopic(t, 1, map[string]string{"max.message.bytes": "1000"}), k.NewTopic(t, 1, nil)
	s := newAuditSite(t, e2e.SiteOptions{
		Config: "poison: {policy: dead_letter, topic: " + dead + "}",
		Rules: "  - {table: <database>.more_%, topic: " + small + ", when: {aggregate_type: [order]}, otherwise: ignore, " +
			"poison: {policy: skip}}\n",
	}, false)
	s.exec("CREATE TABLE more_1 LIKE orders_outbox; GRANT SELECT ON " + s.Database() + ".* TO <user>")
	s.add("order", "before the audit")
	s.addUnlogged("also before")
	s.run()

	late, err := s.DB.BeginTx(t.Context(), nil)
	sandbox.Require(t, err)
	defer late.Rollback()
	_, err = late.Exec(e2e.InsertStatement(goodRow("late")))
	sandbox.Require(t, err)
	row := func(key string) string { return e2e.InsertStatement(goodRow(key)) + ";" }
	more := func(kind string) string {
		return strings.Replace(e2e.InsertStatement(e2e.Row{Kind: kind, Key: "k"}), "orders_outbox", "more_1", 1) + ";"
	}
	s.exec("BEGIN;" + row("rolled back") + "ROLLBACK;" + row("payload") + row("key") + row("deleted") +
		e2e.InsertStatement(poisonRow("dead letter")) + ";" + more("ignored") + more("ignored, then updated") +
		strings.Replace(more("order"), `'{"by": "hand"}'`, "JSON_QUOTE(TO_BASE64(RANDOM_BYTES(1024)))", 1) +
		"UPDATE more_1 SET aggregate_type = 'order' WHERE id = 2;" +
		"UPDATE orders_outbox SET payload = '1' WHERE id = 5;" +
		"UPDATE orders_outbox SET aggregate_id = 'other' WHERE id = 6;" +
		"DELETE FROM orders_outbox WHERE id = 7")
	s.expect("SELECT GROUP_CONCAT(aggregate_id ORDER BY id) FROM orders_outbox WHERE id > 2", "payload,other,dead letter")
	s.expectVerified(7)

	s.add("order", "under the old rules")
	waitRelayed(t, s.Site, s.relay)
	reload(t, s.relay, withRevision(configOf(t, s.relay), 1), true)
	sandbox.Require(t, late.Commit())
	s.expectVerified(9)
}

// A pass up to the present would never end here, because the last row has no topic.
func TestAuditResumesAnInterruptedPass(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.options.RuleConfig = ", timestamp: created_at"
	s.run(auditWaits)
	stop(t, s.relay)
	// This dates its record as that of a transaction which is open for a minute.
	s.exec("SET TIMESTAMP = UNIX_TIMESTAMP() + 60; " + e2e.InsertStatement(goodRow("first")))
	added := time.Now()
	s.run(auditWaits)
	s.awaitAudit("has chosen its rows", func(a *status.Audit) bool { return len(a.Tables) > 0 })
	waitRelayed(t, s.Site, s.relay)
	stop(t, s.relay)
	stalled := time.Now()
	s.add("typo", "without a topic")
	s.run()
	st := s.awaitAudit("has passed the first row", func(a *status.Audit) bool { return a.Through.After(added) })
	if a := st.Audit; !a.Verified || a.Checked != 1 || !a.Through.Before(stalled) {
		t.Errorf("the audit says %+v", a)
	}
	sandbox.Eventually(t, "goals are noted and stored while the next pass waits", func() bool {
		c, err := s.relay.Checkpoint()
		return err == nil && strings.Count(string(c.Audit), `"executed"`) > 2
	})
}

// Only the table shows these rows, and they appear behind the audit's cursor.
func TestAuditFindsALostRowThatCommitsLate(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.run()
	late, err := s.DB.Conn(t.Context())
	sandbox.Require(t, err)
	defer late.Close()
	run := func(statements ...string) {
		for _, statement := range statements {
			_, err := late.ExecContext(t.Context(), statement)
			sandbox.Require(t, err)
		}
	}
	run("SET sql_log_bin = 0", "BEGIN", e2e.InsertStatement(goodRow("lost")))
	s.add("order", "later")
	s.expectVerified(1)
	stop(t, s.relay)
	run("COMMIT", "SET sql_log_bin = 1")
	s.expectRepair("1")
}

const randomIDs = "ALTER TABLE orders_outbox MODIFY id VARCHAR(36) NOT NULL DEFAULT (UUID())"

//tier:slow
func TestAuditWalksATimeColumn(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.exec(randomIDs)
	s.run(auditRepairs)
	checked, err := s.relay.Command(t.Context(), "check")
	sandbox.Require(t, err)
	const coverage = "only the rows in the binlog, because it has neither an AUTO_INCREMENT key"
	unwrapped := strings.Join(strings.Fields(checked.Stdout), " ")
	if checked.Code != 0 || !strings.Contains(unwrapped, coverage) {
		t.Errorf("check: %+v; want code 0 and %q", checked, coverage)
	}
	s.expectFound(0, 0)
	s.exec("ALTER TABLE orders_outbox ADD KEY (created_at)")
	s.audited()
	s.add("order", "first")
	s.expectVerified(1)
	s.addUnlogged("lost")
	s.expectRepair(s.idOf("lost"))

	late, err := s.DB.Conn(t.Context())
	sandbox.Require(t, err)
	defer late.Close()
	run := func(statements ...string) {
		for _, statement := range statements {
			_, err := late.ExecContext(t.Context(), statement)
			sandbox.Require(t, err)
		}
	}
	s.audited()
	run("SET sql_log_bin = 0", "BEGIN", e2e.InsertStatement(goodRow("late")))
	s.add("order", "later")
	added := time.Now()
	s.awaitAudit("has passed the later row, or waits", func(a *status.Audit) bool {
		return a.Through.After(added) || time.Since(added) > 5**auditDelay
	})
	run("COMMIT", "SET sql_log_bin = 1")
	if a := s.audited().Audit; a.Repaired != 2 {
		t.Errorf("the row that was committed late is not repaired: %+v", a)
	}
}

// A row whose created_at is before that of an earlier one would never be read.
//
//tier:slow
func TestAuditKeepsThePolledRowsOfATableWithoutASerialKey(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, true)
	s.exec(randomIDs + ", ADD KEY (created_at)")
	s.options.RuleConfig = ", after_publish: {action: mark, retention: 1s}"
	s.run()
	s.add("order", "kept")
	s.awaitAllPublished()
	if st := s.audited(); st.Audit.Verified {
		t.Fatalf("the audit says %+v", st.Audit)
	}
	commandSays(t, s.relay, 0, "not covered, because it has no AUTO_INCREMENT key", "check")
	s.awaitWarning(s.relay, "does not delete the published rows of such a table")

	s.exec("ALTER TABLE orders_outbox ADD seq BIGINT UNSIGNED AUTO_INCREMENT UNIQUE")
	s.expectFound(0, 1)
	const count = "SELECT COUNT(*) FROM orders_outbox"
	if sandbox.Within(3*time.Second, func() bool { return s.value(count) == "0" }) {
		t.Fatal("the row is deleted")
	}
	s.command(s.relay, "dismiss", onlyLoss(t, s.relay, loss.Unaudited).ID)
	s.add("order", "read back")
	s.await(count, "0")
}

//tier:slow
func TestAuditStopsARepairThatDoesNotLast(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{NoTopics: true}, false)
	limit := map[string]string{"max.message.bytes": "1000"}
	sandbox.Require(t, s.kafka.CreateTopic(t.Context(), s.Topics()[0], 1, 0, limit))
	s.run(auditRepairs)
	large := "JSON_QUOTE(TO_BASE64(RANDOM_BYTES(1024)))"
	s.exec("SET sql_log_bin = 0; " + strings.Replace(e2e.InsertStatement(goodRow("large")), `'{"by": "hand"}'`, large, 1))
	s.awaitWarning(s.relay, "the audit has stopped repairing rows")
	s.addUnlogged("lost")
	if a := s.audited().Audit; a.Missing != 2 || a.Repaired != 0 {
		t.Errorf("the audit says %+v", a)
	}
}

func TestAuditRepairDoesNotHoldUpAStop(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.run(auditRepairs)
	s.exec("SET sql_log_bin = 0; " + e2e.InsertStatement(e2e.Row{Kind: "typo", Key: "without a topic"}))
	s.awaitAudit("repairs", func(a *status.Audit) bool { return a.Missing > 0 })
	began := time.Now()
	if stop(t, s.relay); time.Since(began) > 20*time.Second {
		t.Errorf("the stop has waited %v for the repair's timeout", time.Since(began))
	}
}
