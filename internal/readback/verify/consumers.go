package verify

import (
	"context"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
)

// The trace command follows a row to its record in Kafka. This file adds the last step: which consumer groups have read
// past that record. It compares each group's committed offset with the record's offset. For example, a group that has
// committed offset 43 has passed the record at offset 42. Verifier.Trace calls addConsumers once the records are found.

// Consumer is a consumer group's progress in the partition of one record.
type Consumer struct {
	Group string `json:"group"`
	// Passed is set if the group's committed offset is after the record.
	Passed bool `json:"passed"`
	// Stopped is set if the group has no members.
	Stopped bool `json:"stopped"`
	// Committed is the group's committed offset, and Lag is the distance from there to the end of the partition. Both are
	// nil if the group has committed nothing in the partition.
	Committed *int64 `json:"committed_offset"`
	Lag       *int64 `json:"lag"`
}

// topicGroups has the consumer groups of one topic, and the topic's end offsets.
type topicGroups struct {
	groups           []kafkaread.Group
	opaqueGroupNames []string // share and streams groups that may read the topic, and whose offsets are not visible
	endOffsets       []int64  // by partition
}

// addConsumers sets the Consumers of each traced record, and of each traced row that has a record of its own. The trace
// is useful without them, so an error only adds a note.
func (v *Verifier) addConsumers(ctx context.Context, trace *Trace) {
	topics, found, notes := map[string]topicGroups{}, false, len(trace.Notes)

	// consumersOf loads the groups of each topic only once.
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
		// No group was found, and no note above explains why.
		trace.Notes = append(trace.Notes, "no consumer group was found for the topic, but this Kafka user sees only the "+
			"groups that it is allowed to Describe; outbox-relay config grants prints that optional ACL")
	}
}

// loadConsumerGroups reads the groups of a topic. If only some groups could be read, it returns those groups together
// with the error.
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

// consumersOf returns the progress of each group relative to the record at the given location.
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
