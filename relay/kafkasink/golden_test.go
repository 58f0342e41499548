package kafkasink

import (
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	needed := admin.Publishing("outbox.event.")
	needed.Prefixed = true
	sink := &Sink{options: publisher.Options{
		Brokers: []string{golden.Broker}, SASL: conn.SASL{Mechanism: "scram-sha-512", User: "relay"},
		Relay: admin.Relay{Name: "orders", Needs: func() []admin.ACL { return []admin.ACL{needed} }},
	}}

	golden.Check(t, "21 Records that Kafka rejects", func(s *golden.Section) {
		for _, c := range []struct {
			title, reason string
			size          int
			err           error
		}{
			{"The record is too large", "too_large", 1_500_000, admin.TopicLimitError{Err: sarama.ErrMessageSizeTooLarge}},
			{
				"The record is too large only without compression", "too_large", 1_500_000,
				admin.TopicLimitError{Err: sarama.ErrMessageSizeTooLarge, FitsWithGzip: true},
			},
			{"The timestamp is too old", "invalid_timestamp", 412, sarama.ErrInvalidTimestamp},
			{"The broker finds the record invalid", "refused", 412, sarama.ErrInvalidRecord},
			{"Too many keys are parked", publisher.ReasonParked, 412, publisher.ErrParkedKeys},
		} {
			s.Sample(c.title, func(tr *golden.Trouble) { tr.Poison = rejection(sink, c.reason, c.size, c.err) })
		}
	})

	golden.Check(t, "40 Stalled topics", func(s *golden.Section) {
		const wholeTopic, brokersFault = true, false
		s.Sample("Three topics have lost their ACL", func(tr *golden.Trouble) {
			for _, topic := range []string{golden.Topic, "outbox.event.payment", "outbox.event.refund"} {
				addStall(tr, sink, publisher.Stall{Topic: topic, Reason: publisher.StallNotAuthorized}, wholeTopic)
			}
		})
		for _, c := range []struct {
			title, reason string
			denied        bool
			err           error
		}{
			{"The topic does not exist", publisher.StallMissing, wholeTopic, nil},
			{"The user may not write", publisher.StallNotAuthorized, wholeTopic, nil},
			{"The user may not create the topic", publisher.StallCreation, wholeTopic, sarama.ErrTopicAuthorizationFailed},
			{"The topic cannot be created", publisher.StallCreation, wholeTopic, sarama.ErrInvalidReplicationFactor},
			{"A setting is not supported", publisher.StallConfiguration, wholeTopic, sarama.ErrUnsupportedCompressionType},
			{"A policy rejects the records", publisher.StallPolicy, wholeTopic, sarama.ErrPolicyViolation},
			{"A partition has no leader", publisher.StallNoLeader, brokersFault, nil},
			{"Too few replicas are in sync", publisher.StallReplicas, brokersFault, nil},
			{"There is no producer id", publisher.StallProducerID, brokersFault, sarama.ErrClusterAuthorizationFailed},
			{"The leader cannot be reached", publisher.StallUnreachable, brokersFault, golden.Refused()},
			{"The leader keeps failing", publisher.StallFailing, brokersFault, sarama.ErrKafkaStorageError},
		} {
			s.Sample(c.title, func(tr *golden.Trouble) {
				addStall(tr, sink, publisher.Stall{Topic: golden.Topic, Reason: c.reason, Err: c.err}, c.denied)
			})
		}
		s.Sample("A poison row blocks a partition", func(tr *golden.Trouble) {
			tr.Poison = rejection(sink, "refused", 412, sarama.ErrInvalidRecord)
			addStall(tr, sink, publisher.Stall{Topic: golden.Topic, Reason: publisher.StallPoison}, brokersFault)
		})
		s.Wording("relay", "awaitSchema")
		s.Wording("relay", "whyBlocked")
	})
}

func rejection(sink *Sink, reason string, size int, err error) *poison.Poison {
	return sink.relayPoison(&publisher.PoisonError{
		Reason: reason, Topic: golden.Topic, Partition: 2, Table: golden.Table, ID: "1042",
		Position: golden.Transaction + "#0", Size: size, Err: err,
	})
}

// addStall makes rows wait for a topic. Unless the topic itself is the cause, only one of its partitions is stalled.
func addStall(tr *golden.Trouble, out *Sink, stalled publisher.Stall, denied bool) {
	const brokers, rows = 3, 52
	stalled.Since = golden.Began
	if !denied {
		stalled.Partitions = []int32{2}
	}
	if tr.Sink == nil {
		tr.Sink = &sink.Stats{Connected: []string{golden.Broker}, LastAnswer: golden.Began.Add(tr.Lasts)}
	}

	p := out.stallProblem(stalled, brokers)
	tr.Sink.Records, tr.Sink.OldestAge = tr.Sink.Records+rows, tr.Lasts
	tr.Sink.Stalled = append(tr.Sink.Stalled, p)
	tr.Stalls = append(tr.Stalls, sink.StalledTopic{
		Name: stalled.Topic, Count: 6, Partitions: stalled.Partitions, Isolated: true, Rejected: denied, Denied: denied,
		Records: rows, Oldest: golden.Began, OldestRow: sink.Row{Table: golden.Table, ID: "1042"},
	})
}
