package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// redrivenSite has a table o whose topic rejects large values, and a relay that parks keys.
type redrivenSite struct {
	markSite

	relay *e2e.Relay
	topic string
}

const redrivenStatuses = "SELECT GROUP_CONCAT(status ORDER BY id SEPARATOR ' ') FROM o"

// newRedrivenSite completes the rule of o with more keys.
func newRedrivenSite(t *testing.T, polls bool, columns, rule string) redrivenSite {
	t.Helper()
	k := sandbox.SharedKafka(t)
	s := redrivenSite{topic: k.NewTopic(t, 1, map[string]string{"max.message.bytes": "2000"})}
	destination := `topic: ` + s.topic + `, key: "{k}"`
	if strings.Contains(rule, "preset: debezium") {
		destination = "debezium: {topic_replacement: " + s.topic + "}"
	}
	o := e2e.SiteOptions{Kafka: k, Rules: fmt.Sprintf("  - {table: <database>.o, %s, %s,\n"+
		"     poison: {policy: dead_letter, park_keys: true, topic: %s}}\n", destination, rule, k.NewTopic(t, 1, nil))}
	if polls {
		s.markSite = newPollSite(t, o)
	} else {
		s.markSite = newMarkSite(t, o)
	}
	s.exec("CREATE TABLE o (id INT AUTO_INCREMENT PRIMARY KEY, k CHAR(1), v TEXT, " + columns + ");" +
		"GRANT SELECT, UPDATE, DELETE ON o TO <user>")
	s.relay = s.start("action: mark", "--set", "kafka.compression=none")
	waitActive(t, s.relay)
	return s
}

// redrive compresses the records, so that the topic accepts them.
func (s redrivenSite) redrive(code int, want string, args ...string) {
	s.t.Helper()
	expectCommand(s.t, s.relay, code, want, append([]string{"dead-letter", "redrive", "--set=kafka.compression=lz4"},
		args...)...)
}

// values returns the first character of each value in the topic.
func (s redrivenSite) values() string {
	s.t.Helper()
	var got strings.Builder
	o := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(s.t).Addrs(), Topics: []string{s.topic}}
	sandbox.Require(s.t, relaytest.Consume(testContext(s.t), o,
		func(m relaytest.Message) error { return got.WriteByte(m.Value[0]) }))
	return got.String()
}

const (
	redrivenColumns = "status CHAR(10) DEFAULT 'PENDING', attempts INT DEFAULT 0, published_at DATETIME"
	redrivenMark    = `preset: none, value: "{v}", after_publish: {action: mark}`
	redrivenID      = `, headers: [{name: id, value: "{id}"}]`
)

func TestRedrivenRowBecomesPublished(t *testing.T) {
	t.Parallel()
	const rewrittenStays, allStay = "PUBLISHED PUBLISHED FAILED FAILED", "FAILED FAILED FAILED FAILED"
	for name, c := range map[string]struct {
		polls      bool
		rule, want string
	}{
		"binlog":        {false, redrivenMark + redrivenID, rewrittenStays},
		"without an id": {false, redrivenMark, allStay}, // an earlier run has published the dead letters
		"poll":          {true, redrivenMark, rewrittenStays},
		"delete":        {true, `preset: none, value: "{v}", after_publish: {action: delete}`, "FAILED FAILED"},
		"value with a marked column": {
			false, `preset: none, value: "{v} {attempts}", after_publish: {action: mark}` + redrivenID, allStay,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRedrivenSite(t, c.polls, redrivenColumns, c.rule)
			s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('a', '2'), ('a', '3'), ('a', '4')")
			s.await(redrivenStatuses, "FAILED FAILED FAILED FAILED")
			s.exec("UPDATE o SET v = 'rewritten' WHERE id = 3")
			expectCommand(t, s.relay, 0, "1 dead letter discarded", "dead-letter", "discard", "0:3")
			s.redrive(0, "3 dead letters would be published", "--dry-run")
			s.redrive(0, "run redrive again to mark them", "--set=source.password=wrong")
			s.expect(redrivenStatuses, "FAILED FAILED FAILED FAILED")
			says := "2 rows marked"
			if c.want == allStay {
				says = "0 dead letters published"
			}
			s.redrive(0, says)
			s.expect(redrivenStatuses, c.want)
			s.expect("SELECT COUNT(*) FROM o WHERE (status = 'PUBLISHED') = (published_at IS NULL)", "0")
			if got := s.values(); got != "123" {
				t.Errorf("the topic has %s", got)
			}
		})
	}
}

func TestRedriveMarksRowsWhoseValueHoldsTheCommitTime(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, redrivenColumns, `preset: cloudevents, value: "{v}", after_publish: {action: mark},
     cloudevents: {mode: structured, type: e, subject: "{k}", data_content_type: text/plain}`)
	s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('a', '2')")
	s.await(redrivenStatuses, "FAILED FAILED")
	s.exec("UPDATE o SET v = 'rewritten' WHERE id = 2")
	s.redrive(0, "1 row marked")
	s.expect(redrivenStatuses, "PUBLISHED FAILED")
}

func TestRedriveLeavesRowsThatItCannotTellApart(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, redrivenColumns, redrivenMark)
	s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('a', '2'), ('a', '2'), ('a', '3'), ('a', '3')")
	s.await(redrivenStatuses, "FAILED FAILED FAILED FAILED FAILED")
	expectCommand(t, s.relay, 0, "1 dead letter discarded", "dead-letter", "discard", "0:2")
	s.redrive(0, "1 published dead letter matches no failed row")
	s.expect(redrivenStatuses, "PUBLISHED FAILED FAILED PUBLISHED PUBLISHED")
}

func TestRedriveLeavesASkippedRowThatEqualsAnEarlierDeadLetter(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, redrivenColumns, redrivenMark)
	s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000))")
	s.await(redrivenStatuses, "FAILED")
	s.redrive(0, "1 row marked")
	s.exec("SET sql_log_bin = 0; INSERT INTO o (k, v, status) VALUES ('a', REPEAT('1', 5000), 'FAILED');" +
		"SET sql_log_bin = 1")
	s.redrive(0, "1 row stays failed")
	s.expect(redrivenStatuses, "PUBLISHED FAILED")
}

func TestRedriveComparesATimeThatTheRowHolds(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, redrivenColumns, redrivenMark+redrivenID)
	const row = `('a', CONCAT('{"specversion":"1.0","time":"2020","data":', REPEAT('1', 5000), '}'))`
	s.exec("INSERT INTO o (k, v) VALUES " + row + ", " + row)
	s.await(redrivenStatuses, "FAILED FAILED")
	s.exec("UPDATE o SET v = REPLACE(v, '2020', '2021') WHERE id = 2")
	s.redrive(0, "1 row marked")
	s.expect(redrivenStatuses, "PUBLISHED FAILED")
}

func TestLaterRedriveMarksRowsOfThePresets(t *testing.T) {
	t.Parallel()
	const columns = redrivenColumns + `, aggregate_type CHAR(1) DEFAULT 't', aggregate_id CHAR(1) DEFAULT 'a',
		event_type CHAR(1) DEFAULT 'e', idempotency_key CHAR(9) DEFAULT 'i', payload JSON,
		created_at DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6),
		aggregatetype CHAR(1) DEFAULT 't', aggregateid CHAR(1) DEFAULT 'a', type CHAR(1) DEFAULT 'e'`
	for _, preset := range []string{"outbox", "debezium", "cloudevents"} {
		t.Run(preset, func(t *testing.T) {
			t.Parallel()
			s := newRedrivenSite(t, false, columns, "preset: "+preset+", after_publish: {action: mark}")
			s.exec("INSERT INTO o (k, payload) VALUES ('a', JSON_OBJECT('v', REPEAT('1', 5000))), ('a', '{}')")
			s.await(redrivenStatuses, "FAILED FAILED")
			s.redrive(0, "run redrive again to mark them", "--set=source.password=wrong")
			s.redrive(0, "2 rows marked")
			s.expect(redrivenStatuses, "PUBLISHED PUBLISHED")
		})
	}
}

func TestRedriveMarksRowsOfATableWithoutAFailedStatus(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, "published_at DATETIME", redrivenMark+redrivenID)
	s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('b', NULL), ('c', '3')")
	const published = "SELECT GROUP_CONCAT(id ORDER BY id) FROM o WHERE published_at IS NOT NULL"
	s.await(published, "3")
	s.redrive(1, "1 row marked")
	s.expect(published, "1,3")
}

func TestRowSetBackToPendingIsNotParkedBehindItself(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, true, redrivenColumns, redrivenMark)
	s.exec("INSERT INTO o (k, v) VALUES ('a', NULL), ('a', '2'), ('a', '3')")
	s.await(redrivenStatuses, "FAILED FAILED FAILED")
	const waiting = "SELECT COUNT(*) FROM o WHERE status IN ('PENDING', 'PROCESSING')"
	s.exec("UPDATE o SET v = IFNULL(v, '1'), status = 'PENDING' WHERE id <> 2") // the third must not overtake the second
	s.await(waiting, "0")
	s.expect(redrivenStatuses, "PUBLISHED FAILED FAILED")
	s.redrive(1, "3 dead letters wait for an earlier one")
	expectCommand(t, s.relay, 0, "1 dead letter discarded", "dead-letter", "discard", "0:0")
	s.redrive(0, "2 rows marked")
	waitStatus(t, s.relay, "the key is released", func(st status.Status) bool { return st.Sink.ParkedKeys == 0 })
	s.expect(redrivenStatuses, "PUBLISHED PUBLISHED PUBLISHED")
	if got := s.values(); got != "1233" {
		t.Errorf("the topic has %s", got)
	}
}

func TestRedriveDeletesNoRowThatKafkaHasInAnotherVersion(t *testing.T) {
	t.Parallel()
	const deletes = `preset: none, after_publish: {action: delete},
     headers: [{name: type, value: "{kind}"}, {name: "*", value: "{extra}"}], `
	const columns = redrivenColumns + `, kind CHAR(9) DEFAULT 'made', extra CHAR(20) DEFAULT '{"a": "b"}'`
	for name, c := range map[string]struct {
		polls               bool
		value, change, left string
	}{
		"rewritten header": {true, `"{v}"`, "UPDATE o SET kind = 'fixed' WHERE id = 1", "1"},
		"removed header":   {true, `"{v}"`, "UPDATE o SET extra = NULL WHERE id = 1", "1"},
		"rule for pending rows": {
			false, `"{v}", when: {status: [PENDING]}, otherwise: ignore`,
			"UPDATE o SET kind = 'fixed' WHERE id = 1", "1",
		},
		"value with a marked column": {true, `"{v} {attempts}"`, "UPDATE o SET v = 'fixed' WHERE id = 1", "1,2"},
		"another row with equal key and value": {false, `"{v}"`, "DELETE FROM o WHERE id = 2; SET sql_log_bin = 0;" +
			"INSERT INTO o (k, v, kind, status) VALUES ('a', '2', 'skipped', 'FAILED'); SET sql_log_bin = 1", "3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRedrivenSite(t, c.polls, columns, deletes+"value: "+c.value)
			s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('a', '2')")
			s.await(redrivenStatuses, "FAILED FAILED")
			s.exec(c.change)
			unmatched := "1 published dead letter matches no failed row"
			if c.left == "1,2" {
				unmatched = "2 published dead letters match no failed row"
			}
			s.redrive(0, unmatched)
			s.expect("SELECT GROUP_CONCAT(id ORDER BY id) FROM o", c.left)
		})
	}
}
