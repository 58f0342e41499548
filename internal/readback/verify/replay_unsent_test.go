//tier:long

package verify_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
)

const oversized = "JSON_QUOTE(TO_BASE64(RANDOM_BYTES(1024)))"

var smallMessages = map[string]string{"max.message.bytes": "1000"}

func sinceNow() string { return "--since=" + time.Now().Format(time.RFC3339Nano) }

// unsent runs a replay that leaves out rows. It returns their ids by reason, and the arguments of the first step.
func (s *system) unsent(published int, args ...string) (ids map[string]string, step []string) {
	s.Helper()
	out, text := s.run(1, append([]string{"replay", "--yes", "--json"}, args...)...)
	var result struct {
		Published int
		Unsent    []struct {
			Reason string
			IDs    []string
		}
	}
	if json.Unmarshal([]byte(out), &result) != nil || result.Published != published {
		s.Fatalf("want %d records published:\n%.2000s\n%.5000s", published, out, text)
	}

	ids = map[string]string{}
	for _, u := range result.Unsent {
		ids[u.Reason] = loss.NewIDs(u.IDs...).String()
	}
	_, command, _ := strings.Cut(text, "run: outbox-relay ")
	command, _, _ = strings.Cut(command, "\n")
	return ids, append(strings.Fields(command), "-y")
}

func TestReplayPassesAnOversizedInsertThatWasCorrected(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{rule: defaultRule + ", after_publish: {action: delete}"})
	since, copies := sinceNow(), s.broker.NewTopic(t, 1, smallMessages)
	s.insert(1, "a")
	s.sql("INSERT INTO outbox (id, aggregate_id, payload) VALUES (2, 'a', " + oversized + ")")
	s.insert(3, "a")

	ids, step := s.unsent(2, since, "--topic", copies)
	s.equal("unsent", ids, map[string]string{"too_large": "2"})
	s.sql("UPDATE outbox SET payload = '2' WHERE id = 2")
	s.run(0, step...)
	s.equal("copies", s.contents(copies), "a=1 a=3 a=2")

	s.run(0, "replay", since, "--topic", copies, "--yes")
	s.equal("copies with the table's row", s.contents(copies), "a=1 a=3 a=2 a=1 a=2 a=3")
	s.equal("the rule's topic", s.contents(s.topic), "")
	s.equal("rows after a copy", s.statusList(), "PENDING,PENDING,PENDING")
}

func TestReplayNamesThousandsOfRowsWhateverTheReason(t *testing.T) {
	t.Parallel()
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"id": 1, "version": 1, "schema": "\"string\""}`)
	}))
	defer registry.Close()
	s := newSystem(t, setup{
		topicConfigs: smallMessages, rule: `topic: "$TOPIC{event_type}", schema: {format: avro}`,
		top: fmt.Sprintf("schema_registry: {url: %q}", registry.URL),
	})
	since := sinceNow()
	const insert = "INSERT INTO outbox (id, aggregate_id, event_type, payload) "
	for i, bad := range []string{
		`NULL, '', '"v"'`, `'a', '!', '"v"'`, `'a', '.typo', '"v"'`, `'a', '', '[]'`, `'a', '', ` + oversized,
	} {
		s.sql(fmt.Sprintf(insert+"WITH RECURSIVE s (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s WHERE n < 999) "+
			"SELECT %d + n, %s FROM s", 2000*i+1000, bad),
			fmt.Sprintf(insert+`VALUES (%d, 'a', '', '"v"')`, 2000*i+2000))
	}

	for _, from := range []string{"binlog", "table"} {
		ids, _ := s.unsent(5, since, "--from", from)
		s.equal("unsent from the "+from, ids, map[string]string{
			"null_key": "1000..1999", "invalid_topic": "3000..3999", "no_topic": "5000..5999",
			"schema_mismatch": "7000..7999", "too_large": "9000..9999",
		})
	}
	s.equal("records", len(s.records(s.topic)), 10)

	// The sound INSERTs keep their values.
	s.sql("UPDATE outbox SET aggregate_id = 'a', event_type = '', payload = JSON_QUOTE(CONCAT(id))")
	s.run(0, "replay", since, "--only-topic", s.topic, "--yes")
	replayed := s.records(s.topic)[10:]
	s.equal("records after the correction", len(replayed), 5005)
	for i, m := range replayed {
		want := strconv.Itoa(1000 + i/1001*2000 + i%1001)
		if i%1001 == 1000 {
			want = "v"
		}
		if !strings.HasSuffix(string(m.Value), want) {
			t.Fatalf("record %d is %q, want %q", i, m.Value, want)
		}
	}
}

func TestReplayPrintsNoCommandForRowsThatAreDeletedOrWhoseIDsAreReused(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{topicConfigs: smallMessages})
	since := sinceNow()
	s.sql("INSERT INTO outbox (id, aggregate_id, payload) VALUES (1, NULL, '1'), (2, NULL, '2'), (3, 'a', "+oversized+")",
		"DELETE FROM outbox")
	until := "--until=" + time.Now().Format(time.RFC3339Nano)
	s.insert(2, "another")

	ids, step := s.unsent(0, since, until)
	s.equal("unsent", ids, map[string]string{"null_key": "1..2", "too_large": "3"})
	s.equal("the arguments of a step", step, []string{"-y"})
}

func TestReplaySendsAnInsertThatFitsAfterCompression(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{topicConfigs: smallMessages, kafka: ", compression: gzip"})
	since := sinceNow()
	s.sql("INSERT INTO outbox (aggregate_id, payload) VALUES ('a', JSON_QUOTE(REPEAT('x', 5000)))",
		"UPDATE outbox SET payload = '0'")

	s.run(0, "replay", since, "--yes")
	s.equal("size", len(s.records(s.topic)[0].Value), 5002)
}

func TestReplaySaysThatErasedValuesReturn(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{})
	since := sinceNow()
	s.insert(1, "a")
	s.sql("UPDATE outbox SET payload = '0'")

	s.prints(0, "erased later will be published again; to send the current values, use --from table", "replay", since,
		"--yes")
	out, _ := s.run(0, "replay", since, "--from", "table", "--yes")
	s.equal("said of the table", strings.Contains(out, "erased later"), false)
	s.equal("records", s.contents(s.topic), "a=1 a=0")
}

func TestReplayReachesBackBeforeANewColumn(t *testing.T) {
	t.Parallel()
	// The row's rule has an index that today's rules lack, and the publisher looks rules up for this timestamp.
	s := newSystem(t, setup{
		rule:  defaultRule + `, when: {event_type: Other}}, {table: "$DB.outbox", ` + defaultRule,
		kafka: ", timestamp: publish",
	})
	s.relay()
	since := sinceNow()
	s.insert(1, "a")
	s.relay()
	s.sql("ALTER TABLE outbox ADD tenant CHAR(1) DEFAULT 't'")
	s.rule = defaultRule + `, key: "{tenant}"`
	s.insert(2, "a")
	s.relay()

	s.prints(0, "the rules of that time", "replay", since, "--yes")
	s.equal("records", s.contents(s.topic), "a=1 t=2 a=1 t=2")

	s.run(0, "replay", since, "--set=checkpoint.path=absent", "--yes")
	s.equal("records without a history", s.contents(s.topic), "a=1 t=2 a=1 t=2 t=1 t=2")

	s.rule = defaultRule + `, key: "{misspelled}"`
	s.prints(1, "(columns): 2", "replay", since, "--dry-run")
}

func TestReplayOfUpdatedRowsKeepsOneThatKafkaRejects(t *testing.T) {
	t.Parallel()
	s := started(t, setup{topicConfigs: smallMessages})
	s.sql("BEGIN")
	s.insert(1, "a")
	s.insert(2, "a")
	s.sql("UPDATE outbox SET payload = IF(id = 1, "+oversized+", '20')", "COMMIT")
	s.relay()
	s.rule += ", after_publish: {action: delete}"

	ids, step := s.unsent(1, "--updated")
	s.equal("unsent", ids, map[string]string{"too_large": "1"})
	s.equal("rows", s.statusList(), "PENDING,PENDING")

	s.sql("UPDATE outbox SET payload = '10' WHERE id = 1")
	s.run(0, step...)
	s.equal("records", s.contents(s.topic), "a=1 a=2 a=20 a=10 a=20")
}
