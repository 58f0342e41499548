//tier:long

package verify_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/kafka/republish"
)

func TestReplayRepeatsDeletedRowsOfARange(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	s.insert(1, "a")
	since := time.Now().Format(time.RFC3339Nano)
	s.insert(3, "a")
	s.insert(2, "a")
	until := time.Now().Format(time.RFC3339Nano)
	s.insert(4, "a")
	s.sql("DELETE FROM outbox")
	s.relay()
	before, err := os.ReadFile(s.checkpointPath())
	s.must(err)

	s.prints(0, "2 to topic "+s.topic, "replay", "--since", since, "--until", until, "--dry-run")
	s.prints(64, "--yes", "replay", "--since", since)
	s.prints(0, `"published":2`, "replay", "--since", since, "--until", until, "--yes", "--json")
	s.equal("records", s.contents(s.topic), "a=1 a=3 a=2 a=4 a=3 a=2")
	records := s.records(s.topic)
	original, again := records[1], records[4]
	s.equal("marker", again.Headers[4].Key, republish.Header)
	s.equal("headers", slices.Delete(again.Headers, 4, 5), original.Headers)
	s.equal("timestamp", again.Millis, original.Millis)
	s.equal("duplicates", s.verify(0, "4 delivered").Duplicates, 2)
	listed, _ := s.run(0, "verify", "--all")
	s.equal("named duplicates", strings.Count(listed, "): Kafka has 1 more record of this row"), 2)
	s.prints(0, "duplicate "+s.database+".outbox id 3 (topic "+s.topic+", partition 0, offset 1)", "verify", "--all")
	after, _ := os.ReadFile(s.checkpointPath())
	s.equal("checkpoint", after, before)
}

func TestReplayWhere(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{kafka: ", compression: none"})
	for i, key := range []string{"a", "b", "a", "a", ""} {
		s.insert(i+1, key)
	}
	other := s.broker.NewTopic(t, 1, map[string]string{"max.message.bytes": "2000"})
	began := time.Now()
	s.run(0, "replay", "--where", "aggregate_id = 'a' -- one key", "--topic", other, "--rate", "2", "--yes")
	if took := time.Since(began); took < time.Second {
		t.Errorf("three records at two per second took %v", took)
	}
	s.equal("records", s.contents(other), "a=1 a=3 a=4")
	s.prints(1, "null_key", "replay", "--where", "id > 3", "--yes")
	s.prints(0, "records published: 0", "replay", "--where", "TRUE", "--only-topic", other, "--yes")
	s.equal("records", s.contents(s.topic), "a=4")
	s.prints(1, "does not exist", "replay", "--where", "TRUE", "--topic", other+".absent", "--yes")
	s.sql("UPDATE outbox SET payload = JSON_QUOTE(REPEAT('x', 3000)) WHERE id = 1")
	s.prints(1, "too_large", "replay", "--where", "id = 1", "--topic", other, "--yes")
}

func TestWhereCannotWrite(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{})
	s.insert(1, "a")
	s.sql("CREATE TABLE notes (n INT PRIMARY KEY)",
		"CREATE FUNCTION note() RETURNS INT DETERMINISTIC BEGIN INSERT INTO notes VALUES (1); RETURN 1; END")
	s.prints(1, "READ ONLY", "replay", "--where", s.database+".note()", "--dry-run")
	s.prints(64, "only reads", "verify", "--where", "TRUE; DELETE FROM outbox")
}

func TestUsageErrors(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{})
	for want, args := range map[string][]string{
		"needs a range":    {"verify", "--repair", "--yes"},
		"not a time":       {"verify", "--since", "soon"},
		"in the future":    {"verify", "--since", "2999-01-01"},
		"--from must be":   {"verify", "--from", "kafka"},
		"needs --since":    {"replay", "--until", "1h"},
		"later than":       {"replay", "--since", "1h", "--until", "2h"},
		"--where is empty": {"replay", "--since", "1h", "--where", ""},
		"one id":           {"trace"},
	} {
		s.prints(64, want, args...)
	}
}

func TestARejectedRowDoesNotKeepARepairFromTheOthers(t *testing.T) {
	t.Parallel()
	s := started(t, setup{topicConfigs: map[string]string{"max.message.bytes": "1000"}})
	s.sql("SET sql_log_bin = 0",
		"INSERT INTO outbox (id, aggregate_id, payload) VALUES (1, 'a', JSON_QUOTE(TO_BASE64(RANDOM_BYTES(1024))))")
	s.insertUnlogged(2, "b")
	out, stderr := s.run(1, "verify", "--where", "id > 0", "--repair", "--yes")
	s.equal("the records", s.contents(s.topic), "b=2")
	if !strings.Contains(out, "published 1 of 2") || !strings.Contains(stderr, "too_large") {
		t.Error(out, stderr)
	}
}
