package inbox

import (
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"
)

// Lag returns the number of offsets that the group has yet to commit, over its topics and retry topics. Transaction
// markers count too, until their partition has been idle for 2 s. It uses the connections of Run if this Consumer is
// running, and otherwise connects to Kafka. It is bounded by the timeouts of Config.Kafka.
func (c *Consumer) Lag() (lag int64, err error) {
	err = c.withClient(func(client sarama.Client) error {
		spans, err := backlogs(client, c.config.Name, c.config.subscriptions()...)
		lag = 0
		for _, s := range spans {
			lag += s.end - s.next
		}
		return err
	})
	return lag, err
}

// withClient calls read with the client of Run, so that a periodic gauge does not log in to Kafka each time. If there
// is no such client, or read fails with it, read is called with a new client. The client of Run can be closed at any
// time, and its metadata or connections can be stale.
func (c *Consumer) withClient(read func(sarama.Client) error) error {
	if running := c.running.Load(); running != nil && read(*running) == nil {
		return nil
	}

	client, err := sarama.NewClient(c.config.Brokers, c.config.Kafka)
	if err != nil {
		return err
	}
	defer client.Close()
	return read(client)
}

// span holds the offsets [next, end) of a partition that a group has not committed.
type span struct {
	topic     string
	partition int32
	next, end int64
	committed int64 // negative if the group has no offset
}

// hasGap reports whether the group's offset is no longer in the log.
func (s *span) hasGap() bool { return s.committed >= 0 && s.committed != s.next }

func (c *Consumer) reportGap(s *span) {
	log := c.log.With("topic", s.topic, "partition", s.partition)
	switch {
	case !s.hasGap():
	case s.committed < s.next:
		log.Error("events may be lost: Kafka deleted these offsets before they were consumed; replay them from the outbox",
			"first_offset", s.committed, "last_offset", s.next-1)
	default:
		log.Error("events may be lost: the partition ends before the committed offset; reading it from its start",
			"committed_offset", s.committed, "end_offset", s.end)
	}
}

// openBacklog connects to Kafka and returns the group's spans. The caller closes the client.
func (c *Consumer) openBacklog(group string, topics ...string) (sarama.Client, []*span, error) {
	client, err := sarama.NewClient(c.config.Brokers, c.config.Kafka)
	if err != nil {
		return nil, nil, err
	}
	spans, err := backlogs(client, group, topics...)
	if err != nil {
		client.Close()
		return nil, nil, err
	}
	return client, spans, nil
}

// backlogs returns the group's spans in all partitions of the topics.
func backlogs(client sarama.Client, group string, topics ...string) ([]*span, error) {
	var all []*span
	for _, topic := range topics {
		spans, err := backlog(client, group, topic)
		if err != nil {
			return nil, fmt.Errorf("inbox: reading the offsets of group %s in topic %s: %w", group, topic, err)
		}
		all = append(all, spans...)
	}
	return all, nil
}

// backlog returns a span for each of the partitions, by default for all.
func backlog(client sarama.Client, group, topic string, partitions ...int32) (_ []*span, err error) {
	if len(partitions) == 0 {
		if partitions, err = client.Partitions(topic); err != nil {
			return nil, err
		}
	}
	offsets, err := fetchOffsets(client, group, map[string][]int32{topic: partitions})
	if err != nil {
		return nil, err
	}
	var spans []*span
	for _, partition := range partitions {
		committed := offsets.GetBlock(topic, partition)
		if committed == nil {
			return nil, sarama.ErrIncompleteResponse
		}
		if !errors.Is(committed.Err, sarama.ErrNoError) {
			return nil, committed.Err
		}
		s := &span{topic: topic, partition: partition, committed: committed.Offset}
		if s.next, err = client.GetOffset(topic, partition, sarama.OffsetOldest); err != nil {
			return nil, err
		}
		if s.end, err = client.GetOffset(topic, partition, sarama.OffsetNewest); err != nil {
			return nil, err
		}
		if committed.Offset <= s.end { // otherwise the log was truncated, and reading starts over
			s.next = max(s.next, committed.Offset)
		}
		spans = append(spans, s)
	}
	return spans, nil
}

// fetchOffsets waits up to Admin.Timeout for a coordinator that is loading its offsets, as one does after a restart
// and for a cluster's first group. sarama retries that error only Admin.Retry.Max times.
func fetchOffsets(client sarama.Client, group string, topics map[string][]int32) (*sarama.OffsetFetchResponse, error) {
	admin, err := sarama.NewClusterAdminFromClient(client) // closing it would close the client
	if err != nil {
		return nil, err
	}
	limits := client.Config().Admin
	deadline := time.Now().Add(limits.Timeout)
	for {
		last := time.Now().After(deadline)
		offsets, err := admin.ListConsumerGroupOffsets(group, topics)
		if last || !errors.Is(err, sarama.ErrOffsetsLoadInProgress) {
			return offsets, err
		}
		time.Sleep(limits.Retry.Backoff)
	}
}

// commit stores next as the offset of a group that has no members.
func (s *span) commit(client sarama.Client, group string) error {
	manager, err := sarama.NewOffsetManagerFromClient(group, client)
	if err != nil {
		return err
	}
	offset, err := manager.ManagePartition(s.topic, s.partition)
	if err != nil {
		return errors.Join(err, manager.Close())
	}
	offset.MarkOffset(s.next, "")  // moves forward only
	offset.ResetOffset(s.next, "") // moves back only
	// Closing the manager commits; closing the partition then returns the commit's errors.
	return errors.Join(manager.Close(), offset.Close())
}
