package kafkaread

import (
	"context"
	"errors"
	"slices"

	"github.com/IBM/sarama"
)

// listOffsetsVersion is that of Kafka 2.0.
const listOffsetsVersion = 3

// Offsets is Offset for the first n partitions of a topic. It sends one request to each of their leaders.
func (c *Cluster) Offsets(ctx context.Context, topic string, n int32, millis int64) ([]int64, error) {
	offsets := make([]int64, n)
	err := c.retry(ctx, topic, func() error {
		led := map[*sarama.Broker][]int32{}
		for partition := range n {
			leader, err := c.client.Leader(topic, partition)
			if err != nil {
				return err
			}
			led[leader] = append(led[leader], partition)
		}
		for leader, partitions := range led {
			if err := listOffsets(leader, topic, partitions, millis, offsets); err != nil {
				return err
			}
		}
		return nil
	})
	return offsets, err
}

func listOffsets(leader *sarama.Broker, topic string, partitions []int32, millis int64, offsets []int64) error {
	req := &sarama.OffsetRequest{Version: listOffsetsVersion}
	for _, partition := range partitions {
		req.AddBlock(topic, partition, millis, 1)
	}
	resp, err := leader.GetAvailableOffsets(req)
	if err != nil {
		leader.Close() // a late response would be matched to the next request
		return err
	}
	for _, partition := range partitions {
		block := resp.GetBlock(topic, partition)
		if block == nil {
			return sarama.ErrIncompleteResponse
		}
		if block.Err != sarama.ErrNoError {
			return block.Err
		}
		offsets[partition] = block.Offset
	}
	return nil
}

// Range is the offsets with From <= offset < End.
type Range struct{ From, End int64 }

// ReadAll is Read for a range of each partition of a topic. The partitions of a broker share their requests, so only
// the records of each one are in order. hidden has an ErrOpenTransaction for each partition that was read in part.
func (c *Cluster) ReadAll(
	ctx context.Context, topic string, ranges []Range, visit func(*sarama.ConsumerMessage) error,
) (hidden []error, err error) {
	hidden = make([]error, len(ranges))
	readers := make([]*Reader, len(ranges))
	led := map[*sarama.Broker][]*Reader{}
	for n, part := range ranges {
		readers[n] = &Reader{Topic: topic, Partition: int32(n), LeaderEpoch: -1, Next: part.From, limit: scanBytes}
		if leader, err := c.client.Leader(topic, int32(n)); err == nil && part.From < part.End {
			led[leader] = append(led[leader], readers[n])
		}
	}
	fetch := func(ctx context.Context, out chan<- []*sarama.ConsumerMessage) error {
		for leader, its := range led {
			fetchTogether(ctx, leader, its, ranges, out)
		}
		for n, r := range readers { // what is left needs retries or patience
			err := c.fetchUntil(ctx, r, ranges[n].End, out)
			if errors.Is(err, ErrOpenTransaction) {
				hidden[n] = err
			} else if err != nil {
				return err
			}
		}
		return ctx.Err()
	}
	return hidden, visitFetched(ctx, fetch, func(m *sarama.ConsumerMessage) error {
		if m.Offset >= ranges[m.Partition].End {
			return nil
		}
		return visit(m)
	})
}

// fetchTogether advances the readers of one broker towards their ends, for as long as any of them makes progress.
func fetchTogether(
	ctx context.Context, leader *sarama.Broker, readers []*Reader, ranges []Range, out chan<- []*sarama.ConsumerMessage,
) {
	for moved := true; moved && len(readers) > 0; {
		req := newFetch(scanBytes, sarama.ReadCommitted)
		for _, r := range readers {
			req.AddBlock(r.Topic, r.Partition, r.Next, scanBytes, r.LeaderEpoch)
		}
		resp, err := leader.Fetch(req)
		if err != nil {
			leader.Close() // a late response would be matched to the next request
			return
		}
		shared := func(*sarama.FetchRequest) (*sarama.FetchResponse, error) { return resp, nil }
		var messages []*sarama.ConsumerMessage
		moved = false
		for _, r := range readers {
			attempt := *r
			more, _, err := attempt.Committed(shared)
			if err == nil && attempt.Next > r.Next {
				r.Next = attempt.Next
				messages = append(messages, more...)
				moved = true
			}
		}
		select {
		case out <- messages:
		case <-ctx.Done():
			return
		}
		readers = slices.DeleteFunc(readers, func(r *Reader) bool { return r.Next >= ranges[r.Partition].End })
	}
}
