//tier:long

package e2e_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// A save waits for some seconds before the server names the lock.
func TestABackupsLockHasAStepFromTheStart(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{}), MySQLStore: true}, false)
	s.run("--set=checkpoint.interval=100ms")
	s.holdLock("FLUSH TABLES WITH READ LOCK")

	waitStatus(t, s.relay, "the lock is named", func(st status.Status) bool {
		for _, p := range st.Problems {
			if len(p.Steps) == 0 {
				t.Fatalf("%s has no step: %s", p.Code, p.What)
			}
		}
		return slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Steps.Has(problem.Find) })
	})
}

func TestADeletedRowWithAMisspelledTopicIsReplayed(t *testing.T) {
	t.Parallel()
	s := fixSite{auditSite: newAuditSite(t, e2e.SiteOptions{}, false)}
	s.run()
	s.exec("BEGIN; " + e2e.InsertStatement(e2e.Row{Kind: "oder", Key: "a"}) + "; DELETE FROM orders_outbox; COMMIT")
	var stall problem.Problem
	sandbox.Eventually(t, "the rows can be skipped", func() bool {
		stall = s.listed(problem.TopicStalled)
		return stall.Steps.Has(problem.GiveUp)
	})

	out, err := s.relay.Command(t.Context(), "fix", stall.ID, "--yes")
	sandbox.Require(t, err)
	printed := regexp.MustCompile(`outbox-relay (replay|fix) .*`).FindAllString(out.Stdout, -1)
	if len(printed) != 2 {
		t.Fatalf("fix does not print a replay and its own end:\n%s", out.Stdout)
	}
	right := strings.Replace(stall.Topic, "oder", "order", 1)
	for _, command := range printed {
		s.follow(strings.Replace(command, "<topic>", right, 1) + " --yes")
	}

	if st := s.audited(); len(st.Problems) > 0 {
		t.Errorf("still listed: %+v", st.Problems)
	}
	if records := committedMessages(t, right); len(records) != 1 || string(records[0].Key) != "a" {
		t.Errorf("topic %s has %+v", right, records)
	}
}

func TestARowWithAMisspelledTopicIsCorrected(t *testing.T) {
	t.Parallel()
	s := fixSite{auditSite: newAuditSite(t, e2e.SiteOptions{}, false)}
	s.run()
	s.add("oder", "a")
	var stall problem.Problem
	sandbox.Eventually(t, "the rows can be skipped", func() bool {
		stall = s.listed(problem.TopicStalled)
		return stall.Steps.Has(problem.GiveUp)
	})
	if !strings.Contains(stall.Steps.Shown().Line(), "correct them in their table") {
		t.Errorf("the steps are %s", stall.Steps.Line())
	}

	s.exec("UPDATE orders_outbox SET aggregate_type = 'order'")
	s.command(s.relay, "skip", "--topic", stall.Topic)
	s.audited()
	waitStatus(t, s.relay, "the row is listed once", func(st status.Status) bool {
		return len(slices.DeleteFunc(st.Problems, func(p problem.Problem) bool { return p.Rows.Count == 0 })) == 1
	})
	s.fix(0, "Published 1 row", s.listed(problem.RowsSkipped).ID, "--yes")
	if log := s.relay.Log(); !strings.Contains(log, `"/dismiss?by=fix&`) || strings.Contains(log, "/skip?by=") {
		t.Error("the log does not tell the operator's skip from the repair")
	}

	waitStatus(t, s.relay, "it responds", func(st status.Status) bool {
		if slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Rows.Count > 0 }) {
			t.Errorf("the row is still listed: %+v", st.Problems)
		}
		return true
	})

	// Once the row is deleted, only Kafka has the correction.
	s.exec("DELETE FROM orders_outbox")
	s.add("order", "before")
	s.audited()
	s.auditSite.recreateTopic()
	s.add("order", "after")
	var lost string
	waitStatus(t, s.relay, "the topic's loss", func(st status.Status) bool {
		if len(st.Problems) > 0 && st.Problems[0].Reason == "kafka_truncated" {
			lost = st.Problems[0].ID
		}
		return lost != ""
	})
	s.fix(7, "insert the corrected row again", lost, "--nothing-deleted", "--yes")
}

// awaitPassAfterRestore waits until the audit has begun a pass on the restored server.
func (s *auditSite) awaitPassAfterRestore() {
	s.t.Helper()
	sandbox.Eventually(s.t, "a goal of the audit is stored", func() bool {
		var audit struct {
			Replaced time.Time
			Goals    []struct{ At time.Time }
		}
		sandbox.Require(s.t, json.Unmarshal(checkpointOf(s.t, s.relay).Audit, &audit))

		last := len(audit.Goals) - 1
		return last >= 0 && !audit.Replaced.IsZero() && audit.Goals[last].At.After(audit.Replaced)
	})
}

//tier:slow
func TestARestoreOfSeveralTablesEndsWithItsSteps(t *testing.T) {
	t.Parallel()
	s, _ := newPurgeSite(t, "")
	backup := s.value("SELECT @@gtid_executed")
	s.write(rowsOf("bc"))
	s.audited()
	stop(t, s.relay)
	s.exec("DELETE FROM plain_1 WHERE id > 1; ALTER TABLE plain_1 AUTO_INCREMENT = 1;" +
		s.MySQL().ResetSQL() + "; SET GLOBAL gtid_purged = '" + backup + "'")

	// No pass of the audit ends before the restart.
	slow := s.options
	slow.Args = slices.Concat(slow.Args, []string{"--set=audit.delay=10m"})
	s.relay = start(t, s.Site, slow)
	var halt *status.Halt
	waitStatus(t, s.relay, "it halts", func(st status.Status) bool {
		halt = st.Halt
		return halt != nil
	})
	s.command(s.relay, "skip", halt.Position)
	s.awaitPassAfterRestore()
	s.fix(0, "is resolved", s.listed(problem.PossibleLoss).ID, "--yes", "--nothing-deleted")
	stop(t, s.relay)
	s.run()
	if st := s.audited(); st.Audit.Unknown > 0 {
		t.Errorf("the closed period is unknown again: %q", st.Warnings)
	}

	raise := s.listed(problem.ServerRestored).Steps[0]
	if raise.Command == "" {
		t.Fatalf("the step has no SQL: %s", raise.Text)
	}
	s.exec(raise.Command)
	for _, table := range []int{1, 2} {
		s.exec(fmt.Sprintf(plainRow, table, "new"))
		s.expect(fmt.Sprintf("SELECT id FROM plain_%d WHERE v = 'new'", table), "5")
	}
}
