//tier:long

package verify_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

func TestVerifyAndRepairUnderEachPreset(t *testing.T) {
	t.Parallel()
	const bare = defaultRule + `, preset: none, key: "{aggregate_id}", value: "{payload}"`
	for name, o := range map[string]setup{
		"outbox":       {},
		"exactly once": {kafka: ", delivery: exactly-once", top: "checkpoint: {store: kafka}"},
		"cloudevents":  {rule: defaultRule + ", preset: cloudevents"},
		"structured":   {rule: defaultRule + ", preset: cloudevents, cloudevents: {mode: structured}"},
		"debezium": {rule: "preset: debezium, debezium: {key: aggregate_id, route: aggregate_type, " +
			"topic_replacement: $TOPIC, topic_prefix: shop, position_header: false}"},
		"own id header": {rule: bare + `, headers: [{name: event, value: "e-{id}"}]`},
		"no id header":  {rule: bare},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, o)
			s.insert(1, "a")
			s.run(0, "run", "--until-caught-up", "--set", "source.start=snapshot")
			s.insert(2, "a")
			s.insertUnlogged(3, "a")
			s.insert(4, "b")
			s.insert(5, "c")
			s.relay()
			s.sql("UPDATE outbox SET payload = '40' WHERE id = 4", "UPDATE outbox SET aggregate_id = 'd' WHERE id = 5")
			s.insert(6, "a")
			want := "2 delivered, 3:missing, 4:different, 5:different, 6:in_flight"
			if o.rule == bare {
				want = strings.ReplaceAll(want, "different", "missing")
			}
			s.equal("repaired", s.verify(0, want, "--repair", "--since", "1h", "--yes").Repaired, 3)
			s.equal("records", len(s.records(s.topic)), 7)
		})
	}
}

func TestRowsThatAreRightlyAbsentRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	deadLetters := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"max.message.bytes": "5000"})
	s := started(t, setup{
		topicConfigs: map[string]string{"max.message.bytes": "2000"}, kafka: ", compression: none",
		top: "poison: {policy: dead_letter, topic: " + deadLetters + "}",
		rule: defaultRule + ", when: {event_type: [Created]}, otherwise: ignore}, " +
			"{table: $DB.outbox, topic: $TOPIC, when: {event_type: [Optional]}, poison: {policy: skip}",
	})
	s.sql(`INSERT INTO outbox (aggregate_id, event_type, payload) VALUES
		('a', 'Created', '1'), ('a', 'Internal', '2'), (NULL, 'Created', '3'), (NULL, 'Optional', '4'),
		('a', 'Created', JSON_QUOTE(REPEAT('x', 3000))), ('a', 'Created', JSON_QUOTE(REPEAT('x', 9000)))`)
	s.relay()
	s.insert(7, "a")
	s.sql("BEGIN")
	s.insert(8, "a")
	const want = "1 delivered, 2:ignored, 3:dead_lettered, 4:skipped, 5:dead_lettered, 6:dead_lettered, 7:in_flight"
	s.verify(0, want)
	s.verify(0, want, "--from", "both")
	s.sql("ROLLBACK")
	s.prints(1, "record  topic "+deadLetters+", partition 0", "trace", "3")
	s.prints(1, "dead-letter list --all", "trace", "3") // without the flag, one that fix has ended is not shown

	s.must(os.Remove(s.checkpointPath()))
	s.verify(6, "0 delivered, 7:unknown", "--where", "id = 7")
}

func TestEqualRowsEachNeedARecord(t *testing.T) {
	t.Parallel()
	s := started(t, setup{rule: defaultRule + `, preset: none, key: "{aggregate_id}", value: "{event_type}"`})
	s.insert(1, "a")
	s.insertUnlogged(2, "a")
	s.relay()
	s.run(0, "replay", "--since", "1h", "--yes") // a duplicate must not stand in for the second row
	s.prints(1, "  missing        1\n  different      0\nduplicate records: 1\n", "verify")
}

func TestTablesThatShareATopicAndIDs(t *testing.T) {
	t.Parallel()
	s := started(t, setup{table: "outbox%"})
	s.sql("CREATE TABLE outbox2 LIKE outbox", "INSERT INTO outbox2 (aggregate_id, payload) VALUES ('b', '1')")
	s.insertUnlogged(1, "a")
	s.relay()
	s.verify(1, "1 delivered, 1:missing")
	s.verify(1, "0 delivered, 1:missing", "--table", s.database+".outbox")
	s.prints(6, "no table matches", "verify", "--table", "other.outbox")
}

func TestAnotherSourcesRecordDoesNotStandInForARow(t *testing.T) {
	t.Parallel()
	west := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newSystem(t, setup{
		top: fmt.Sprintf("sources: [{name: east, address: $MYSQL}, {name: west, address: %q}]", west.Addr()),
	})
	s.must(west.Exec(t.Context(), "CREATE DATABASE "+s.database, "CREATE TABLE "+s.database+".outbox "+outboxColumns))
	s.relay()
	s.must(west.Exec(t.Context(), "INSERT INTO "+s.database+".outbox (aggregate_id, payload) VALUES ('b', '1')"))
	s.relay()
	s.insertUnlogged(1, "a")
	s.verify(1, "0 delivered, 1:missing", "--source", "east")
	s.prints(1, "-west\nrows checked: 1\n  delivered      1", "verify")
}

var compacted = map[string]string{"cleanup.policy": "compact"}

// openTransaction writes a record to the topic and does not commit it.
func (s *system) openTransaction() sarama.SyncProducer {
	c := sarama.NewConfig()
	c.Net.MaxOpenRequests, c.Producer.RequiredAcks, c.Producer.Retry.Max = 1, sarama.WaitForAll, 1000
	c.Producer.Idempotent, c.Producer.Return.Successes, c.Metadata.Retry.Max = true, true, 1000
	c.Producer.Transaction.ID, c.Producer.Transaction.Timeout = s.topic, 10*time.Minute
	c.Producer.Transaction.Retry.Max = 1000
	producer, err := sarama.NewSyncProducer(s.broker.Addrs(), c)
	s.must(err)
	s.Cleanup(func() { producer.Close() })
	s.must(producer.BeginTxn())
	_, _, err = producer.SendMessage(&sarama.ProducerMessage{Topic: s.topic, Key: sarama.StringEncoder("other")})
	s.must(err)
	return producer
}

func TestAnOpenKafkaTransactionMakesRowsUnknown(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	producer := s.openTransaction()
	s.insert(1, "a")
	s.relay()
	s.verify(6, "0 delivered, 1:unknown")
	s.must(producer.AbortTxn())
	s.verify(0, "1 delivered")
}

func TestRepairKeepsAValueBehindAnOpenTransaction(t *testing.T) {
	t.Parallel()
	s := started(t, setup{topicConfigs: compacted})
	s.insert(1, "a")
	s.relay()
	s.openTransaction()
	s.insert(2, "a")
	s.relay()
	s.sql("UPDATE outbox SET payload = '10' WHERE id = 1")
	r := s.verify(1, "0 delivered, 1:different, 2:unknown", "--repair", "--where", "TRUE", "--yes")
	s.equal("repaired", r.Repaired, 0)
}

func TestRepairDoesNotGuessTheOrderOfRandomIDs(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{topicConfigs: compacted, rule: defaultRule + ", snapshot: {order_by: created_at}"})
	s.sql("ALTER TABLE outbox MODIFY id CHAR(1), ADD KEY (created_at)", "SET @east = NOW() + INTERVAL 5 HOUR")
	s.relay()
	const insert = "INSERT INTO outbox (id, aggregate_id, payload, created_at) VALUES "
	s.sql("SET sql_log_bin = 0", insert+"('y', 'a', '1', @east)", "SET sql_log_bin = 1", insert+"('x', 'a', '2', @east)")
	s.relay()
	s.verify(1, "1 delivered, y:missing", "--repair", "--where", "TRUE", "--yes")
	s.prints(1, "set poll.time_zone", "verify", "--repair", "--where", "id = 'y'", "--yes")
	s.equal("records", s.contents(s.topic), "a=2")
}

func TestSchemaRegistryAndPartitionKey(t *testing.T) {
	t.Parallel()
	var schemaID atomic.Int32
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"id": %d, "version": %[1]d, "schema": "\"long\""}`, schemaID.Load()+1)
	}))
	defer registry.Close()
	s := started(t, setup{
		rule: defaultRule + `, schema: {format: avro}, partition_key: "{event_type}"`,
		top:  fmt.Sprintf("schema_registry: {url: %q}", registry.URL),
	})
	s.topic = s.broker.NewTopic(t, 8, nil)
	s.insert(1, "a")
	s.relay()
	schemaID.Add(1)
	s.insert(2, "b")
	s.insertUnlogged(3, "c")
	s.relay()
	s.sql("UPDATE outbox SET payload = '20' WHERE id = 2")
	s.verify(0, "1 delivered, 2:different, 3:missing", "--repair", "--where", "TRUE", "--yes")
	records := s.records(s.topic)
	for _, m := range records {
		s.equal("partition", m.Partition, records[0].Partition)
	}
	s.equal("repaired value", records[3].Value, []byte{0, 0, 0, 0, 2, 6})
}

func TestExpiredRowsAreToldFromMissingOnes(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	s.insert(1, "a")
	s.insert(2, "a")
	s.insert(3, "a")
	s.insertUnlogged(4, "a")
	s.relay()
	s.sql("UPDATE outbox SET created_at = created_at + INTERVAL ELT(id, -30, -1, 1, 1) DAY")
	s.verify(0, "1 delivered", "--where", "id = 3") // its record is far older than its time column says
	admin, err := s.broker.Admin()
	s.must(err)
	defer admin.Close()
	s.must(admin.DeleteRecords(s.topic, map[int32]int64{0: 2}))
	s.verify(1, "1 delivered, 1:expired, 2:unknown, 4:missing")
	s.verify(6, "0 delivered, 2:unknown", "--since", "2d", "--until", "2h")
}

func TestAbortedRecordsAreNotTakenForCompaction(t *testing.T) {
	t.Parallel()
	s := started(t, setup{topicConfigs: compacted})
	s.insertUnlogged(1, "a")
	s.insert(2, "a")
	s.relay()
	s.must(s.openTransaction().AbortTxn())

	s.verify(1, "0 delivered, 1:missing", "--repair", "--where", "id = 1", "--yes")
	s.equal("records", s.contents(s.topic), "a=2")
}

// sendOld writes a record that is so old that the next recent one begins a new segment.
func (s *system) sendOld(key, value string) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	producer, err := sarama.NewSyncProducer(s.broker.Addrs(), config)
	s.must(err)
	defer producer.Close()

	_, _, err = producer.SendMessage(&sarama.ProducerMessage{
		Topic: s.topic, Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(value),
		Timestamp: time.Now().AddDate(0, -1, 0),
	})
	s.must(err)
}

// Kafka compacts only the old segment, and looks for one every 15 seconds.
func TestRepairKeepsNewerValuesOfACompactedTopic(t *testing.T) {
	t.Parallel()
	s := started(t, setup{topicConfigs: compacted})
	s.sendOld("old", "1")
	s.sendOld("old", "2")
	s.insertUnlogged(1, "a")
	s.insert(2, "a")
	s.insert(3, "b")
	s.insertUnlogged(4, "b")
	s.insertUnlogged(5, "b")
	s.insert(6, "c")
	s.insert(7, "c")
	s.relay()
	s.sql("UPDATE outbox SET payload = '60' WHERE id = 6", "UPDATE outbox SET created_at = NOW() - INTERVAL 1 MINUTE")
	s.prints(64, "out of order", "verify", "--repair", "--since", "1h")
	sandbox.Eventually(t, "the topic has a gap", func() bool { return string(s.records(s.topic)[0].Value) == "2" })
	s.prints(1, "latest  topic", "trace", "1")
	s.verify(0, "0 delivered, 1:compacted", "--repair", "--where", "id = 1", "--yes")
	s.verify(1, "3 delivered, 1:compacted, 4:missing, 5:missing, 6:different", "--repair", "--since", "1h", "--yes")
	s.sql("UPDATE outbox SET created_at = NOW() + INTERVAL 5 HOUR") // as if it were written in another time zone
	s.verify(6, "0 delivered, 1:unknown", "--repair", "--where", "id = 1", "--yes")
	s.equal("records", s.contents(s.topic), "old=2 a=2 b=3 c=6 c=7 b=5")
}

func TestMarkedAndDeletedRows(t *testing.T) {
	t.Parallel()
	const mutable = `, headers: [{name: s, value: "{status}"}, {name: u, value: "{updated_at}"}]`
	for name, c := range map[string]struct{ rule, want string }{
		"mark":           {"mark}", "1 delivered, 2:different, 3:skipped, 4:missing"},
		"marked headers": {"mark}" + mutable, "1 delivered, 2:different, 3:skipped, 4:missing"},
		"delete":         {"delete}", "2 delivered, 4:missing, 3:skipped"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := started(t, setup{rule: defaultRule + ", poison: {policy: skip}, after_publish: {action: " + c.rule})
			s.insert(1, "a")
			s.insert(2, "a")
			s.insert(3, "")
			s.relayUntilMarked()
			s.sql("UPDATE outbox SET payload = '20' WHERE id = 2")
			s.insertUnlogged(4, "a")
			s.verify(1, c.want)
		})
	}
}

func TestPollModeWithoutABinlog(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{mysql: sandbox.MySQLNoBinlog.Shared(t), source: ", mode: poll"})
	s.insert(1, "a")
	s.insert(2, "b")
	s.relayUntilMarked()
	s.insert(3, "a")
	s.insert(4, "a")
	s.sql("UPDATE outbox SET status = 'PUBLISHED' WHERE id = 3", "DELETE FROM outbox WHERE id = 2")
	s.verify(1, "1 delivered, 3:missing, 4:in_flight")
	s.prints(0, "in a header is in topic "+s.topic, "trace", "2")
	s.sql("ALTER TABLE outbox MODIFY status VARCHAR(20) DEFAULT 'PENDING'",
		"UPDATE outbox SET status = 'WITHDRAWN' WHERE id = 4")
	s.insert(2, "c")
	s.run(0, "replay", "--since", "1h", "--yes")
	s.equal("records", s.contents(s.topic), "a=1 b=2 a=1 a=3")
	s.verify(6, "2 delivered, 2:in_flight, 4:unknown")
	s.sql("UPDATE outbox SET created_at = created_at - INTERVAL 1 HOUR")
	s.prints(0, "pending for more than a minute", "verify", "--where", "id = 2")
	s.sql("UPDATE outbox SET status = 'pending' WHERE id = 4")
	s.verify(0, "0 delivered, 4:in_flight", "--where", "id = 4")
	s.sql("ALTER TABLE outbox MODIFY status VARCHAR(20) COLLATE utf8mb4_cs_0900_ai_ci DEFAULT 'PENDING'") // Czech
	s.verify(0, "0 delivered, 4:in_flight", "--where", "id = 4")
	s.sql("ALTER TABLE outbox MODIFY status VARCHAR(20) COLLATE utf8mb4_bin DEFAULT 'PENDING'")
	s.verify(6, "0 delivered, 4:unknown", "--where", "id = 4")

	s.rule += ", after_publish: {action: delete}"
	s.sql("DELETE FROM outbox")
	s.prints(6, "deleted are not checked", "verify")
}

// A polling relay has no position, which must not make every row of the binlog seem to be in flight.
//
//tier:slow
func TestTheBinlogShowsAPolledRowThatWasDeletedAndIsMissing(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{source: ", mode: poll"})
	s.insert(1, "a")
	s.relay()
	s.insert(2, "a")
	s.insert(3, "a")
	s.insert(4, "a")
	s.sql("DELETE FROM outbox WHERE id <= 2", "UPDATE outbox SET status = 'PUBLISHED' WHERE id = 3")
	s.verify(1, "1 delivered, 3:missing, 4:in_flight, 2:missing", "--set", "source.mode=binlog")
	const caveat = "the binlog has rows as they were inserted"
	s.prints(1, caveat, "verify", "--set", "source.mode=binlog")
	s.prints(0, caveat, "replay", "--dry-run", "--since", "1h", "--set", "source.mode=binlog")
	s.rule += ", after_publish: {action: delete}"
	s.prints(6, "--set source.mode=binlog", "verify", "--since", "0s")
	s.verify(1, "1 delivered, 2:missing, 3:missing, 4:in_flight", "--set", "source.mode=binlog", "--from", "binlog")
}

// The binlog selects rows by their commit, and a table by their own time. A repair would publish a delayed row early.
//
//tier:slow
func TestAPolledRowIsNotMissingBecauseItsOwnTimeIsOutsideTheRange(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{source: ", mode: poll"})
	s.relay()
	const insert = "INSERT INTO outbox (id, aggregate_id, payload, status, created_at) " +
		"VALUES (%d, 'a', '1', '%s', NOW() + INTERVAL %d DAY)"
	s.sql(fmt.Sprintf(insert, 1, "PENDING", -3), fmt.Sprintf(insert, 2, "PENDING", 3),
		fmt.Sprintf(insert, 3, "PENDING", -3), "UPDATE outbox SET status = 'FAILED' WHERE id = 3",
		fmt.Sprintf(insert, 4, "PENDING", -3), "UPDATE outbox SET status = 'PUBLISHED' WHERE id = 4",
		"SET sql_log_bin = 0", fmt.Sprintf(insert, 5, "PENDING", -3), "SET sql_log_bin = 1")
	s.verify(1, "0 delivered, 1:in_flight, 2:in_flight, 3:skipped, 4:missing", "--set", "source.mode=binlog",
		"--since", "1h", "--until", time.Now().Add(time.Minute).Format(time.RFC3339))
}

// switch-mode asks for this comparison before it marks pending rows unsent, and source.mode may be changed by then.
//
//tier:slow
func TestARowThatBinlogModeHasPassedIsNotInFlightForPolling(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	s.insert(1, "a")
	s.insertUnlogged(2, "a")
	s.relay()
	s.verify(1, "1 delivered, 2:missing")
	s.source = ", mode: poll"
	s.verify(6, "1 delivered, 2:unknown")
	s.prints(6, "add --set source.mode=binlog", "verify")
}

func TestOtherServers(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{sandbox.MySQLNoGTIDs, sandbox.MySQL57, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			o := setup{mysql: flavor.Shared(t)}
			if flavor == sandbox.MySQLNoGTIDs {
				o.source = ", position: file"
			}
			s := started(t, o)
			since := time.Now().Format(time.RFC3339Nano) // MySQL 5.7 and MariaDB log an earlier time for the first row
			s.insert(1, "a")
			s.insertUnlogged(2, "a")
			s.relay()
			s.insert(3, "a")
			s.verify(1, "1 delivered, 2:missing, 3:in_flight", "--since", "1h")
			s.sql("DELETE FROM outbox")
			s.prints(0, "from the binlog", "trace", "1")
			s.verify(0, "1 delivered, 3:in_flight", "--since", since, "--from", "binlog")
			s.run(0, "replay", "--since", since, "--yes")
			s.equal("records", s.contents(s.topic), "a=1 a=1 a=3")
		})
	}
}

func TestAPurgedBinlogProvesNothing(t *testing.T) {
	t.Parallel()
	s := started(t, setup{mysql: sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--default-time-zone=-05:00"}})})
	s.insert(1, "a")
	s.relay()
	s.insert(2, "a")
	// A binlog stays until the server notices that its last reader has gone.
	s.purgeBinlogs()
	s.verify(6, "1 delivered, 2:unknown", "--since", "1h")
	s.prints(6, "does not go back", "verify", "--since", "1h", "--from", "binlog")
	s.prints(1, "--from table", "replay", "--since", "1h", "--yes")
	s.prints(0, "records published: 2", "replay", "--since", "1h", "--from", "table", "--yes")
}

func TestATableWithBinaryIDsAndNoTimeColumn(t *testing.T) {
	t.Parallel()
	const id = "0199c0de-0000-7000-8000-00000000ab00"
	s := newSystem(t, setup{})
	s.sql("ALTER TABLE outbox MODIFY id BINARY(16), DROP created_at")
	s.relay()
	s.sql("INSERT INTO outbox (id, aggregate_id, payload) VALUES (UUID_TO_BIN('" + id + "'), 'a\x1b[2J', '1')")
	s.relay()
	s.verify(0, "1 delivered", "--since", "1h", "--from", "binlog")
	s.verify(0, "1 delivered", "--since", "1h")
	s.prints(6, "--time-column", "verify", "--since", "1h", "--from", "table")
	s.prints(0, "rule    tables[0]: topic "+s.topic+`, key a\x1b[2J`+"\nstatus  delivered\n"+
		"record  topic "+s.topic+", partition 0, offset 0\n", "trace", id)
	s.prints(1, "no row has id", "trace", "' OR ''='")
	s.sql("DELETE FROM outbox")
	s.verify(0, "1 delivered")
	s.prints(0, `"from":"binlog"`, "trace", strings.ToUpper(id), "--json")
}
