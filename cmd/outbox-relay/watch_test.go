//tier:long

package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/IBM/sarama"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/testkit/sandbox"
)

func sharedWatchSite(t *testing.T, columns string) *watchSite {
	t.Helper()
	t.Parallel()
	return newWatchSite(t, sandbox.SharedMySQL(t), sandbox.SharedKafka(t), columns)
}

func TestWatchNamesWhatAnotherRelayGotWrong(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.insert(idsBetween(1, 40)...)
	s.sql("BEGIN", "INSERT INTO %s (id) VALUES (41)", "ROLLBACK", "DELETE FROM %s WHERE id IN (8, 9)")
	s.publish(idsBetween(1, 40, 7, 8, 21)...)
	s.publish(21, 30)

	r := s.want(1, s.replica, findings{watch.Missing: {"7", "8"}, watch.Reordered: {"21"}, watch.Repeated: {"30"}})
	if r.ID.Column != "id" || r.ID.Record != "header:id" || r.Counts.Rows != 40 || r.Delay == nil {
		t.Errorf("%+v", r)
	}
	holds(t, s.exits(1, s.command(s.reader)...), []string{
		"event id   column id is the records' header:id\n", "\nmissing    7 of ", "\nmissing    1\n",
		"\nreordered  not checked\n", "\ncommitted alone  not checked",
		"note: order and deleted rows were not checked, because the account lacks",
	})
}

func TestWatchCallsNewAndPendingRowsLate(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns+watchedStatus)
	s.insert(idsBetween(1, 20)...)
	s.publish(idsBetween(1, 19, 5)...)
	s.sql("UPDATE %s SET status = 'SENT' WHERE id NOT IN (5, 20)")
	if r := s.want(0, s.reader, nil, "--late", "1h"); r.Counts.TooNew != 2 {
		t.Errorf("%+v", r)
	}
	s.want(6, s.replica, findings{watch.Late: {"5", "20"}})
	s.sql("UPDATE %s SET status = 'SENT' WHERE id = 20")
	s.want(1, s.reader, findings{watch.Late: {"5"}, watch.Missing: {"20"}})
	holds(t, s.exits(1, s.command(s.reader)...), []string{"\npending    (`status` = 'SENT') IS NOT TRUE\n"})
}

func TestWatchSaysThatAWildcardLeavesOutHiddenTopics(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.insert(idsBetween(1, 20)...)
	prefix := s.topic + "."
	for name, ids := range map[string][]int{"a": idsBetween(1, 10, 7), "b": idsBetween(11, 20)} {
		s.topic = prefix + name
		sandbox.Require(t, s.k.CreateTopic(t.Context(), s.topic, 2, 0, nil))
		s.publish(ids...)
	}
	const hint = "may Describe"
	lost := findings{watch.Missing: {"7"}}
	wantCount(t, fmt.Sprint(s.want(1, s.reader, lost, "--topics", prefix+"*").Notes), hint, 1)
	wantCount(t, fmt.Sprint(s.want(1, s.reader, lost, "--topics", prefix+"a,"+prefix+"b").Notes), hint, 0)
	s.publish(7)
	wantCount(t, fmt.Sprint(s.want(0, s.reader, nil, "--topics", prefix+"*").Notes), hint, 0)
}

func TestWatchBesideAWorkerThatDeletes(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.insert(idsBetween(1, 60)...)
	s.publish(idsBetween(1, 60, 7, 9, 58)...)
	s.sql("DELETE FROM %s WHERE id <= 57 AND id <> 9") // it retries 9, and was killed during its last batch
	s.want(1, s.replica, findings{watch.Missing: {"7"}, watch.Late: {"9", "58"}})
	s.publish(9, 58)
	s.sql("DELETE FROM %s WHERE id < 60")
	s.want(6, s.reader, nil)
	s.sql("DELETE FROM %s")
	holds(t, s.exits(6, s.command(s.reader)...), []string{"has no rows in this period", "only the binlog has them"})
}

func TestWatchDoesNotCallTheBacklogOfAStoppedRelayMissing(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.insert(idsBetween(1, 50)...)
	s.publish(idsBetween(1, 20, 18)...)
	late := []string{"18"}
	for _, id := range idsBetween(21, 50) {
		late = append(late, fmt.Sprint(id))
	}
	s.want(6, s.replica, findings{watch.Late: late})
}

func TestWatchIsNotMisledByAnotherTableInTheTopic(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.insert(idsBetween(1, 20)...)
	for id := 1; id <= 20; id++ {
		key, _ := watchedEvent(id)
		s.send(s.message(id, key, `{"of": "bills"}`), s.message(nil, "other", "no id"))
	}
	s.publish(idsBetween(1, 20, 7)...)
	s.want(1, s.replica, findings{watch.Missing: {"7"}})
}

func TestWatchDoesNotGuess(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.insert(idsBetween(1, 20)...)
	for id := 1; id <= 20; id++ {
		key, _ := watchedEvent(id)
		s.send(s.message(nil, key, fmt.Sprintf(`{"customerId": %d}`, id%7)))
	}
	holds(t, s.exits(6, s.command(s.replica)...), []string{
		"the records have no usable id", "Of 20 rows and 20 sampled records",
		"id as the records' value:$.customerId fits 18 of 20, but that may be chance", "no column equals a record's value",
		"--id",
	})
	holds(t, s.exits(6, s.command(s.reader, "--id", "header:none")...), []string{"no sampled record has header:none"})

	s.topic = s.k.NewTopic(t, 1, nil)
	s.sql("UPDATE %s SET aggregate_type = 'bill' WHERE id = 4")
	key, payload := watchedEvent(7)
	s.send(s.message(nil, key, payload))
	s.publish(idsBetween(1, 20, 4, 7)...)
	r := s.want(6, s.reader, findings{watch.Unknown: {"4", "7"}})
	holds(t, fmt.Sprint(r.Findings), []string{`no row whose aggregate_type is "bill"`})
}

func TestWatchDoesNotCallExpiredRowsMissing(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.topic = s.k.NewTopic(t, 1, nil)
	s.insert(idsBetween(1, 20)...)
	minute := func(id int) time.Time { return s.since.Truncate(time.Second).Add(time.Duration(id-30) * time.Minute) }
	s.sql(fmt.Sprintf("UPDATE %%s SET created_at = FROM_UNIXTIME(%d + 60 * id)", minute(0).Unix()))
	for _, id := range idsBetween(1, 20, 15) {
		key, payload := watchedEvent(id)
		m := s.message(id, key, payload)
		m.Timestamp = minute(id)
		s.send(m)
	}
	admin, err := s.k.Admin()
	sandbox.Require(t, err)
	defer admin.Close()
	sandbox.Require(t, admin.DeleteRecords(s.topic, map[int32]int64{0: 2}))
	s.want(1, s.reader, findings{watch.Unknown: {"1", "2"}, watch.Missing: {"15"}}, "--since", "1h")
	r := s.want(0, s.reader, nil, "--since", minute(9).Format(time.RFC3339),
		"--until", minute(13).Format(time.RFC3339))
	if r.Counts.Rows != 4 {
		t.Errorf("%+v", r)
	}
}

func TestWatchReadsOnlyCommittedRecords(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.topic = s.k.NewTopic(t, 1, nil)
	conf := sarama.NewConfig()
	conf.Version, conf.Net.MaxOpenRequests = sarama.V3_7_0_0, 1
	conf.Producer.Return.Successes, conf.Producer.Idempotent, conf.Producer.RequiredAcks = true, true, sarama.WaitForAll
	conf.Producer.Transaction.ID, conf.Producer.Transaction.Retry.Max = s.topic, 600
	conf.Metadata.Retry.Max, conf.Producer.Transaction.Timeout = 200, 10*time.Minute
	producer, err := sarama.NewSyncProducer(s.k.Addrs(), conf)
	sandbox.Require(t, err)
	defer producer.Close()
	plain := s.producer
	transaction := func(end func() error, ids ...int) {
		sandbox.Require(t, producer.BeginTxn())
		s.producer = producer
		s.publish(ids...)
		s.producer = plain
		sandbox.Require(t, end())
	}
	s.insert(idsBetween(1, 12)...)
	transaction(producer.CommitTxn, 1, 2, 3)
	transaction(producer.AbortTxn, 4, 5)
	transaction(producer.CommitTxn, 5, 6, 7, 8, 9, 10)
	transaction(func() error { return nil }, 11) // it begins once the markers of the others are written
	s.publish(12)
	s.want(1, s.replica, findings{watch.Missing: {"4"}, watch.Late: {"11", "12"}})
	sandbox.Require(t, producer.AbortTxn())
}

// Debezium's usual table has neither a time nor an order.
func TestWatchFindsAUUIDInAnEnvelope(t *testing.T) {
	s := sharedWatchSite(t, "id BINARY(16) PRIMARY KEY, aggregateid TEXT, payload JSON")
	var lost string
	for i := range 10 {
		id := uuid.New()
		s.sql(fmt.Sprintf("INSERT INTO %%s VALUES (x'%x', 'k', '1')", id[:]))
		if i == 4 {
			lost = id.String()
			continue
		}
		s.send(s.message(nil, "k", fmt.Sprintf(`{"payload": "1", "eventId": %q}`, strings.ToUpper(id.String()))))
	}
	for _, user := range []string{s.reader, s.replica} {
		if r := s.want(1, user, findings{watch.Missing: {lost}}); r.ID.Record != "value:$.eventId" {
			t.Errorf("%+v", r)
		}
	}
}

func TestWatchFollowsALossUntilItsRecordArrives(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.insert(1, 2, 3)
	s.publish(1, 2, 3)
	c := s.start(s.command(s.replica, "--follow", "--late", "200ms", "--listen", s.http)...)
	await := func(metric string, value int) {
		t.Helper()
		line := fmt.Sprintf("outbox_relay_watch_%s{table=%q} %d\n", metric, s.table, value)
		sandbox.Eventually(t, line, func() bool {
			if !c.Running() {
				t.Fatal(c.out.String(), c.err.String())
			}
			_, body := s.get("/metrics")
			return strings.Contains(body, line)
		})
	}
	await("delivered_rows_total", 3)
	s.insert(4, 5, 9)
	s.publish(5, 9, 2)
	await("missing_rows", 1)
	await("delivered_rows_total", 5)
	s.publish(4)
	await("missing_rows", 0)
	await("reordered_rows_total", 1)
	await("repeated_rows_total", 1)
	await("delivered_rows_total", 6)
	c.await(&c.out, "\nreordered  4 of ")
	if code := c.stop(); code != 0 {
		t.Errorf("exit code %d: %s", code, c.err.String())
	}
	wantCount(t, c.out.String(), "\nmissing    4 of ", 1)
	wantCount(t, c.out.String(), "\nrepeated   2 of ", 1)
	wantCount(t, c.out.String(), "\ncommitted alone  ", 1) // the later rows have no new event type
	wantCount(t, c.out.String(), "\ncommitted alone  3 of 3 rows", 1)
}
