package e2e_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

const (
	redrivenDelete = `preset: none, value: "{v}", after_publish: {action: delete}` + redrivenID
	redrivenIDs    = "SELECT IFNULL(GROUP_CONCAT(id ORDER BY id), 'none') FROM o"
)

// coordinator returns the broker that has the redrive group, the group, and the dead-letter topic.
func (s redrivenSite) coordinator() (broker *sarama.Broker, group, topic string) {
	s.t.Helper()
	out, err := s.relay.Command(testContext(s.t), "dead-letter", "list", "--all", "--json")
	sandbox.Require(s.t, err)
	var letter struct {
		Relay string `json:"relay"`
		Topic string `json:"dead_letter_topic"`
	}
	sandbox.Require(s.t, json.NewDecoder(strings.NewReader(out.Stdout)).Decode(&letter))
	client, err := sarama.NewClient(sandbox.SharedKafka(s.t).Addrs(), nil)
	sandbox.Require(s.t, err)
	s.t.Cleanup(func() { _ = client.Close() })
	group = "outbox-relay." + letter.Relay + ".redrive"
	broker, err = client.Coordinator(group)
	sandbox.Require(s.t, err)
	return broker, group, letter.Topic
}

// resetOffset commits what "kafka-consumer-groups --reset-offsets" does: an offset without metadata.
func (s redrivenSite) resetOffset(offset int64) {
	s.t.Helper()
	s.commitOffset(offset, "")
}

func (s redrivenSite) commitOffset(offset int64, metadata string) {
	s.t.Helper()
	broker, group, topic := s.coordinator()
	req := &sarama.OffsetCommitRequest{Version: 6, ConsumerGroup: group, ConsumerGroupGeneration: -1}
	req.AddBlockWithLeaderEpoch(topic, 0, offset, -1, 0, metadata)
	resp, err := broker.CommitOffset(req)
	sandbox.Require(s.t, err)
	if code := resp.Errors[topic][0]; code != sarama.ErrNoError {
		s.t.Fatal(code)
	}
}

func (s redrivenSite) offsetMetadata() string {
	s.t.Helper()
	broker, group, topic := s.coordinator()
	resp, err := broker.FetchOffset(sarama.NewOffsetFetchRequest(sarama.V2_5_0_0, group, map[string][]int32{topic: {0}}))
	sandbox.Require(s.t, err)
	return resp.GetBlock(topic, 0).Metadata
}

func TestRedriveDeletesNoRowWhenTheMetadataOutlivesItsOffset(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, redrivenColumns, redrivenDelete)
	s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000))")
	s.await(redrivenStatuses, "FAILED")
	s.redrive(0, "run redrive again to mark them", "--set=source.password=wrong")
	metadata := s.offsetMetadata()
	s.commitOffset(1, metadata) // the control: nothing has changed
	s.redrive(0, "1 row marked")

	// A truncation leaves the same state: the offset and its metadata, with another message before the offset.
	t.Run("truncated", func(t *testing.T) {
		t.Parallel()
		s := newRedrivenSite(t, false, redrivenColumns, redrivenDelete)
		s.exec("INSERT INTO o (k, v) VALUES ('b', REPEAT('2', 5000))")
		s.await(redrivenStatuses, "FAILED")
		s.commitOffset(1, metadata)
		expectCommand(t, s.relay, 0, "does not fit what redrive has stored", "dead-letter", "list")
		s.redrive(0, "1 row stays failed")
		s.expect(redrivenIDs, "1")
	})
	t.Run("moved", func(t *testing.T) {
		t.Parallel()
		s := newRedrivenSite(t, false, redrivenColumns, redrivenDelete)
		s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('b', REPEAT('2', 5000))")
		s.await(redrivenStatuses, "FAILED FAILED")
		expectCommand(t, s.relay, 0, "1 dead letter discarded", "dead-letter", "discard", "0:0")
		s.commitOffset(2, s.offsetMetadata())
		s.exec("INSERT INTO o (k, v) VALUES ('c', REPEAT('3', 5000))")
		s.await(redrivenStatuses, "FAILED FAILED FAILED")
		s.redrive(0, "1 row marked")
		s.redrive(0, "1 row stays failed") // the new metadata does not cover the gap
		s.expect(redrivenIDs, "1,2")
	})
}

func TestRedriveDeletesNoRowThatAnOffsetResetPassed(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, redrivenColumns, redrivenDelete)
	s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('b', REPEAT('2', 5000)), ('c', REPEAT('3', 5000))")
	s.await(redrivenStatuses, "FAILED FAILED FAILED")
	s.resetOffset(1)
	expectCommand(t, s.relay, 0, "1 dead letter discarded", "dead-letter", "discard", "0:1")
	s.redrive(0, "run redrive again to mark them", "--set=source.password=wrong")
	s.redrive(0, "0 dead letters published")
	if got := s.values(); got != "3" {
		t.Errorf("the topic has %s", got)
	}
	s.expect(redrivenIDs, "1,2")
	s.resetOffset(3) // erases the discard
	s.redrive(0, "2 rows stay failed")
	s.expect(redrivenIDs, "1,2")
	s.resetOffset(0)
	s.redrive(0, "2 rows marked")
	s.expect(redrivenIDs, "none")
}

func TestRedriveDeletesNoRowWithAnotherPartitionOrTimestamp(t *testing.T) {
	t.Parallel()
	for name, rule := range map[string]string{"partition": "partition: n", "partition key": `partition_key: "{n}"`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRedrivenSite(t, false, redrivenColumns+", n INT DEFAULT 0", redrivenDelete+", "+rule)
			s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('b', REPEAT('2', 5000))")
			s.await(redrivenStatuses, "FAILED FAILED")
			s.exec("UPDATE o SET n = 1 WHERE id = 1")
			s.redrive(0, "2 dead letters published")
			s.expect(redrivenIDs, "1")
		})
	}
	t.Run("timestamp", func(t *testing.T) {
		t.Parallel()
		s := newRedrivenSite(t, false, redrivenColumns+", n BIGINT", redrivenDelete+", timestamp: n")
		acceptAge := func(millis string) {
			settings := map[string]string{"message.timestamp.before.max.ms": millis}
			alterTopics(t, sandbox.SharedKafka(t), settings, s.topic)
		}
		acceptAge("3600000")
		const yesterday = "(UNIX_TIMESTAMP() - 86400) * 1000"
		s.exec("INSERT INTO o (k, v, n) VALUES ('a', '1', " + yesterday + "), ('b', '2', " + yesterday + ")")
		s.await(redrivenStatuses, "FAILED FAILED")
		s.exec("UPDATE o SET n = UNIX_TIMESTAMP() * 1000 WHERE id = 1")
		acceptAge("864000000")
		s.redrive(0, "2 dead letters published")
		s.expect(redrivenIDs, "1")
	})
}

func TestAdviceOfRedriveDiscardsOnlyWhatItReported(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, redrivenColumns, redrivenDelete)
	s.exec("INSERT INTO o (k, v) VALUES ('a', NULL), ('b', NULL)")
	s.await(redrivenStatuses, "FAILED FAILED")
	out, err := s.relay.Command(testContext(t), "dead-letter", "redrive")
	sandbox.Require(t, err)
	_, advice, ok := strings.Cut(out.Stderr, "discard 2 rows with: outbox-relay ")
	if !ok {
		t.Fatalf("no advice: %+v", out)
	}
	s.exec("INSERT INTO o (k, v) VALUES ('c', NULL)")
	s.await(redrivenStatuses, "FAILED FAILED FAILED")
	expectCommand(t, s.relay, 0, "2 dead letters discarded", strings.Fields(advice)...)
	s.redrive(1, "1 cannot be published")
}

func TestAdviceOfRedrivePublishesACorrectedRow(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, redrivenColumns, redrivenDelete)
	s.exec("INSERT INTO o (k, v) VALUES ('a', NULL)")
	s.await(redrivenStatuses, "FAILED")
	out, err := s.relay.Command(testContext(t), "dead-letter", "redrive")
	sandbox.Require(t, err)
	_, advice, ok := strings.Cut(out.Stderr, "and run: outbox-relay ")
	if !ok {
		t.Fatalf("no advice: %+v", out)
	}
	advice, _, _ = strings.Cut(advice, ";")
	s.exec("UPDATE o SET v = 'corrected'")
	expectCommand(t, s.relay, 0, "is resolved", append(strings.Fields(advice), "--yes")...)
	s.await("SELECT COUNT(*) FROM o", "0")
	s.redrive(0, "0 dead letters published, 0 cannot be published")
}
