//tier:long

package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
)

const (
	marksAndExpires = idHeader + ", after_publish: {action: mark, retention: 1h}"
	// firstVersion is a tenant's table before the migrations that add the columns for marking.
	firstVersion = "CREATE TABLE plain_3 (" + serialKey + ", k VARCHAR(20), v VARCHAR(20)%s);"
	withStatus   = ", status VARCHAR(20) DEFAULT 'PENDING'"
)

func tenantSite(t *testing.T, polls bool) (s *auditSite, topic string) {
	t.Helper()
	s, topic = newPlainSite(t, e2e.SiteOptions{}, polls, serialKey, marksAndExpires)
	s.run()
	s.audited()
	return s, topic
}

// publishes inserts a row, and waits until all rows of its table are marked.
func (s *auditSite) publishes(table int, value string) {
	s.t.Helper()
	s.exec(fmt.Sprintf(plainRow, table, value))
	s.awaitMarks(table)
}

func (s *auditSite) awaitMarks(table int) {
	s.t.Helper()
	s.await(fmt.Sprintf("SELECT COUNT(*) FROM plain_%d WHERE status <> 'PUBLISHED'", table), "0")
}

// awaitFailing waits until a ready relay lists a table once, with an effect.
func (s *auditSite) awaitFailing(table, effect string) (found problem.Problem) {
	s.t.Helper()
	waitStatus(s.t, s.relay, table+" is listed: "+effect, func(st status.Status) bool {
		n := 0
		for _, p := range st.Problems {
			if p.Code == problem.TableFailing && strings.HasSuffix(p.Rows.Table, "."+table) {
				found, n = p, n+1
			}
		}
		return n == 1 && st.Ready && strings.Contains(fmt.Sprint(found.Effects), effect)
	})
	return found
}

// expectQuiet demands that no table is listed any more, and that no row was missing, unknown or abandoned.
func (s *auditSite) expectQuiet() {
	s.t.Helper()
	waitStatus(s.t, s.relay, "no table fails", func(st status.Status) bool {
		return !strings.Contains(fmt.Sprint(st.Problems), string(problem.TableFailing))
	})
	s.expectVerified(0)
	if strings.Contains(s.relay.Log(), "leaving rows unmarked") {
		s.t.Error("marking has abandoned rows")
	}
}

func TestALockedTableStopsNoOtherTable(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"poll READ", "poll WRITE", "binlog READ", "binlog WRITE"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			source, lock, _ := strings.Cut(mode, " ")
			s, topic := tenantSite(t, source == "poll")
			s.command(s.relay, "pause")
			s.exec(fmt.Sprintf(plainRow, 2, "locked"))
			_, unlock := s.holdLock("LOCK TABLES plain_2 " + lock)
			s.command(s.relay, "resume")
			s.publishes(1, "first")
			if p := s.awaitFailing("plain_2", ""); source == "poll" && lock == "READ" && !p.Blocks {
				t.Errorf("got %+v", p)
			}
			s.publishes(1, "second")
			if a := s.audited().Audit; a.Checked < 2 || lock == "WRITE" && a.Verified {
				t.Errorf("the audit says %+v", a)
			}
			s.relay.Kill()
			s.run()
			s.publishes(1, "third")
			s.audited()
			unlock()
			s.awaitMarks(2)
			s.expectQuiet()
			if n := len(distinctValues(t, s.kafka, topic)); n != 4 {
				t.Errorf("Kafka has %d rows, want 4", n)
			}
		})
	}
}

func TestATenantBetweenMigrationsDoesNotHaltPolling(t *testing.T) {
	t.Parallel()
	s, _ := tenantSite(t, true)
	s.exec(fmt.Sprintf(firstVersion, ""))
	s.awaitFailing("plain_3", "no rows are waiting")
	s.publishes(1, "other")
	s.exec(fmt.Sprintf(plainRow, 3, "early"))
	waitStatus(t, s.relay, "the waiting row shows as lag", func(st status.Status) bool {
		return st.Ready && !st.CaughtUp && st.LagSeconds > 1
	})
	s.audited()
	s.exec("ALTER TABLE plain_3 ADD published_at DATETIME(6), ADD" + withStatus[1:])
	s.awaitMarks(3)
	s.expectQuiet()
}

func TestATableThatRefusesMarksStopsNoOtherPolledTable(t *testing.T) {
	t.Parallel()
	s, topic := tenantSite(t, true)
	s.exec("CREATE TRIGGER frozen BEFORE UPDATE ON plain_2 FOR EACH ROW SET NEW.status = OLD.status")
	s.exec(fmt.Sprintf(plainRow, 2, "frozen"))
	s.awaitFailing("plain_2", "further rows")
	s.publishes(1, "other")
	s.exec("DROP TRIGGER frozen")
	s.publishes(2, "thawed")
	s.expectQuiet()
	if n := len(committedMessages(t, topic)); n != 3 {
		t.Errorf("Kafka has %d records, want 3", n)
	}
}

func TestAnOldTableStopsNeitherMarkingNorTheAudit(t *testing.T) {
	t.Parallel()
	s, _ := tenantSite(t, false)
	s.exec(fmt.Sprintf(firstVersion, withStatus))
	s.audited()
	s.exec(fmt.Sprintf(plainRow, 3, "old"))
	s.publishes(1, "other")
	s.awaitFailing("plain_3", "stay pending")
	if a := s.audited().Audit; a.Checked < 2 {
		t.Errorf("the audit says %+v", a)
	}
	stop(t, s.relay)
	s.options.OnlyOrders = true // other rules begin another span
	s.run()
	s.publishes(1, "after other rules")
	s.relay.Kill()
	s.run()
	s.exec(fmt.Sprintf(plainRow, 3, "newer"))
	s.publishes(1, "after a crash")
	s.exec("ALTER TABLE plain_3 ADD published_at DATETIME(6)")
	s.awaitMarks(3)
	s.publishes(3, "migrated")
}

func TestARowThatBypassedTheBinlogIsFoundOnceItsTableCanBeRead(t *testing.T) {
	t.Parallel()
	s, _ := tenantSite(t, false)
	_, unlock := s.holdLock("LOCK TABLES plain_2 WRITE", "SET sql_log_bin = 0",
		"INSERT INTO plain_2 (k, v) VALUES ('k', 'lost')", "SET sql_log_bin = 1")
	s.awaitFailing("plain_2", "not audited")
	s.audited()
	s.relay.Kill()
	s.run()
	s.audited()
	unlock()
	s.expectFound(1, 0)
}
