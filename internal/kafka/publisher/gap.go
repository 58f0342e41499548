package publisher

import (
	"context"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

// A partition has a sequence gap if its leader rejects the sequence number that follows the last acknowledged batch. On
// Apache Kafka, the leader has then lost that batch. Other brokers may only have forgotten an idle producer.
//
// Without transactions, the batch is resent, and acceptOffsetLocked decides by its offset. A transaction resends
// nothing, so this file asks the leader for the last acknowledged record instead.

const (
	lacksBatch = "its leader does not have the last acknowledged batch"
	// sequenceGapTimeout is how long a failed transaction waits for the leaders to show their batches.
	sequenceGapTimeout = 2 * time.Second
)

// sequenceGapsLocked returns the partitions with a sequence gap that has been neither explained nor reported.
func (p *Publisher) sequenceGapsLocked() (parts []*partition) {
	for _, t := range p.topics {
		for _, part := range t.parts {
			if part.sequenceGap && part.nextOffset > 0 {
				parts = append(parts, part)
			}
		}
	}
	return parts
}

// reportSequenceGapsLocked reports the remaining sequence gaps as a possible loss.
func (p *Publisher) reportSequenceGapsLocked() {
	for _, part := range p.sequenceGapsLocked() {
		p.noteTruncatedLocked(part, lacksBatch)
	}
}

// checkSequenceGaps asks the leaders about the sequence gaps of a failed transaction, and reports those that they do
// not explain. This cannot be left to the next publisher, which may belong to another instance. It blocks for the
// network.
func (p *Publisher) checkSequenceGaps(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, sequenceGapTimeout)
	defer cancel()
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()

	for _, part := range p.sequenceGapsLocked() {
		if part.sender == nil || part.topic.isCheckpoint {
			continue
		}
		leader := part.sender.node.addr
		last := ackedRecord{
			topic: part.topic.name, partition: part.index, offset: part.nextOffset - 1, producer: part.producerID,
		}

		p.unlockAndRunCallbacks()
		survived := last.survived(ctx, &p.opts.conn, leader)
		p.mu.Lock()
		part.sequenceGap = part.sequenceGap && !survived
	}
	p.reportSequenceGapsLocked()
}

// ackedRecord is a record that a broker has acknowledged.
type ackedRecord struct {
	topic     string
	partition int32
	offset    int64
	producer  int64
}

// survived reports whether the leader shows that the record was not truncated: it has expired, or is still there.
func (r ackedRecord) survived(ctx context.Context, o *conn.Options, leader string) bool {
	l, err := conn.Dial(ctx, o, leader, sequenceGapTimeout, nil)
	if err != nil {
		return false
	}
	defer l.Close()
	return r.expired(l.Broker) || r.stored(l.Broker)
}

// expired reports whether the partition starts after the record, so that retention would have deleted it anyway.
func (r ackedRecord) expired(leader *sarama.Broker) bool {
	req := &sarama.OffsetRequest{Version: 1}
	req.AddBlock(r.topic, r.partition, sarama.OffsetOldest, 1)
	resp, err := leader.GetAvailableOffsets(req)
	if err != nil {
		return false
	}
	oldest := resp.GetBlock(r.topic, r.partition)
	return oldest != nil && oldest.Err == sarama.ErrNoError && oldest.Offset > r.offset
}

// stored reports whether the record's offset still ends a batch of its producer. That needs the Read ACL. A transaction
// marker does not count: it has the producer's id too, and may have taken the offset after a truncation.
func (r ackedRecord) stored(leader *sarama.Broker) bool {
	const oneBatch = 1 // a broker sends the first batch whole, whatever the limit
	req := &sarama.FetchRequest{Version: 4, MaxBytes: oneBatch, Isolation: sarama.ReadUncommitted}
	req.AddBlock(r.topic, r.partition, r.offset, oneBatch, -1)
	resp, err := leader.Fetch(req)
	if err != nil {
		return false
	}

	block := resp.GetBlock(r.topic, r.partition)
	return block != nil && slices.ContainsFunc(block.RecordsSet, func(records *sarama.Records) bool {
		b := records.RecordBatch
		return b != nil && !b.Control && b.ProducerID == r.producer && b.LastOffset() == r.offset
	})
}
