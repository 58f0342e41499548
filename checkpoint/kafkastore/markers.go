package kafkastore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/txn"
)

// Kafka 4.3 can drop the markers of a transaction; see package txn. A running publisher confirms each commit. This
// file repairs the last commit of one that stopped before it could.

var errOutcomeUnknown = errors.New("the coordinator does not report the transaction as committed")

// lastTransaction describes the id's last transaction, if it can have rows. If it is a commit that may lack markers,
// it first waits until they can be written: the fence that follows erases the outcome, which the next start would need.
func (s *Store) lastTransaction(ctx context.Context) (last txn.Last, err error) {
	if s.o.RowTopics == nil {
		return last, nil
	}
	err = s.withCoordinator(ctx, func(ctx context.Context) (err error) {
		last, err = s.id.Describe(ctx)
		return err
	})
	if err != nil || !last.DropsMarkers {
		return last, err
	}
	s.confirmed = s.confirmed && last.Own
	if s.confirmed || !last.Committed {
		return last, nil
	}
	err = s.cluster.retry(ctx, func() error {
		_, err := s.cluster.writablePartitions(ctx, s.o.RowTopics, true)
		return err
	})
	if err != nil {
		return last, fmt.Errorf("confirming the markers of the last commit, which Kafka 4.3 can drop: %w", err)
	}
	return last, nil
}

// lastAfterFence returns the last checkpoint, after writing the markers that the last commit lacks. It never repeats
// an abort, which could also remove rows of an earlier commit.
func (s *Store) lastAfterFence(ctx context.Context, l *leader, last txn.Last) (*checkpoint.Checkpoint, error) {
	latest, err := s.cluster.readAll(ctx, l)
	switch {
	case err != nil:
	case latest.Pending(s.producer.ID):
		var repaired bool
		repaired, err = s.repairCheckpoint(ctx)
		if repaired {
			latest, err = s.cluster.readAll(ctx, l)
			if err == nil && latest.Pending(s.producer.ID) {
				err = errors.New("the last checkpoint still has no commit marker")
			}
		}
	case last.DropsMarkers && !s.confirmed && (s.lastCommitted || last.Erased):
		err = s.repairRows(ctx)
	}
	if err != nil {
		return nil, err
	}
	s.confirmed = true
	return s.cluster.decode(ctx, l, latest)
}

// repairCheckpoint commits again if the checkpoint's own marker is missing. Otherwise the relay would resume from the
// checkpoint before, and duplicate the rows.
func (s *Store) repairCheckpoint(ctx context.Context) (repaired bool, err error) {
	var partitions map[string][]int32
	err = errOutcomeUnknown
	if s.lastCommitted {
		partitions, err = s.openPartitions(ctx, func(string) bool { return true })
	}
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	if err != nil {
		s.o.Logger.Warn("the broker lost the markers of a transaction; its rows may be delivered twice", "err", err)
		return false, nil
	}
	s.o.Logger.Warn("the broker lost the markers of a commit; committing it again", "topics", len(partitions))
	partitions[s.o.Topic] = []int32{0}
	err = s.commitAgain(ctx, partitions)
	return err == nil, err
}

// repairRows commits rows that have no marker although the checkpoint has one. If an earlier start erased the outcome,
// they may belong to an abort instead. They are then delivered twice, as the next commit would have it too.
func (s *Store) repairRows(ctx context.Context) error {
	partitions, err := s.openPartitions(ctx, s.o.RowTopics)
	if err != nil && !s.lastCommitted { // no commit is known to be unconfirmed
		return ctx.Err()
	}
	if err != nil || len(partitions) == 0 {
		return err
	}
	return s.commitAgain(ctx, partitions)
}

// commitAgain commits an empty transaction on the partitions and waits for its markers.
func (s *Store) commitAgain(ctx context.Context, partitions map[string][]int32) error {
	err := s.withTimeout(ctx, func(ctx context.Context) error { return s.id.Recommit(ctx, partitions) })
	if err != nil {
		return err
	}
	return s.fence(ctx)
}

// openPartitions returns, by topic, the partitions in which the producer has records without a marker. After a known
// commit it needs a leader for each, and includes those that it may not examine.
func (s *Store) openPartitions(ctx context.Context, wanted func(string) bool) (open map[string][]int32, err error) {
	c := s.cluster
	err = c.retry(ctx, func() error {
		byLeader, err := c.writablePartitions(ctx, wanted, s.lastCommitted)
		if err != nil {
			return err
		}
		open = map[string][]int32{}
		for addr, topics := range byLeader {
			err := c.at(ctx, addr, func(b *sarama.Broker) error { return s.addOpen(open, b, topics) })
			if err != nil && s.lastCommitted {
				return fmt.Errorf("listing the producers on broker %s: %w", addr, err)
			}
		}
		return nil
	})
	return open, err
}

// addOpen is openPartitions for the partitions that one broker leads.
func (s *Store) addOpen(open map[string][]int32, b *sarama.Broker, led []sarama.DescribeProducersRequestTopic) error {
	resp, err := b.DescribeProducers(&sarama.DescribeProducersRequest{Topics: led})
	if errors.Is(err, sarama.ErrUnsupportedVersion) && s.lastCommitted {
		for _, t := range led {
			open[t.Name] = append(open[t.Name], t.PartitionIndexes...)
		}
		return nil
	}
	if err != nil {
		return err
	}
	isOpen := func(p sarama.ProducerState) bool {
		return p.ProducerID == s.producer.ID && p.CurrentTxnStartOffset >= 0
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			denied := p.ErrorCode == sarama.ErrTopicAuthorizationFailed
			switch {
			case denied && s.lastCommitted, slices.ContainsFunc(p.ActiveProducers, isOpen):
				open[t.Name] = append(open[t.Name], p.PartitionIndex)
			case p.ErrorCode != sarama.ErrNoError && s.lastCommitted:
				return fmt.Errorf("topic %s: %w", t.Name, p.ErrorCode)
			}
		}
	}
	return nil
}

// writablePartitions returns the partitions of the wanted topics that the user may write, by the address of their
// leader. With all, a partition without a leader is an error.
func (c *cluster) writablePartitions(
	ctx context.Context, wanted func(string) bool, all bool,
) (map[string][]sarama.DescribeProducersRequestTopic, error) {
	req := sarama.NewMetadataRequest(c.o.Conn.Version, nil)
	req.IncludeTopicAuthorizedOperations = true
	var meta *sarama.MetadataResponse
	err := c.atAny(ctx, func(b *sarama.Broker) (err error) { meta, err = b.GetMetadata(req); return err })
	if err != nil {
		return nil, fmt.Errorf("fetching metadata: %w", err)
	}
	if !slices.ContainsFunc(meta.Topics, func(t *sarama.TopicMetadata) bool { return t.Name == c.o.Topic }) {
		return nil, errStale
	}
	addrs := map[int32]string{}
	for _, b := range meta.Brokers {
		addrs[b.ID()] = b.Addr()
	}
	byLeader := map[string][]sarama.DescribeProducersRequestTopic{}
	for _, t := range meta.Topics {
		ops := t.TopicAuthorizedOperations
		if t.IsInternal || !wanted(t.Name) || ops != unknownOperations && ops&mayWrite == 0 {
			continue
		}
		if t.Err != sarama.ErrNoError && all {
			return nil, fmt.Errorf("topic %s: %w", t.Name, t.Err)
		}
		led := map[string][]int32{}
		for _, p := range t.Partitions {
			if addr, ok := addrs[p.Leader]; ok {
				led[addr] = append(led[addr], p.ID)
			} else if all {
				return nil, fmt.Errorf("topic %s, partition %d: %w", t.Name, p.ID, sarama.ErrLeaderNotAvailable)
			}
		}
		for addr, partitions := range led {
			byLeader[addr] = append(byLeader[addr],
				sarama.DescribeProducersRequestTopic{Name: t.Name, PartitionIndexes: partitions})
		}
	}
	return byLeader, nil
}
