package kafkasink

import (
	"fmt"
	"strings"
	"time"

	"outbox-relay/internal/kafka/stall"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/kafka"
	"outbox-relay/relay/preflight"
)

// Isolator lets the relay keep stalled topics out of the way of the others.
func (s *Sink) Isolator() stall.Sink { return s.publisher.Isolator() }

// stallMessage says since when a topic is stalled, why, and what to do.
func (s *Sink) stallMessage(stall kafka.Stall) string {
	where := stall.Topic
	if n := len(stall.Partitions); n > 0 {
		where += fmt.Sprintf(" (%d of its partitions)", n)
	}
	since := stall.Since.UTC().Format(time.RFC3339)
	return quote.Terminal(fmt.Sprintf("since %s: topic %s %s", since, where, s.stallCause(stall)))
}

func (s *Sink) stallCause(stall kafka.Stall) string {
	o := &s.options
	brokers := strings.Join(o.Brokers, ",")
	create := preflight.CreateTopicCommand(brokers, stall.Topic, int(o.CreateTopics.Partitions), 0)
	switch stall.Reason {
	case kafka.StallMissing:
		if o.CreateTopics.ByBroker && !o.CreateTopics.Enabled {
			return "does not exist and the broker has not created it (auto.create.topics.enable); create it with: " + create
		}
		return "does not exist; create it with: " + create
	case kafka.StallCreation:
		return fmt.Sprintf("cannot be created: %v; correct kafka.create_topics (-1 uses the broker's default), "+
			"or create it with: %s", stall.Err, create)
	case kafka.StallNotAuthorized:
		return "is not writable by this user; allow it with: " +
			preflight.AllowWriteCommand(brokers, o.SASL.User, stall.Topic)
	case kafka.StallNoLeader:
		return "has no leader; start the brokers that hold its replicas"
	case kafka.StallReplicas:
		return "has fewer in-sync replicas than min.insync.replicas; start the missing brokers"
	case kafka.StallProducerID:
		return fmt.Sprintf("is waiting for a producer id: %v", stall.Err)
	case kafka.StallPoison:
		return "is blocked by a poison record, at which the relay halts"
	case kafka.StallFailing:
		return fmt.Sprintf("cannot be written: %v; see the log of its leader", stall.Err)
	case kafka.StallUnreachable:
		return fmt.Sprintf("cannot be written on its leader: %v", stall.Err)
	}
	return fmt.Sprintf("is rejecting records: %v", stall.Err)
}
