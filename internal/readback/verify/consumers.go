package verify

import (
	"context"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
)

// Consumer is a consumer group's progress in the partition of one record.
type Consumer struct {
	Group string `json:"group"`
	// Passed is set if the committed offset is after the record.
	Passed bool `json:"passed"`
	// Stopped is set if the group has no members.
	Stopped bool `json:"stopped"`
	// Committed and Lag are nil if the group has committed nothing in the partition.
	Committed *int64 `json:"committed_offset"`
	Lag       *int64 `json:"lag"`
}

// topicGroups are the consumer groups of a topic, and its end offsets.
type topicGroups struct {
	groups           []kafkaread.Group
	opaqueGroupNames []string // the names of those that may read it
	endOffsets       []int64
}

// addConsumers completes the rows that have a record. The trace stands without them, so a failure is a note.
func (v *Verifier) addConsumers(ctx context.Context, trace *Trace) {
	topics, found, notes := map[string]topicGroups{}, false, len(trace.Notes)
	consumersOf := func(at Location) []Consumer {
		t, known := topics[at.Topic]
		if !known {
			var err error
			if t, err = v.loadConsumerGroups(ctx, at.Topic); err != nil {
				trace.Notes = append(trace.Notes, fmt.Sprintf("the list of consumer groups for topic %s may be incomplete: %v",
					at.Topic, err))
			}
			if len(t.opaqueGroupNames) > 0 {
				trace.Notes = append(trace.Notes, fmt.Sprintf("share and streams groups may read topic %s, "+
					"but their progress cannot be seen: %s", at.Topic, strings.Join(t.opaqueGroupNames, ", ")))
			}
			topics[at.Topic] = t
		}
		found = found || len(t.groups) > 0
		return t.consumersOf(at)
	}
	for i := range trace.Rows {
		if row := &trace.Rows[i]; row.Record != nil && (row.Status == Delivered || row.Status == Different) {
			row.Consumers = consumersOf(*row.Record)
		}
	}
	for i := range trace.Records {
		trace.Records[i].Consumers = consumersOf(trace.Records[i].Location)
	}
	if found {
		trace.Notes = append(trace.Notes, "a committed offset does not prove that the consumer processed the event; "+
			"groups that this Kafka user is not allowed to Describe are not shown")
	} else if len(topics) > 0 && len(trace.Notes) == notes {
		trace.Notes = append(trace.Notes, "no consumer group was found for the topic, but this Kafka user sees only the "+
			"groups that it is allowed to Describe; outbox-relay config grants prints that optional ACL")
	}
}

func (v *Verifier) loadConsumerGroups(ctx context.Context, topic string) (topicGroups, error) {
	v.Progress.Begin("reading the consumer groups of topic " + topic)
	groups, incomplete := v.Cluster.Groups(ctx, topic)
	partitions, err := v.Cluster.Partitions(ctx, topic)
	if err != nil {
		return topicGroups{}, err
	}
	ends, err := v.Cluster.Offsets(ctx, topic, partitions, sarama.OffsetNewest)
	if err != nil {
		return topicGroups{}, err
	}
	t := topicGroups{endOffsets: ends}
	for _, g := range groups {
		if g.Opaque {
			t.opaqueGroupNames = append(t.opaqueGroupNames, g.Name)
		} else {
			t.groups = append(t.groups, g)
		}
	}
	return t, incomplete
}

func (t topicGroups) consumersOf(at Location) (consumers []Consumer) {
	for _, g := range t.groups {
		c := Consumer{Group: g.Name, Stopped: g.Members == 0}
		if next, ok := g.Committed[at.Partition]; ok && int(at.Partition) < len(t.endOffsets) {
			c.Passed, c.Committed, c.Lag = next > at.Offset, &next, new(max(t.endOffsets[at.Partition]-next, 0))
		}
		consumers = append(consumers, c)
	}
	return consumers
}
