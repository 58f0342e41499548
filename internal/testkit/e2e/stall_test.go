package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// waitWaiting waits until a number of rows wait for the site's topic of that kind, and returns the status.
func waitWaiting(t *testing.T, s *e2e.Site, r *e2e.Relay, kind string, rows int) (state status.Status) {
	t.Helper()
	waitStatus(t, r, fmt.Sprint(rows, " rows wait for ", kind), func(st status.Status) bool {
		state = st
		return st.Stall != nil && slices.ContainsFunc(st.Stall.Topics, func(x status.StalledTopic) bool {
			return x.Topic == s.Name+"."+kind && x.Rows == rows
		})
	})
	return state
}

// waitOthersStored waits until the stored checkpoint says that the other topics are published up to now.
func waitOthersStored(t *testing.T, s *e2e.Site, r *e2e.Relay) {
	t.Helper()
	executed, err := s.Executed(testContext(t))
	sandbox.Require(t, err)
	waitStatus(t, r, "the other topics are stored through "+executed.String(), func(status.Status) bool {
		c := checkpointOf(t, r)
		return c != nil && c.Stalled != nil && c.Stalled.Through.ContainsSet(executed)
	})
}

// judgeStall compares the rows of some kinds with their topics.
func judgeStall(tb testing.TB, s *e2e.Site, brokers []string, o relaytest.Options, kinds ...string) *relaytest.Report {
	tb.Helper()
	o.PartialTransactions = true
	v, topics := relaytest.NewValidator(o), []string{}
	_, err := relaytest.ReadOutbox(tb.Context(), s.DB, relaytest.OutboxQuery{
		Table: "orders_outbox", TopicPrefix: s.Name + ".", Where: "aggregate_type IN ('" + strings.Join(kinds, "','") + "')",
	}, v)
	sandbox.Require(tb, err)
	for _, kind := range kinds {
		topics = append(topics, s.Name+"."+kind)
	}
	sandbox.Require(tb, relaytest.Consume(tb.Context(), relaytest.ConsumeOptions{Brokers: brokers, Topics: topics},
		func(m relaytest.Message) error {
			v.Received(m)
			return nil
		}))
	report := v.Report()
	if err := report.Err(); err != nil {
		tb.Error(err)
	}
	return report
}

func (s markSite) judgeKinds(o relaytest.Options, kinds ...string) {
	s.t.Helper()
	judgeStall(s.t, s.Site, sandbox.SharedKafka(s.t).Addrs(), o, kinds...)
}

func (s markSite) createKind(kind string, partitions int) {
	s.t.Helper()
	sandbox.Require(s.t, sandbox.SharedKafka(s.t).CreateTopic(testContext(s.t), s.Name+"."+kind, partitions, 0, nil))
}

func (s markSite) deleteKind(kind string) {
	s.t.Helper()
	admin, err := sandbox.SharedKafka(s.t).Admin()
	sandbox.Require(s.t, err)
	defer admin.Close()
	sandbox.Require(s.t, admin.DeleteTopic(s.Name+"."+kind))
	sandbox.Require(s.t, sandbox.SharedKafka(s.t).Settle(testContext(s.t)))
}

// addLarge inserts rows of 20 kB, of three keys, in one transaction.
func (s markSite) addLarge(kind string, rows int) {
	s.t.Helper()
	s.exec(fmt.Sprintf(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < %d)
SELECT '%s', n %% 3, 'Large', JSON_OBJECT('n', n, 'note', REPEAT('x', 20000)), UUID() FROM numbers`, rows, kind))
}

func (s markSite) awaitRecords(r *e2e.Relay, kind string, n int) {
	s.t.Helper()
	waitStatus(s.t, r, fmt.Sprint(n, " records of ", kind), func(status.Status) bool {
		return len(committedMessages(s.t, s.Name+"."+kind)) >= n
	})
}

const stallAudit = "audit: {enabled: true, delay: 1s}"

// awaitQuietAudit waits until the audit has checked the rows up to now, which must raise no alarm, and returns its
// summary.
func (s markSite) awaitQuietAudit(r *e2e.Relay) (summary string) {
	s.t.Helper()
	now := time.Now()
	waitStatus(s.t, r, "the audit has caught up", func(st status.Status) bool {
		if len(st.PossibleLosses) > 0 {
			s.t.Fatalf("false alarm: %+v", st.PossibleLosses)
		}
		if st.Audit != nil {
			summary = st.Audit.Summary
		}
		return st.Audit != nil && st.Audit.Through.After(now)
	})
	return summary
}

func TestOneRowForAMissingTopicDoesNotStopTheOthers(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{Config: "limits: {buffer: 1MiB}\npoison: {policy: skip}"})
	r := s.start("action: mark")
	s.add("late", "first")
	s.exec(strings.Repeat(e2e.InsertStatement(e2e.Row{Kind: "order", Key: "k"})+";", 800)) // the tracker takes 702
	s.awaitRecords(r, "order", 800)
	s.add(e2e.PoisonKind, "poison")
	s.addLarge("late", 100) // four times the in-flight buffer
	s.add("order", "k")
	st := waitWaiting(t, s.Site, r, "late", 101)
	if x := st.Stall; st.Ready || !x.OthersFlow || *x.RoomBytes <= 0 || *x.RoomBytes >= 5<<30 || st.LagSeconds <= 0 {
		t.Errorf("status %+v, stall %+v", st, x)
	}
	waitStatus(t, r, "the binlog headroom", func(st status.Status) bool {
		return st.Stall != nil && st.Stall.HeadroomSeconds != nil
	})
	waitOthersStored(t, s.Site, r)
	r.Kill()

	r = s.start("action: mark")
	s.add("order", "k")
	waitOthersStored(t, s.Site, r)
	s.expect(statusCounts, "904 PENDING")
	s.createKind("late", 3)
	s.add("late", "1")
	s.await(statusCounts, "1 FAILED,904 PUBLISHED")
	s.judgeKinds(relaytest.Options{}, "order", "late") // nothing is repeated
	waitStatus(t, r, "no trace of the stall", func(st status.Status) bool {
		return st.Ready && st.Stall == nil && checkpointOf(t, r).Stalled == nil
	})
}

// The records wait in the publisher's partitions here, and their topic returns with other ones.
func TestRowsOfADeletedTopicWaitForItsSuccessor(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{Config: "limits: {buffer: 1MiB}"})
	s.createKind("gone", 3)
	r := s.start("action: delete")
	s.addLarge("gone", 3)
	s.await("SELECT COUNT(*) FROM orders_outbox", "0")
	s.deleteKind("gone")
	s.deny() // the rows stay, for the comparison
	s.addLarge("gone", 100)
	s.add("order", "a")
	waitOthersStored(t, s.Site, r)
	waitWaiting(t, s.Site, r, "gone", 100)
	s.createKind("gone", 2)
	waitRelayed(t, s.Site, r)
	s.judgeKinds(relaytest.Options{}, "order", "gone")
}

func TestFullOrFailingSpoolMakesAllTopicsWait(t *testing.T) {
	t.Parallel()
	for limits, says := range map[string]string{
		"spool: 1MiB":      "fill half of limits.spool",
		"spool_dir: <dir>": "the spool cannot be written",
	} {
		t.Run(says, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "spool")
			sandbox.Require(t, os.Mkdir(dir, 0o700))
			config := "limits: {buffer: 1MiB, " + strings.Replace(limits, "<dir>", dir, 1) + "}"
			s := newMarkSite(t, e2e.SiteOptions{Config: config})
			r := s.start("action: none")
			waitActive(t, r)
			sandbox.Require(t, os.Remove(dir))
			for range 20 {
				s.addLarge("late", 5)
			}
			s.add("order", "after")
			waitStatus(t, r, says, func(st status.Status) bool {
				return st.Stall != nil && !st.Stall.OthersFlow && strings.Contains(st.Stall.Blocked, says) && !st.CaughtUp
			})
			s.createKind("late", 2)
			waitRelayed(t, s.Site, r)
			s.judgeKinds(relaytest.Options{}, "order", "late")
		})
	}
}

func TestAStallAndALargeTransactionStayWithinTheSpoolLimit(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{Config: "limits: {buffer: 1MiB, spool: 4MiB}"})
	r := s.start("action: none")
	s.addLarge("late", 80)
	waitOthersStored(t, s.Site, r)
	s.addLarge("order", 170) // fits only alone
	waitStatus(t, r, "the transaction waits or is published", func(st status.Status) bool {
		if len(committedMessages(t, s.Name+".order")) > 0 || st.Halt != nil {
			t.Fatalf("1.6 MB of waiting rows and a transaction of 3.4 MB were on disk together, or it halted: %+v", st)
		}
		return st.Stall != nil && !st.Stall.OthersFlow && strings.Contains(st.Stall.Blocked, "does not fit")
	})
	s.createKind("late", 2)
	waitRelayed(t, s.Site, r)
	s.judgeKinds(relaytest.Options{}, "order", "late")
}

func TestSkipTopicGivesUpOnlyTheWaitingRows(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		mode       string
		deadLetter bool
	}{{"binlog", false}, {"binlog", true}, {"exactly-once", true}, {"poll", false}, {"poll", true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			letters := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
			o := e2e.SiteOptions{ExactlyOnce: c.mode == "exactly-once", Config: "poison: {topic: " + letters + "}"}
			if !c.deadLetter {
				o.Config += "\n" + stallAudit
			}
			newSite := newMarkSite
			if c.mode == "poll" {
				newSite = newPollSite
			}
			s := newSite(t, o)
			r := s.start("action: mark")
			if o.ExactlyOnce { // reading stops at the first commit that has to wait
				row := func(kind, key string) string { return e2e.InsertStatement(e2e.Row{Kind: kind, Key: key}) + "; " }
				s.exec("BEGIN; " + row("typo", "a") + row("typo", "b") + row("order", "c") + row("typo", "d") + "COMMIT")
			} else {
				s.add("typo", "a", "b")
				s.add("order", "c")
				waitWaiting(t, s.Site, r, "typo", 2)
				s.add("typo", "d")
			}
			if st := waitWaiting(t, s.Site, r, "typo", 3); st.Stall.OthersFlow == o.ExactlyOnce {
				t.Errorf("stall %+v", st.Stall)
			}
			skip := func(kind string, code int, says string) {
				t.Helper()
				out, err := r.Command(testContext(t), "skip", "--topic", s.Name+"."+kind,
					fmt.Sprint("--dead-letter=", c.deadLetter))
				if err != nil || out.Code != code || !strings.Contains(out.Stdout+out.Stderr, says) {
					t.Fatalf("skip does not say %q: %+v, %v", says, out, err)
				}
			}
			skip("order", 1, "is not stalled")
			skip("typo", 0, "skipped 3 waiting rows")
			r.Kill()

			s.add("typo", "e")
			r = s.start("action: mark")
			waitWaiting(t, s.Site, r, "typo", 1)
			s.createKind("typo", 1)
			s.await(rowStatuses, "a=FAILED b=FAILED c=PUBLISHED d=FAILED e=PUBLISHED")
			want := "[e]"
			if c.deadLetter {
				s.command(r, "dead-letter", "redrive")
				want = "[e a b d]"
			} else {
				s.awaitQuietAudit(r)
			}
			var keys []string
			for _, m := range committedMessages(t, s.Name+".typo") {
				if !slices.Contains(keys, string(m.Key)) { // the kill may repeat a dead letter
					keys = append(keys, string(m.Key))
				}
			}
			if fmt.Sprint(keys) != want || len(checkpointOf(t, r).TopicSkips) > 0 {
				t.Errorf("the topic has %v, want %s; checkpoint %+v", keys, want, checkpointOf(t, r))
			}
		})
	}
}

func TestSkipTopicDoesNotFailAPublishedRow(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.start("action: mark")
	row := func(key string) string { return e2e.InsertStatement(e2e.Row{Kind: "gone", Key: key}) + "; " }
	s.exec("BEGIN; " + row("a") + row("b") + row("c") + "COMMIT")
	waitOthersStored(t, s.Site, r)
	s.command(r, "pause")
	s.createKind("gone", 1)
	waitWaiting(t, s.Site, r, "gone", 2) // the first was in flight
	s.awaitRecords(r, "gone", 1)
	s.deleteKind("gone")
	s.command(r, "resume")
	waitStatus(t, r, "the topic is missing again", func(st status.Status) bool {
		return st.Stall != nil && st.Stall.Topics[0].SkipCommand != ""
	})
	s.command(r, "skip", "--topic", s.Name+".gone")
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE status = 'PENDING'", "0")
	s.expect(rowStatuses, "a=PUBLISHED b=FAILED c=FAILED")
}

// More rows fail than the checkpoint can list, and none can be marked while the other topic stalls.
//
//tier:slow
func TestManySkippedRowsBehindAStallAreAllMarked(t *testing.T) {
	t.Parallel()
	// Each save compresses the list while the pump waits, so saves must be rare on a slow machine.
	s := markSite{site(t, e2e.SiteOptions{Config: "poison: {policy: skip}", SaveInterval: 3 * time.Second}), t}
	sandbox.Require(t, s.AddStatusColumns(testContext(t)))
	r := s.start("action: mark")
	s.add("late", "first")
	for range 6 {
		s.fill(4, "CASE n % 20 WHEN 0 THEN 'order' WHEN 1 THEN '"+e2e.PoisonKind+"' ELSE 'typo' END")
	}
	waitWaiting(t, s.Site, r, "typo", 54000)
	s.command(r, "skip", "--topic", s.Name+".typo")
	s.add("typo", "after the skip")
	s.add(e2e.PoisonKind, "poison")
	waitOthersStored(t, s.Site, r)
	r.Kill()

	s.createKind("late", 1)
	s.createKind("typo", 1)
	r = s.start("action: mark")
	s.add("order", "last")
	waitRelayed(t, s.Site, r) // on a busy machine, that alone can take as long as one wait may
	s.await(statusCounts, "3003 PUBLISHED,57001 FAILED")
	if early := s.markedEarly([]string{"order", "late", "typo"}); early > 0 {
		t.Errorf("%d marked rows are not in Kafka", early)
	}
}

func TestReloadReroutesTheRowsOfAStalledTopic(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.start("action: none")
	s.add("oder", "a", "b")
	s.add("order", "c")
	waitOthersStored(t, s.Site, r)
	config, err := r.Config()
	sandbox.Require(t, err)
	if ok, err := r.Reload(testContext(t), strings.Replace(config, "[order]", "[order, oder]", 1)); !ok {
		t.Fatalf("the reload failed: %v", err)
	}
	waitRelayed(t, s.Site, r)
	expectDeliveries(t, s.Site, map[string]int{"a": 1, "b": 1, "c": 2})
}

func TestPollingLeavesTheRowsOfAStalledTopicPending(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	r := s.start("action: mark")
	s.add("late", "1")
	waitWaiting(t, s.Site, r, "late", 1)
	s.add("order", "a")
	s.await(rowStatuses, "1=PROCESSING a=PUBLISHED")
	s.fill(4, "IF(n % 10 < 6, 'late', 'order')") // more than may be claimed at once
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE status = 'PUBLISHED'", "4001")
	waitWaiting(t, s.Site, r, "late", 6001)
	sandbox.Require(t, s.KillSessions(testContext(t)))
	s.add("order", "b")
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE status = 'PUBLISHED'", "4002")
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE status = 'PENDING'", "6000")
	s.createKind("late", 2)
	s.awaitAllPublished()
	s.judgeKinds(relaytest.Options{Restarts: 1, LateRequests: true}, "order", "late")
}

// A poison row's dead letter waits with its topic, and one whose dead-letter topic is missing stops nothing.
func TestDeadLettersKeepTheirOrderThroughAStall(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	letters := k.NewTopic(t, 1, nil) + "-later"
	s := newMarkSite(t, e2e.SiteOptions{
		Config: "limits: {row: 16KiB}\npoison: {policy: dead_letter, park_keys: true, topic: " + letters + "}",
	})
	r := s.start("action: mark")
	s.add("late", "1")
	waitWaiting(t, s.Site, r, "late", 1)
	s.addLarge("late", 1) // of key 1, above limits.row
	s.add("late", "1", "2")
	s.add(e2e.PoisonKind, "invalid")
	s.add("order", "a")
	waitOthersStored(t, s.Site, r)
	r.Kill()

	r = s.start("action: mark")
	waitWaiting(t, s.Site, r, "late", 4)
	sandbox.Require(t, k.CreateTopic(testContext(t), letters, 1, 0, nil))
	s.createKind("late", 1)
	s.await(rowStatuses, "1=PUBLISHED 1=FAILED 1=FAILED 2=PUBLISHED invalid=FAILED a=PUBLISHED")
	var reasons []string
	for _, m := range committedMessages(t, letters) {
		reasons = append(reasons, string(m.Key))
	}
	if slices.Sort(reasons); fmt.Sprint(reasons) != "[1 1 invalid]" {
		t.Errorf("dead letters of the keys %v", reasons)
	}
	s.expect("SELECT GROUP_CONCAT(SUBSTRING_INDEX(last_error, ':', 1) ORDER BY id) FROM orders_outbox",
		"row_too_large,parked,invalid_topic")
	expectDeliveries(t, s.Site, map[string]int{"a": 1})
}

func missingSchemaStopsOnlyItsTopic(t *testing.T, registry *sandbox.Registry) {
	t.Parallel()
	topic := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	s := framedSite(t, registry.URL(), e2e.SiteOptions{},
		"topic: "+topic+", tombstone: true, poison: {policy: skip}, schema: {format: avro}")
	r := start(t, s, e2e.RelayOptions{})
	sandbox.Require(t, s.ExecMany(testContext(t),
		`INSERT INTO framed (k, v) VALUES ('a', '{"n":1}'), ('b', NULL), ('c', '{"n":"unfit"}'), ('d', '{"n":2}')`))
	insert(t, s, e2e.Row{Kind: "order", Key: "other"})
	waitOthersStored(t, s, r)
	expectDeliveries(t, s, map[string]int{"other": 1})
	waitStatus(t, r, "four rows wait for their schema", func(st status.Status) bool {
		return st.Cause == status.CauseTopic && st.Stall != nil && st.Stall.OthersFlow && st.Stall.Topics[0].Rows == 4
	})
	registry.Register(t, topic+"-value", "AVRO", avroRecord(`"int"`))
	waitRelayed(t, s, r)
	got := ""
	for _, m := range committedMessages(t, topic) {
		got += fmt.Sprintf("%s%x ", m.Key, m.Value[min(5, len(m.Value)):])
	}
	if got != "a02 b d04 " {
		t.Errorf("records %q", got)
	}
}

// createOn creates a topic with one replica of each partition, on the given brokers.
func createOn(tb testing.TB, k *sandbox.Kafka, topic string, brokers ...int32) {
	tb.Helper()
	admin, err := k.Admin()
	sandbox.Require(tb, err)
	defer admin.Close()
	detail := &sarama.TopicDetail{
		NumPartitions: -1, ReplicationFactor: -1, ReplicaAssignment: map[int32][]int32{},
		ConfigEntries: map[string]*string{"min.insync.replicas": new("1")},
	}
	for partition, broker := range brokers {
		detail.ReplicaAssignment[int32(partition)] = []int32{broker}
	}
	sandbox.Require(tb, admin.CreateTopic(topic, detail, false))
	sandbox.Require(tb, k.WaitInSync(tb.Context(), topic))
}
