package kafkaread

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/IBM/sarama"
)

// This file decodes record batches without allocating for each record.

const (
	// abortedBytes is the size of an aborted transaction in a response: its producer and first offset.
	abortedBytes = 16

	// The attributes of a batch.
	codecMask     = 7
	logAppendTime = 1 << 3
	transactional = 1 << 4
	control       = 1 << 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// batch is the head of a record batch, and its records as they were sent.
type batch struct {
	first, last            int64 // offsets
	firstMillis, maxMillis int64
	producer               int64
	attributes             int16
	count                  int32
	records                []byte
}

// nextBatch returns false for a batch that is cut, damaged or of a format before Kafka 0.11.
func nextBatch(all *input) (b batch, ok bool) {
	b.first = all.int64()
	in := input{rest: all.take(int64(all.int32()))}
	in.take(4) // leader epoch
	magic, sum := in.take(1), uint32(in.int32())
	if in.short || magic[0] != 2 || crc32.Checksum(in.rest, castagnoli) != sum {
		return b, false
	}
	b.attributes = in.int16()
	b.last = b.first + int64(in.int32())
	b.firstMillis, b.maxMillis, b.producer = in.int64(), in.int64(), in.int64()
	in.take(6) // producer epoch, first sequence number
	b.count = in.int32()
	b.records = in.rest
	return b, !in.short
}

// batches keeps the buffers from one batch to the next. The zero value is ready.
type batches struct {
	codecs

	message sarama.ConsumerMessage
	headers []sarama.RecordHeader
	aborted map[int64]bool // producers inside an aborted transaction
}

// read visits the committed records of a cursor's range, and advances it past the batches that it can read.
func (d *batches) read(u *cursor, records, aborted []byte, visit Visit) error {
	clear(d.aborted)
	all, ahead := input{rest: records}, abortedByOffset(aborted)
	for !u.done() {
		b, ok := nextBatch(&all)
		if !ok {
			return nil
		}
		for ; len(ahead) > 0 && ahead[0].FirstOffset <= b.last; ahead = ahead[1:] {
			if d.aborted == nil {
				d.aborted = map[int64]bool{}
			}
			d.aborted[ahead[0].ProducerID] = true
		}
		var err error
		switch {
		case b.count <= 0: // compaction has emptied it
		case b.attributes&control != 0:
			u.noteUnseen(b.first, b.last, int64(b.count))
			if !isCommit(b.records) {
				delete(d.aborted, b.producer)
			}
		case b.last < u.From, b.attributes&transactional != 0 && d.aborted[b.producer]:
			u.noteUnseen(b.first, b.last, int64(b.count))
		default:
			if b.records, err = d.decompress(sarama.CompressionCodec(b.attributes&codecMask), b.records); err != nil {
				return nil // a Reader reports it
			}
			if err := d.visitRecords(u, &b, visit); err != nil {
				return err
			}
		}
		u.From = max(u.From, b.last+1)
	}
	return nil
}

func (d *batches) visitRecords(u *cursor, b *batch, visit Visit) error {
	all, m := input{rest: b.records}, &d.message
	m.Topic, m.Partition = u.topic, u.number
	for range b.count {
		in := input{rest: all.take(all.varint())}
		in.take(1) // attributes
		millis := b.firstMillis + in.varint()
		m.Offset = b.first + in.varint()
		m.Key, m.Value = in.nullable(), in.nullable()
		d.headers, m.Headers = d.headers[:0], m.Headers[:0]
		for n := in.varint(); n > 0 && !in.short; n-- {
			d.headers = append(d.headers, sarama.RecordHeader{Key: in.nullable(), Value: in.nullable()})
		}
		if in.short {
			return fmt.Errorf("topic %s, partition %d: the batch at offset %d is malformed", u.topic, u.number, b.first)
		}
		if m.Offset < u.From || m.Offset >= u.End {
			continue
		}
		for i := range d.headers {
			m.Headers = append(m.Headers, &d.headers[i])
		}
		m.BlockTimestamp = time.Time{} // see HasAppendTime
		if b.attributes&logAppendTime != 0 {
			millis, m.BlockTimestamp = b.maxMillis, time.UnixMilli(b.maxMillis)
		}
		if m.Timestamp = time.UnixMilli(millis); millis < 0 {
			m.Timestamp = time.Time{}
		}
		if err := visit(m); err != nil {
			return err
		}
	}
	return nil
}

// isCommit is commits for the records of a control batch, which are never compressed.
func isCommit(records []byte) bool {
	in := input{rest: records}
	in.varint() // length
	in.take(1)  // attributes
	in.varint() // timestamp
	in.varint() // offset
	return isCommitKey(in.nullable())
}

// isCommitKey reads the key of a control record, which is a version and a type (KIP-98).
func isCommitKey(key []byte) bool {
	const commit = 1
	return len(key) >= 4 && binary.BigEndian.Uint16(key[2:]) == commit
}

// abortedByOffset decodes the aborted transactions of a response.
func abortedByOffset(list []byte) (sorted []sarama.AbortedTransaction) {
	for in := (input{rest: list}); len(in.rest) >= abortedBytes; {
		sorted = append(sorted, sarama.AbortedTransaction{ProducerID: in.int64(), FirstOffset: in.int64()})
	}
	slices.SortFunc(sorted, func(a, b sarama.AbortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	return sorted
}
