package kafkaread

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"
)

// Scan reads a partition piece by piece, and notices records that retention or compaction has removed. It needs only
// Describe and Read. One goroutine uses it.
type Scan struct {
	// Cluster may be replaced between reads.
	Cluster *Cluster
	// Removed is the timestamp of the record after the last offset that was missing, or the time of the read if none
	// follows. It is zero if no offset was missing.
	Removed time.Time
	// Hidden is set if an open transaction has ended the last read early.
	Hidden bool

	reader   Reader
	next     int64 // the first offset that was not visited
	expected int64 // the offset after the last record or marker that a fetch has returned
}

// remoteRead is how long a broker may take to read from tiered storage.
const remoteRead = 5 * time.Second

// Scan returns a Scan that begins at an offset, which the partition need not have any more.
func (c *Cluster) Scan(topic string, partition int32, from int64) *Scan {
	r := Reader{Topic: topic, Partition: partition, LeaderEpoch: -1, limit: scanBytes}
	return &Scan{Cluster: c, reader: r, next: from, expected: from}
}

// ReadTo visits the next committed records before the offset end. It does not wait for an open transaction.
func (s *Scan) ReadTo(ctx context.Context, end int64, visit func(*sarama.ConsumerMessage) error) error {
	s.Hidden = false
	for moved := time.Now(); s.next < end && !s.Hidden; {
		messages, stable, err := s.fetch(ctx)
		if err != nil {
			return err
		}
		if s.reader.Next > s.next {
			moved = time.Now()
		} else if time.Since(moved) > patience {
			return fmt.Errorf("topic %s, partition %d: the broker returns no records at offset %d",
				s.reader.Topic, s.reader.Partition, s.next)
		}
		for _, m := range messages {
			if m.Offset >= end {
				break
			}
			if err := visit(m); err != nil {
				return err
			}
			s.next = m.Offset + 1
		}
		s.next = min(s.reader.Next, end)
		s.Hidden = s.next >= stable && s.next < end
	}
	if s.expected < s.next {
		s.Removed, s.expected = time.Now(), s.next
	}
	return nil
}

// fetch is Reader.Committed from s.next, or from the oldest offset if that is later.
func (s *Scan) fetch(ctx context.Context) (messages []*sarama.ConsumerMessage, stable int64, err error) {
	r := &s.reader
	from := s.next
	ask := func(b *sarama.Broker) (err error) {
		r.Next = from
		messages, stable, err = r.Committed(func(req *sarama.FetchRequest) (*sarama.FetchResponse, error) {
			// Without MinBytes the broker waits for no new record. Kafka 3.6 and 3.7 cancel a read from tiered storage
			// at MaxWaitTime.
			req.MinBytes, req.MaxWaitTime = 0, int32(remoteRead.Milliseconds())
			resp, err := b.Fetch(req)
			if err == nil {
				s.findGaps(resp.GetBlock(r.Topic, r.Partition), from)
			}
			return resp, err
		})
		return err
	}
	err = s.Cluster.onLeader(ctx, r.Topic, r.Partition, ask)
	if errors.Is(err, sarama.ErrOffsetOutOfRange) {
		if from, _ = s.Cluster.Offset(ctx, r.Topic, r.Partition, sarama.OffsetOldest); from > s.next {
			err = s.Cluster.onLeader(ctx, r.Topic, r.Partition, ask)
		}
	}
	return messages, stable, err
}

// findGaps counts aborted records and transaction markers too, so that they are not taken for removed ones.
func (s *Scan) findGaps(block *sarama.FetchResponseBlock, from int64) {
	if block == nil {
		return
	}
	for _, set := range block.RecordsSet {
		b := set.RecordBatch
		if b == nil || b.PartialTrailingRecord {
			return
		}
		for _, record := range b.Records {
			offset := b.FirstOffset + record.OffsetDelta
			if offset < from {
				continue
			}
			at := b.FirstTimestamp.Add(record.TimestampDelta)
			if b.LogAppendTime {
				at = b.MaxTimestamp
			}
			if offset > s.expected && at.After(s.Removed) {
				s.Removed = at
			}
			s.expected = max(s.expected, offset+1)
		}
	}
}
