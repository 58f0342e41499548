//tier:long

package e2e_test

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// After a restart, the relay leaves out the rows of the topics that were flowing. An INSERT does not show that its
// correction was waiting for another topic.
func TestACrashDuringAStallLosesNoRowWhoseTopicWasCorrected(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	topic := s.Name + ".stalls"
	sandbox.Require(t, s.CreateTopic(testContext(t), topic))
	s.add("no topic!", "b", "c")
	r := s.start("action: mark")
	onlyProblem(t, r, problem.PoisonRow)
	s.exec("UPDATE orders_outbox SET aggregate_type = 'stalls'")

	s.command(r, "pause")
	expectCommand(t, r, exitOpen, "2 corrected rows", "fix", "--yes")
	fixSite{&auditSite{markSite: s, kafka: sandbox.SharedKafka(t)}, topic}.deleteTopic()
	s.command(r, "resume")
	onlyProblem(t, r, problem.TopicStalled, "2 rows")
	s.add("order", "flows")
	sandbox.Eventually(t, "the other topic flows", func() bool { return len(committedMessages(t, s.Name+".order")) > 0 })
	s.command(r, "pause") // each waits for a save
	s.command(r, "resume")
	r.Kill()

	sandbox.Require(t, s.CreateTopic(testContext(t), topic))
	r = s.start("action: mark")
	waitStatus(t, r, "it has met the rows again", func(st status.Status) bool { return st.Halt != nil || st.CaughtUp })
	if st, err := r.Status(t.Context()); err != nil || st.Halt == nil {
		t.Fatalf("the relay has passed rows that Kafka lacks: %v", err)
	}
	s.command(r, "fix", "--yes")

	var keys []string
	for _, m := range committedMessages(t, topic) {
		keys = append(keys, string(m.Key))
	}
	if got := strings.Join(keys, ""); got != "bc" {
		t.Errorf("Kafka has %q", got)
	}
	s.await(statusCounts, "3 PUBLISHED")
}

func TestGivingUpAllDropsOnlyTheCountedRows(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	s.write(rowsOf(strings.Repeat("X", 40) + "bCYdE"))
	s.exec("INSERT INTO plain_2 (k, v) VALUES (NULL, 'f'), ('k', NULL)") // another table, and another reason
	id := s.listed(problem.PoisonRow).ID
	s.exec("DELETE FROM plain_1 WHERE v = 'x';" + correct + " AND v <> 'y'; UPDATE plain_2 SET k = 'k'")

	s.fix(64, "--all needs --give-up", id, "--all")
	s.fix(exitOpen, id+" --give-up --all", "--yes")
	s.expectValues("a")

	s.command(s.relay, "pause")
	s.fix(exitOpen, "discard 42 rows", id, "--give-up", "--all", "-y")
	s.write(rowsOf("G")) // after the count
	s.command(s.relay, "resume")
	s.listed(problem.PoisonRow)
	s.exec(correct + " AND v = 'g'")
	s.fix(0, "is resolved", "--yes")
	s.expectValues("abcdefg")

	s.await("SELECT status FROM plain_1 WHERE v = 'y'", "FAILED")
	if c := checkpointOf(t, s.relay); len(c.Skipped) > 0 {
		t.Errorf("rows are listed as skipped: %+v", c.Skipped)
	}
	expectCommand(t, s.relay, 0, `"skipped":41`, "verify", "--table", s.Database()+".plain_1", "--ids", "4..48", "--json")

	s.exec("UPDATE plain_1 SET k = 'k', status = 'PENDING' WHERE v = 'y'")
	expectCommand(t, s.relay, 1, `"missing":1`, "verify", "--table", s.Database()+".plain_1", "--ids", "4..48", "--json")
}

func TestFixDoesNotRepeatTheCorrectedRowsThatReplayHasSent(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	s.exec(rowsOf("BCdE"))
	s.listed(problem.PoisonRow)
	s.exec(correct)
	s.command(s.relay, "replay", "--ids", "3,4", "--from", "table", "--yes")
	s.fix(0, `"published":1`, "--yes", "--json")
	s.expectEnd("abcde")
}

func TestCorrectedRowsAreFoundByAnyPrimaryKey(t *testing.T) {
	t.Parallel()
	const key = "tenant INT DEFAULT 1, uid BINARY(16), PRIMARY KEY (tenant, uid)"
	plain, topic := newPlainSite(t, e2e.SiteOptions{}, false, key, marks)
	s := fixSite{plain, topic}
	s.run()
	s.exec("INSERT INTO plain_1 (tenant, uid, v) VALUES (2, 'x', 'a'), (1, 'y', 'b'), (1, 'x', 'c')")
	s.listed(problem.PoisonRow)
	s.exec(correct)
	s.fix(0, `"published":3`, "--yes", "--json")
	s.expectEnd("abc")
}

func TestFixNamesTheLimitThatEndsAllLargeRows(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	setLimit(t, s.kafka, s.topic, 3000)
	s.exec("ALTER TABLE plain_1 MODIFY v MEDIUMTEXT")
	s.exec(largeRow("b") + "INSERT INTO plain_1 (k, v) VALUES ('k', REPEAT('c', 2500000))")
	waitStatus(t, s.relay, "it halts", func(st status.Status) bool { return st.Halt != nil && st.Halt.ID == "3" })

	text := s.fix(exitOpen, "max.message.bytes=3145728", s.listed(problem.PoisonRow).ID, "--yes")
	if !strings.Contains(text, "--give-up --all") {
		t.Errorf("it names no way to do without them: %s", text)
	}
	s.expectValues("a")
}

// The second command restarts the audit, and only then does the relay read the UPDATEs.
func TestAnIncidentThatTakesTwoCommandsRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, checklist.RuleConfig(time.Second))
	stop(t, s.relay)
	s.run(auditWaits)
	s.exec(rowsOf(strings.Repeat("B", 250) + "X"))
	s.listed(problem.PoisonRow)
	s.exec("UPDATE plain_1 SET k = 'wrong' WHERE v = 'b'; UPDATE plain_1 SET k = 'k' WHERE v = 'b'")
	s.fix(exitOpen, `"published":250`, "--yes", "--json")

	s.exec("DELETE FROM plain_1 WHERE v = 'x'")
	s.fix(0, "is resolved", s.listed(problem.PoisonRow).ID, "--give-up", "--all", "--yes")
	stop(t, s.relay)
	s.run()
	s.audited()
	expectCodes(t, s.relay)
	s.await("SELECT COUNT(*) FROM plain_1", "0")
}
