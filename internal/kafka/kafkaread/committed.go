package kafkaread

import (
	"math"
	"slices"

	"github.com/IBM/sarama"
)

// Committed fetches once and returns the committed records from Next on, in order; there may be none. If an open
// transaction hides the rest of the partition, stable is its first offset. Otherwise stable is math.MaxInt64.
func (r *Reader) Committed(fetch Fetch) (messages []*sarama.ConsumerMessage, stable int64, err error) {
	aborted := map[int64]bool{} // producers inside an aborted transaction
	block, err := r.read(fetch, sarama.ReadCommitted, func(block *sarama.FetchResponseBlock, b *sarama.RecordBatch) {
		block.AbortedTransactions = slices.DeleteFunc(block.AbortedTransactions, func(a *sarama.AbortedTransaction) bool {
			if a.FirstOffset > b.LastOffset() {
				return false
			}
			aborted[a.ProducerID] = true
			return true
		})
		if b.Control && !commits(b) {
			delete(aborted, b.ProducerID)
		}

		if b.Control || b.IsTransactional && aborted[b.ProducerID] {
			r.part.noteUnseen(b.FirstOffset, b.LastOffset(), int64(len(b.Records)))
		} else {
			messages = r.appendMessages(messages, b)
		}
	})
	if err != nil {
		return nil, 0, err
	}
	if block.LastStableOffset < 0 || block.LastStableOffset >= block.HighWaterMarkOffset {
		return messages, math.MaxInt64, nil
	}
	return messages, block.LastStableOffset, nil
}

// HasAppendTime reports whether the timestamp of a record from this package is the time at which the broker stored the
// record (LogAppendTime). Otherwise the producer chose the timestamp (CreateTime).
func HasAppendTime(m *sarama.ConsumerMessage) bool { return !m.BlockTimestamp.IsZero() }

func (r *Reader) appendMessages(messages []*sarama.ConsumerMessage, b *sarama.RecordBatch) []*sarama.ConsumerMessage {
	batch := make([]sarama.ConsumerMessage, len(b.Records))
	for i, record := range b.Records {
		offset := b.FirstOffset + record.OffsetDelta
		if offset < r.Next {
			continue
		}
		batch[i] = sarama.ConsumerMessage{
			Topic: r.Topic, Partition: r.Partition, Offset: offset, Timestamp: b.FirstTimestamp.Add(record.TimestampDelta),
			Key: record.Key, Value: record.Value, Headers: record.Headers,
		}
		if b.LogAppendTime {
			batch[i].Timestamp, batch[i].BlockTimestamp = b.MaxTimestamp, b.MaxTimestamp
		}
		messages = append(messages, &batch[i])
	}
	return messages
}
