package publisher

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	needed := admin.Publishing("outbox.event.")
	needed.Prefixed = true
	login := conn.SASL{Mechanism: "scram-sha-512", User: "relay"}
	login.Secret = func(context.Context) (string, error) { return "unused", nil }
	advisor := settingsOf(t, Options{
		Brokers: []string{golden.Broker}, SASL: login,
		Relay: admin.Relay{Name: "orders", Needs: func() []admin.ACL { return []admin.ACL{needed} }},
	})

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
			{"Too many keys are parked", poison.ReasonParked, 412, ErrParkedKeys},
		} {
			s.Sample(c.title, func(tr *golden.Trouble) { tr.Poison = rejection(advisor, c.reason, c.size, c.err) })
		}
	})

	golden.Check(t, "40 Stalled topics", func(s *golden.Section) {
		const wholeTopic, brokersFault = true, false
		s.Sample("Three topics have lost their ACL", func(tr *golden.Trouble) {
			for _, topic := range []string{golden.Topic, "outbox.event.payment", "outbox.event.refund"} {
				addStall(tr, advisor, Stall{Topic: topic, Reason: StallNotAuthorized}, wholeTopic)
			}
		})
		for _, c := range []struct {
			title, reason string
			denied        bool
			err           error
		}{
			{"The topic does not exist", StallMissing, wholeTopic, nil},
			{"The user may not write", StallNotAuthorized, wholeTopic, nil},
			{"The user may not create the topic", StallCreation, wholeTopic, sarama.ErrTopicAuthorizationFailed},
			{"The topic cannot be created", StallCreation, wholeTopic, sarama.ErrInvalidReplicationFactor},
			{"A setting is not supported", StallConfiguration, wholeTopic, sarama.ErrUnsupportedCompressionType},
			{"A policy rejects the records", StallPolicy, wholeTopic, sarama.ErrPolicyViolation},
			{"A partition has no leader", StallNoLeader, brokersFault, nil},
			{"Too few replicas are in sync", StallReplicas, brokersFault, nil},
			{"There is no producer id", StallProducerID, brokersFault, sarama.ErrClusterAuthorizationFailed},
			{"The leader cannot be reached", StallUnreachable, brokersFault, golden.Refused()},
			{"The leader keeps failing", StallFailing, brokersFault, sarama.ErrKafkaStorageError},
		} {
			s.Sample(c.title, func(tr *golden.Trouble) {
				addStall(tr, advisor, Stall{Topic: golden.Topic, Reason: c.reason, Err: c.err}, c.denied)
			})
		}
		s.Sample("A poison row blocks a partition", func(tr *golden.Trouble) {
			tr.Poison = rejection(advisor, "refused", 412, sarama.ErrInvalidRecord)
			addStall(tr, advisor, Stall{Topic: golden.Topic, Reason: StallPoison}, brokersFault)
		})
		s.Wording("internal/sink", "AddSchemaWait")
		s.Wording("relay/hold", "AwaitSchema")
		s.Wording("relay", "whyBlocked")
	})

	golden.Check(t, "62 Possible losses and warnings in Kafka", func(s *golden.Section) {
		p, err := New(Options{Brokers: []string{golden.Broker}, Cluster: new(conn.Identity)}, IgnoringHooks())
		if err != nil {
			t.Fatal(err)
		}
		p.reportLostTopicLocked(golden.Topic, "new")
		p.reportTruncationLocked(golden.Topic, 2, fmt.Sprintf(wentBack, 8120, 8075))
		s.Loss("A topic was created again", p.losses[0])
		s.Loss("A partition has lost records", p.losses[1])
		s.Loss("A commit marker may be lost", loss.Loss{
			Reason: loss.KafkaMarker, Detail: golden.Unavailable, Topics: []string{golden.Topic},
		})
		s.Wording("internal/kafka/publisher", "collectLossesLocked")

		s.Problems("A quota applies", func() []problem.Problem { return []problem.Problem{quotaWarning} })
		s.Problems("Waiting records are getting too old", func() []problem.Problem {
			old := &topic{name: golden.Topic}
			old.limits.retention, old.limits.before = 7*24*time.Hour, time.Hour
			old.limits.beforeSetting = "message.timestamp.before.max.ms"
			return []problem.Problem{old.ageWarning()}
		})
	})
}

func rejection(advisor *settings, reason string, size int, err error) *poison.Poison {
	return advisor.poisonOf(&PoisonError{
		Reason: reason, Topic: golden.Topic, Partition: 2, Table: golden.Table, ID: "1042",
		Position: golden.Transaction + "#0", Size: size, Err: err,
	})
}

// addStall makes rows wait for a topic. Unless the topic itself is the cause, only one of its partitions is stalled.
func addStall(tr *golden.Trouble, advisor *settings, stalled Stall, denied bool) {
	const brokers, rows = 3, 52
	stalled.Since = golden.Began
	if !denied {
		stalled.Partitions = []int32{2}
	}
	if tr.Sink == nil {
		tr.Sink = &sink.Stats{Connected: []string{golden.Broker}, LastAnswer: golden.Began.Add(tr.Lasts)}
	}

	p := advisor.stallProblem(stalled, advisor.conn.Commands(advisor.Brokers), brokers)
	tr.Sink.Records, tr.Sink.OldestAge = tr.Sink.Records+rows, tr.Lasts
	tr.Sink.Stalled = append(tr.Sink.Stalled, p)
	tr.Stalls = append(tr.Stalls, sink.StalledTopic{
		Name: stalled.Topic, Count: 6, Partitions: stalled.Partitions, Isolated: true, Rejected: denied, Denied: denied,
		Records: rows, Oldest: golden.Began, OldestRow: sink.Row{Table: golden.Table, ID: "1042"},
	})
}
