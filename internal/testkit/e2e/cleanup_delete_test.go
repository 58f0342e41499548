package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const (
	keptKeys   = "SELECT GROUP_CONCAT(aggregate_id ORDER BY id) FROM orders_outbox"
	deleteNow  = "action: delete"
	deleteSoon = "action: delete, retention: 3s"
	deleteLate = "action: delete, retention: 24h"
	// yesterday dates the rows of the next statements, in the table and in the binlog of MySQL 5.7 and MariaDB.
	yesterday = "SET TIMESTAMP = UNIX_TIMESTAMP() - 25 * 3600; "
)

func newDeletingSite(t *testing.T, o e2e.SiteOptions, afterPublish string) *auditSite {
	t.Helper()
	s := newAuditSite(t, o, false)
	s.options.RuleConfig = ", after_publish: {" + afterPublish + "}"
	return s
}

// keeps demands that the table has exactly these keys for a while.
func (s markSite) keeps(keys string, length time.Duration) {
	s.t.Helper()
	if sandbox.Within(length, func() bool { return s.value(keptKeys) != keys }) {
		s.t.Fatalf("the table has %q, want %q", s.value(keptKeys), keys)
	}
}

func (s *auditSite) recreateTopic() {
	topic := s.Topics()[0]
	withKafkaAdmin(s.t, s.kafka, func(admin sarama.ClusterAdmin) error { return admin.DeleteTopic(topic) })
	sandbox.Eventually(s.t, "the topic is back", func() bool { return s.CreateTopic(s.t.Context(), topic) == nil })
}

func TestSnapshotRowsAreDeletedOnlyAfterTheyAreReadBack(t *testing.T) {
	t.Parallel()
	s := newDeletingSite(t, e2e.SiteOptions{}, deleteNow)
	s.addUnlogged("a")
	s.addUnlogged("b")
	s.First = "snapshot"
	s.run(auditWaits)
	s.awaitSnapshotEnd()
	s.keeps("a,b", 2*time.Second)
	stop(t, s.relay)

	s.recreateTopic()
	s.run()
	s.add("order", "c")
	onlyProblem(t, s.relay, problem.PossibleLoss)
	s.keeps("a,b,c", time.Second)
	_, err := s.relay.Command(t.Context(), "fix", "--yes")
	sandbox.Require(t, err)
	for _, key := range []string{"a", "b"} {
		if n, _ := deliveriesOf(t, s.Site, key); n != 1 {
			t.Errorf("Kafka has row %s %d times", key, n)
		}
	}
}

func TestTheRelayDeletesWhatTheBinlogDoesNotShow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ afterPublish, alter, audit string }{
		"with the audit":    {deleteNow, "", "true"},
		"without the audit": {deleteSoon, "", "false"},
		"with random keys":  {deleteSoon, randomIDs, "true"},
		"without a time":    {deleteSoon, randomIDs + ", DROP created_at", "true"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newDeletingSite(t, e2e.SiteOptions{}, c.afterPublish)
			if c.alter != "" {
				s.exec(c.alter)
			}
			s.fill(2, "'order'")
			s.First = "snapshot"
			s.options.Args = []string{"--set=audit.enabled=" + c.audit}
			s.relay = start(t, s.Site, s.options)
			s.await(keptKeys, "")
			noProblem(t, s.relay)
			if byKey, _ := deliveries(t, s.Site); len(byKey) != 100 {
				t.Errorf("Kafka has %d of 100 rows", len(byKey))
			}
		})
	}
}

func TestFixDeletesTheRowsThatItHasPublished(t *testing.T) {
	t.Parallel()
	s := newDeletingSite(t, e2e.SiteOptions{}, deleteNow)
	s.run()
	s.exec("SET sql_log_bin = 0; " + yesterday + e2e.InsertStatement(goodRow("unlogged")))
	onlyProblem(t, s.relay, problem.PossibleLoss)
	expectCommand(t, s.relay, 0, "is resolved", "fix", "--yes")
	s.await(keptKeys, "")
	if n, _ := deliveriesOf(t, s.Site, "unlogged"); n != 1 {
		t.Errorf("Kafka has the row %d times", n)
	}
	noProblem(t, s.relay)
}

// After a dead letter has been discarded, check leaves the table's newer rows to the relay, which must still tell an
// unpublished row from the discarded one.
func TestADiscardedDeadLetterHidesNoUnpublishedRow(t *testing.T) {
	t.Parallel()
	dead := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	s := newDeletingSite(t, e2e.SiteOptions{Config: "poison: {policy: dead_letter, topic: " + dead + "}"}, deleteNow)
	s.run()
	insert(t, s.Site, poisonRow("discarded"))
	onlyProblem(t, s.relay, problem.DeadLetters)
	expectCommand(t, s.relay, 0, "1 dead letter", "dead-letter", "discard", "0:0")
	noProblem(t, s.relay)

	s.exec("SET sql_log_bin = 0; " + e2e.InsertStatement(goodRow("unlogged")))
	onlyProblem(t, s.relay, problem.PossibleLoss)
	s.expect(keptKeys, "discarded,unlogged")

	expectCommand(t, s.relay, 0, "is resolved", "fix", "--yes")
	s.await(keptKeys, "discarded")
	if n, _ := deliveriesOf(t, s.Site, "unlogged"); n != 1 {
		t.Errorf("Kafka has the row %d times", n)
	}
	noProblem(t, s.relay)
}

// Without the audit and a delay, the relay reads nothing back. So it lists the rows, and fix does that.
func TestRowsThatStayBehindAreListedAndFixed(t *testing.T) {
	t.Parallel()
	for name, afterPublish := range map[string]string{"at once": deleteNow, "after a day": deleteLate} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newMarkSite(t, e2e.SiteOptions{})
			s.exec("CREATE TABLE archived LIKE orders_outbox; GRANT INSERT ON archived TO <user>")
			s.drain(0, "action: none")
			s.exec("SET sql_log_bin = 0; " + yesterday + e2e.InsertStatement(goodRow("hidden")))
			r := s.start(afterPublish + ", archive: " + s.Database() + ".archived")
			p := onlyProblem(t, r, problem.RowsPending)
			s.awaitGauge(r, "pending_rows", 1)
			expectCommand(t, r, 0, "Deleted 1 delivered row", "fix", p.ID, "--yes")
			s.expect(keptKeys, "")
			s.expect("SELECT CONCAT(aggregate_id, ' ', status) FROM archived", "hidden PUBLISHED")
			noProblem(t, r)
		})
	}
}

func TestARowIsNotDeletedForTheRecordOfAnother(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "first")
	s.drain(0, deleteNow)
	s.exec("SET sql_log_bin = 0; TRUNCATE orders_outbox; " + yesterday + e2e.InsertStatement(goodRow("first")))
	r := s.start(deleteSoon)
	if p := onlyProblem(t, r, problem.RowsPending); !strings.Contains(p.What, "id 1") {
		t.Errorf("the problem is %q", p.What)
	}
	s.expect(keptKeys, "first")
}

func TestARedrivenRowIsDeletedOnceItIsReadBackAndDue(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	s := newDeletingSite(t, e2e.SiteOptions{Config: "poison: {policy: dead_letter, topic: " + k.NewTopic(t, 1, nil) + "}"},
		deleteSoon)
	setLimit(t, k, s.Topics()[0], 1000)
	s.run("--set=kafka.compression=none")
	s.exec(strings.Replace(e2e.InsertStatement(goodRow("large")), `'{"by": "hand"}'`, "JSON_QUOTE(REPEAT('x', 2000))", 1))
	s.add("order", "small")
	s.await(rowStatuses, "large=FAILED")
	onlyProblem(t, s.relay, problem.DeadLetters)
	setLimit(t, k, s.Topics()[0], 100_000)
	expectCommand(t, s.relay, 0, "1 dead letter published", "dead-letter", "redrive")
	s.await(keptKeys, "")
	noProblem(t, s.relay)
}

func TestTheDelayedDeleteWaitsAndNeedsNoStatus(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		s := markSite{site(t, e2e.SiteOptions{ExactlyOnce: exactlyOnce, Partitions: 1}), t}
		s.exec("GRANT UPDATE, DELETE ON orders_outbox TO <user>; GRANT UPDATE, DELETE ON shipments_outbox TO <user>")
		s.add("order", "a", "b")
		r := s.drain(0, deleteLate)
		expectCommand(t, r, 0, "published rows are deleted 1d after their commit", "check")

		r = s.start(deleteLate)
		s.awaitGauge(r, "pending_rows", 0)
		s.awaitGauge(r, "oldest_pending_seconds", 0)
		noProblem(t, r)
		s.expect(keptKeys, "a,b")
		expectCommand(t, r, 1, "set after_publish.action to mark", "switch-mode", "poll")
		stop(t, r)

		s.start(deleteSoon)
		s.await(keptKeys, "")
		before := time.Now()
		s.add("order", "c")
		s.await(keptKeys, "")
		if age := time.Since(before); age < 3*time.Second {
			t.Errorf("the row was deleted after %v", age)
		}
	})
}

// Such rows look due for hours, although the relay has yet to reach them.
func TestAWriterInAnotherZoneCausesNoEarlyDeleteAndNoAlarm(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.exec("SET time_zone = '-08:00'; " + e2e.InsertStatement(goodRow("west")))
	r := s.start("action: delete, retention: 1h")
	s.awaitGauge(r, "pending_rows", 0)
	noProblem(t, r)
	s.expect(keptKeys, "west")
}

// The first comparison finds that the row is younger than it looks. That must not put off the next.
func TestARowOfAnotherZoneThatStaysBehindIsDeletedOnTime(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.drain(0, "action: none")
	s.exec("SET time_zone = '-08:00'; " + e2e.InsertStatement(goodRow("west")))
	s.drain(0, "action: none")
	s.start("action: delete, retention: 6s")
	s.await(keptKeys, "")
}

func TestTheDelayedDeleteKeepsAnEqualRowAfterATruncate(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.exec("ALTER TABLE orders_outbox DROP created_at")
	row := strings.Replace(e2e.InsertStatement(goodRow("equal")), "UUID()", "'constant'", 1)
	s.exec(row)
	s.drain(0, deleteLate)
	s.keeps("equal", 3*time.Second) // from now on the first row is due

	before := time.Now()
	s.exec("TRUNCATE orders_outbox; " + row)
	r := s.start(deleteSoon)
	s.await(keptKeys, "")
	if age := time.Since(before); age < 3*time.Second || strings.Contains(r.Log(), "leaving rows") {
		t.Errorf("the new row was deleted after %v:\n%s", age, r.Log())
	}
}

func TestAMoveBetweenMarkAndDeleteNamesTheRowsThatStay(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "marked")
	s.drain(0, "action: mark")
	statement := fmt.Sprintf("DELETE FROM `%s`.`orders_outbox` WHERE `status` = 'PUBLISHED' LIMIT 10000;", s.Database())
	expectCommand(t, s.drain(0, deleteNow), 0, statement, "check")

	s.add("order", "waiting")
	r := s.start(deleteLate)
	waitRelayed(t, s.Site, r)
	expectCommand(t, r, 0, statement, "check")
	stop(t, r)
	withoutAction, err := s.Command(t.Context(), "check")
	if err != nil || !strings.Contains(withoutAction.Stdout, "published rows are still waiting for a delayed delete") {
		t.Errorf("without an action, check says %+v, %v", withoutAction, err)
	}

	s.exec(statement)
	s.drain(0, "action: mark")
	s.expect(rowStatuses, "waiting=PUBLISHED")
}

func TestCheckDemandsABinlogThatOutlastsTheDelay(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.drain(0, "action: delete, retention: 20d") // the server keeps 30
	expectCommand(t, r, 1, "binlog_expire_logs_seconds = 3456000", "check")
}

func TestTraceAndReplayFindDeletedRows(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "k", "other", "k")
	r := s.drain(0, deleteNow)
	s.add("order", "k")
	s.drain(0, "action: none")

	t.Run("trace", func(t *testing.T) {
		out, err := r.Command(t.Context(), "trace", "k", "--column", "aggregate_id")
		sandbox.Require(t, err)
		var rows []string
		for line := range strings.Lines(out.Stdout) {
			if _, row, found := strings.Cut(line, "orders_outbox id "); found {
				rows = append(rows, row)
			}
		}
		const want = "1, from the binlog\n3, from the binlog\n4, from the table\n"
		if got := strings.Join(rows, ""); got != want || out.Code != 0 {
			t.Errorf("trace shows %q: %+v", got, out)
		}
	})
	t.Run("replay", func(t *testing.T) {
		where := []string{"replay", "--where", "aggregate_id = 'k'", "--yes"}
		expectCommand(t, r, 1, "add --from binlog", where...)
		expectCommand(t, r, 0, "records published: 3", append(where, "--from", "binlog")...)
		expectCommand(t, r, 0, "records published: 1", append(where, "--from", "table")...)
		expectCommand(t, r, 1, "add --from binlog", "replay", "--ids", "2", "--yes")
		expectCommand(t, r, 0, "records published: 1", "replay", "--ids", "2", "--yes", "--from", "binlog")
	})
}

// The relay would wait for ever if it waited for the marks of the failed rows. The times are only logged.
//
//tier:slow
func TestADayOfFailedRowsDoesNotHoldUpPublishing(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]string{"by a rule": "'no topic!'", "by Kafka": "'payment'"} {
		t.Run(name, func(t *testing.T) {
			k := sandbox.SharedKafka(t)
			s := newMarkSite(t, e2e.SiteOptions{Config: "poison: {policy: skip}", KafkaConfig: ", compression: none"})
			setLimit(t, k, s.Topics()[1], 200)
			r := s.start(deleteLate, "--set=checkpoint.interval=1s") // the default; each save encodes the new failures
			metric := func(name string) float64 {
				value, err := r.Metric(t.Context(), name)
				sandbox.Require(t, err)
				return value
			}
			cpu := func() time.Duration {
				return time.Duration(metric("process_cpu_seconds_total") * float64(time.Second)).Round(time.Millisecond)
			}
			garbage := func() (bytes, collections float64) {
				return metric("go_memstats_alloc_bytes_total"), metric("go_gc_duration_seconds_count")
			}
			publish := func() time.Duration {
				used := cpu()
				r.Freeze()
				for range 5 {
					s.fill(4, "'order'")
				}
				r.Thaw()
				waitRelayed(t, s.Site, r)
				return cpu() - used
			}
			waitRelayed(t, s.Site, r)
			before := publish()
			// On a busy machine this backlog takes minutes, so each of its transactions has its own time limit.
			var backlog []*gtid.Set
			for range 6 {
				s.fill(4, failure)
				executed, err := s.Executed(t.Context())
				sandbox.Require(t, err)
				backlog = append(backlog, executed)
			}
			for _, executed := range backlog {
				sandbox.Require(t, r.WaitCheckpoint(testContext(t), executed))
			}
			bytesBefore, collectionsBefore := garbage()
			after := publish()
			// The failures fill the heap, but the collector must still pause.
			if bytes, collections := garbage(); collections-collectionsBefore > 1+(bytes-bytesBefore)/(1<<20) {
				t.Errorf("%.0f collections for %.0f bytes", collections-collectionsBefore, bytes-bytesBefore)
			}
			stopping := stop(t, r)
			t.Logf("50,000 rows took %v of CPU before the failures and %v after; the stop took %v", before, after, stopping)
			s.expect("SELECT COUNT(*) FROM orders_outbox", "160000")
		})
	}
}
