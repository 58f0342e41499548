//tier:long

package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func inBothModes(t *testing.T, test func(t *testing.T, polls bool)) {
	t.Parallel()
	for name, polls := range map[string]bool{"binlog": false, "poll": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, polls)
		})
	}
}

func TestAuditIsQuietAboutRowsFromBeforeAChange(t *testing.T) {
	t.Parallel()
	const recreate = "ALTER TABLE plain_1 DROP k; ALTER TABLE plain_1 ADD k VARCHAR(99) NOT NULL"
	for name, c := range map[string]struct {
		polls               bool
		migration, old, new string
	}{
		"topic":               {old: "<topic>", new: "<other>"},
		"topic, polled":       {polls: true, old: "<topic>", new: "<other>"},
		"condition":           {old: "<topic>", new: "<topic>, when_not: {v: [published]}, otherwise: ignore"},
		"recreated key":       {migration: recreate},
		"recreated key, poll": {polls: true, migration: recreate},
		"new column in a header": {
			migration: "ALTER TABLE plain_1 ADD tenant INT; ALTER TABLE plain_2 ADD tenant INT",
			old:       "headers: [", new: `headers: [{name: tenant, value: "{tenant}"}, `,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, topic := newPlainSite(t, e2e.SiteOptions{}, c.polls, serialKey, idHeader)
			s.run()
			s.audited() // it now knows the columns
			stop(t, s.relay)
			s.run(auditWaits)
			s.exec("INSERT INTO plain_1 (k, v) VALUES ('k', 'published')")
			sandbox.Eventually(t, "the row is published", func() bool { return len(committedMessages(t, topic)) > 0 })
			stop(t, s.relay)
			if c.migration != "" {
				s.exec(c.migration)
			}
			names := strings.NewReplacer("<topic>", topic, "<other>", s.Topics()[0])
			s.options.Config = strings.Replace(configOf(t, s.relay), names.Replace(c.old), names.Replace(c.new), 1)
			s.run()
			s.expectVerified(1)
		})
	}
}

func TestVerifyKnowsARowThatAnOperatorSkipped(t *testing.T) {
	t.Parallel()
	small := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"max.message.bytes": "1000"})
	s := site(t, e2e.SiteOptions{Rules: "  - {table: <database>.large, topic: " + small + "}\n"})
	addTable(t, s, "large")
	sandbox.Require(t, s.AddStatusColumns(t.Context())) // it grants SELECT
	r := start(t, s, e2e.RelayOptions{})
	large := strings.NewReplacer("orders_outbox", "large", `'{"by": "hand"}'`, "JSON_QUOTE(TO_BASE64(RANDOM_BYTES(1024)))")
	sandbox.Require(t, s.ExecMany(t.Context(), large.Replace(e2e.InsertStatement(goodRow("k")))))
	var halt *status.Halt
	waitStatus(t, r, "it halts", func(st status.Status) bool {
		halt = st.Halt
		return halt != nil
	})
	commandSays(t, r, 0, "skipped", "skip", halt.Position)
	waitRelayed(t, s, r)
	for _, from := range []string{"table", "binlog"} {
		commandSays(t, r, 0, "an operator discarded the row", "verify", "--all", "--since=5m", "--from", from)
	}
	commandSays(t, r, 1, "large id 1", "verify", "--from=table", "--strict")
	commandSays(t, r, 0, "--ids, --strict and --repair", "verify", "--all", "--from=table")
}

func TestThePrintedVerifyChecksARemovedTable(t *testing.T) {
	t.Parallel()
	topic := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	s := site(t, e2e.SiteOptions{Rules: "  - {table: <database>.removed, topic: " + topic + "}\n"})
	addTable(t, s, "removed")
	sandbox.Require(t, s.AddStatusColumns(t.Context())) // it grants SELECT
	old := start(t, s, e2e.RelayOptions{})
	insertInto(t, s, "removed")
	waitRelayed(t, s, old)
	next := startEdited(t, s, old, "  - {table: "+s.Database()+".removed", "#")
	waitStandby(t, next)
	stop(t, old)
	insertInto(t, s, "removed")
	waitRelayed(t, s, next)
	command := onlyLoss(t, next, loss.UnwatchedTable).Verify
	if out, code := runAdvised(t, command); code != 1 || !strings.Contains(out, ".removed id 2 ") {
		t.Errorf("%s exits %d:\n%s", command, code, out)
	}
	if out, code := runAdvised(t, command+" --repair --yes"); code != 0 || len(committedMessages(t, topic)) != 2 {
		t.Errorf("the repair exits %d:\n%s", code, out)
	}
}

func TestAuditChecksTheLastRowsOfARetiredTable(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s, topic := newPlainSite(t, e2e.SiteOptions{}, polls, serialKey, idHeader)
		s.run(auditWaits)
		s.exec(fmt.Sprintf(plainRow, 1, "published") + fmt.Sprintf(lostRow, 1, "lost"))
		sandbox.Eventually(t, "the row is published", func() bool { return len(committedMessages(t, topic)) > 0 })
		stop(t, s.relay)
		s.exec(fmt.Sprintf(plainRow, 1, "afterwards"))
		s.options.Config = strings.Replace(configOf(t, s.relay), "  - {table: "+s.Database()+".plain_", "#", 1)
		s.run()
		s.expectFound(1, 0)
		// The row "afterwards" was still waiting when its rule was removed. That is a loss of its own.
		losses := checkpointOf(t, s.relay).Losses
		waiting, reported := losses.Select(string(loss.UnwatchedTable))
		if !reported {
			t.Fatalf("the checkpoint has %v", losses)
		}
		commandSays(t, s.relay, 0, "dismissed", "dismiss", waiting.ID)
		p := onlyLoss(t, s.relay, loss.Audit)
		out, code := runAdvised(t, p.Repair+" --yes")
		if code != 0 || !strings.Contains(out, "plain_1 id 2 ") || len(committedMessages(t, topic)) != 2 {
			t.Errorf("%s exits %d:\n%s", p.Repair, code, out)
		}
	})
}

func TestAuditContinuesInAPolledTableThatWasRenamedAndBack(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey, idHeader)
	s.exec(fmt.Sprintf(lostRow, 1, "long ago"))
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "published"))
	s.await("SELECT status FROM plain_1 WHERE id = 2", "PUBLISHED")
	s.exec("RENAME TABLE plain_1 TO away")
	s.audited()
	s.exec("RENAME TABLE away TO plain_1")
	s.expectVerified(1)
	s.exec(fmt.Sprintf(lostRow, 1, "lost"))
	s.expectFound(1, 0)
}

func TestARecreatedTopicColumnIsNoLoss(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newAuditSite(t, e2e.SiteOptions{}, polls)
		s.options.RuleConfig = ", after_publish: {action: mark}"
		s.run()
		s.audited()
		for n, nullable := range []string{"NOT NULL", "NULL"} {
			stop(t, s.relay)
			s.run(auditWaits)
			s.add("order", "published")
			s.await("SELECT COUNT(*) FROM orders_outbox WHERE status <> 'PUBLISHED'", "0")
			stop(t, s.relay)
			s.exec("ALTER TABLE orders_outbox DROP aggregate_type; " +
				"ALTER TABLE orders_outbox ADD aggregate_type VARCHAR(99) " + nullable)
			s.run()
			s.expectVerified(int64(n + 1))
			s.command(s.relay, "verify", "--from=table")
		}
	})
}
