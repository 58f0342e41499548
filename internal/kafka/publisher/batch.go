package publisher

import (
	"iter"
	"slices"
	"time"

	"outbox-relay/internal/kafka/publisher/produce"
)

// maxTimestampDelta bounds the spread of the timestamps in a batch, in milliseconds. Consumers such as sarama convert
// the difference to nanoseconds, which must not overflow.
const maxTimestampDelta = 1e12

// maxBatchRecords bounds the records in a batch. If all of them are rejected, the batch is resent once for each.
const maxBatchRecords = 8192

// smallBatch is the size up to which a batch is sent uncompressed. Such a batch has one or two typical records, which
// hardly shrink, yet the broker and each consumer would have to set up a decompressor for them.
const smallBatch = 1 << 10

// batch holds records of one partition that are sent as one record batch, or records of a topic that wait to be routed.
//
// A broker recognizes a resend by its sequence numbers alone, and would acknowledge different records as duplicates. So
// once a batch has been sent, records are added or removed only if the batch cannot be in the log under those numbers.
type batch struct {
	chunks         [][]byte // the entries, back to back
	count          int
	size           int       // exact size on the wire before compression
	baseMillis     int64     // timestamp of the first record, milliseconds
	earliestMillis int64     // no record has a lower timestamp
	latestMillis   int64     // highest timestamp
	openedAt       time.Time // when the first record began to wait
	txnNum         uint32    // its Kafka transaction; 0 without transactions

	// plainUpTo is the size up to which the batch is not compressed. It is at most smallBatch, and at most the topic's
	// limit.
	plainUpTo int

	// sealed is set once no more records may be added, as after a send or a split.
	sealed bool
	// poison is set if the batch's record was rejected. Such a batch is never sent.
	poison *PoisonError
	// alwaysPoison is set if the rejection does not depend on the topic's metadata, so the record is not checked again.
	alwaysPoison bool
	// parked is set if all records have parked keys. They are resolved one by one. Any other poison batch holds one
	// record.
	parked bool
	// blocksTopic is set if the topic's later records wait in topic.unrouted until this poison record is resolved. If they
	// were routed at once, a backlog of poison records would take a batch and a chunk for each record.
	blocksTopic bool
	// resequenced is how many of the first records have received a new caller's sequence number from a recall.
	resequenced int
	// uncounted is the capacity of the batch's chunks after stopCounting, and otherwise 0.
	uncounted int64

	// The fields for idempotence are assigned at the first send, and kept for resends. numbered says whether they are
	// valid.
	numbered   bool
	producerID int64
	epoch      int16
	sequence   int32
	// maybeAppended is set after an attempt with an unknown outcome: the records may be in the log.
	maybeAppended bool
	closes        int   // how often a connection failed on the batch; see countCloseLocked
	offset        int64 // of the first record, once acknowledged; negative if the broker reported none

	// topicID is the id by which the last request named the topic; empty if it used the name.
	topicID string

	// The sender collects these fields while it encodes the batch, so that the response need not read the entries.
	seqs         []uint64
	replacements int // how many of its records replace poison records
	traced       []tracedEntry
}

// fits reports whether a record can be added within the limits on size, count and the spread of timestamps.
func (b *batch) fits(bodySize int, millis int64, limit int) bool {
	if b.sealed || b.poison != nil || b.count >= maxBatchRecords {
		return false
	}

	delta := millis - b.baseMillis
	return delta < maxTimestampDelta && delta > -maxTimestampDelta &&
		b.size+produce.RecordSize(bodySize, delta, int64(b.count)) <= limit
}

// begin resets the size and the timestamps to those of an empty batch whose first record will have that timestamp.
func (b *batch) begin(millis int64) {
	b.baseMillis, b.earliestMillis, b.latestMillis = millis, millis, millis
	b.size = produce.BatchHeader
}

// measure includes the record at an offset in the size and the timestamps. Kafka stores each record's timestamp and
// offset as varints relative to the first record's, so a record's size depends on its batch.
func (b *batch) measure(bodySize int, millis, offset int64) {
	b.size += produce.RecordSize(bodySize, millis-b.baseMillis, offset)
	b.earliestMillis, b.latestMillis = min(b.earliestMillis, millis), max(b.latestMillis, millis)
}

// add counts one more record and returns n bytes for its entry, which the caller must fill.
func (b *batch) add(c *chunks, n, bodySize int, millis int64) []byte {
	if b.count == 0 {
		b.begin(millis)
	}
	b.measure(bodySize, millis, int64(b.count))
	b.count++

	last := len(b.chunks) - 1
	if last < 0 || cap(b.chunks[last])-len(b.chunks[last]) < n {
		// Each further chunk is larger, so a quiet partition takes little of the buffer and a busy one needs few chunks.
		b.chunks = append(b.chunks, c.get(n, minChunk<<min(len(b.chunks), 8)))
		last++
	}
	chunk := b.chunks[last]
	at := len(chunk)
	b.chunks[last] = chunk[:at+n]
	return b.chunks[last][at:]
}

// addCopy adds a copy of an entry of another batch.
func (b *batch) addCopy(c *chunks, e entry) { copy(b.add(c, len(e), e.bodySize(), e.millis()), e) }

// entries yields the records in order.
func (b *batch) entries() iter.Seq[entry] {
	return func(yield func(entry) bool) {
		for _, chunk := range b.chunks {
			for len(chunk) > 0 {
				var e entry
				e, chunk = firstEntry(chunk)
				if !yield(e) {
					return
				}
			}
		}
	}
}

func (b *batch) first() entry {
	e, _ := firstEntry(b.chunks[0])
	return e
}

// removeFirst removes the first of several records and returns the number of bytes by which the batch shrank.
func (b *batch) removeFirst(c *chunks) int {
	e := b.first()
	size := produce.RecordSize(e.bodySize(), e.millis()-b.baseMillis, 0)
	b.count--
	b.size -= size

	// The other entries move to the front, because chunks.put accounts for a chunk by its full capacity.
	if chunk := b.chunks[0]; len(e) < len(chunk) {
		b.chunks[0] = chunk[:copy(chunk, chunk[len(e):])]
		return size
	}
	c.put(b.chunks[0])
	b.chunks = slices.Delete(b.chunks, 0, 1)
	return size
}

// stopCounting takes a sealed batch out of the in-flight buffer's accounting. It is for a stalled batch that cannot be
// recalled, and that would otherwise take room from healthy topics. It does nothing once such batches have reached
// twice the size of the buffer.
func (b *batch) stopCounting(c *chunks) {
	if b.uncounted > 0 || c.uncounted >= 2*c.limit {
		return
	}
	for _, chunk := range b.chunks {
		b.uncounted += int64(cap(chunk))
	}
	c.used -= b.uncounted
	c.uncounted += b.uncounted
}

// release frees the batch's chunks.
func (b *batch) release(c *chunks) {
	// Undo stopCounting first, because put subtracts every chunk from used.
	c.used += b.uncounted
	c.uncounted -= b.uncounted
	b.uncounted = 0

	for i, chunk := range b.chunks {
		c.put(chunk)
		b.chunks[i] = nil
	}
	b.chunks = b.chunks[:0]
}

// split copies the records into new, unnumbered batches and releases b. at lists the indexes of the records that begin
// a new batch, ascending, each above 0 and below count.
func (b *batch) split(c *chunks, at []int) []*batch {
	parts := make([]*batch, 0, len(at)+1)
	part := &batch{sealed: true, openedAt: b.openedAt, txnNum: b.txnNum}
	i := 0
	for e := range b.entries() {
		if len(at) > 0 && i == at[0] {
			parts = append(parts, part)
			part = &batch{sealed: true, openedAt: b.openedAt, txnNum: b.txnNum}
			at = at[1:]
		}
		part.addCopy(c, e)
		i++
	}
	b.release(c)
	return append(parts, part)
}

// cursor iterates over the records of several batches. current is nil after the last record.
type cursor struct {
	batches []*batch
	chunk   int
	rest    []byte
	current entry
}

func newCursor(batches []*batch) *cursor {
	c := &cursor{batches: batches, chunk: -1}
	c.next()
	return c
}

func (c *cursor) next() {
	c.current = nil
	for len(c.rest) == 0 {
		if len(c.batches) == 0 {
			return
		}
		c.chunk++
		if c.chunk >= len(c.batches[0].chunks) {
			c.batches, c.chunk = c.batches[1:], -1
			continue
		}
		c.rest = c.batches[0].chunks[c.chunk]
	}
	c.current, c.rest = firstEntry(c.rest)
}
