package router

import "bytes"

// Record is what one outbox row becomes. The zero value is ready for [Router.Route].
//
// A Record owns its buffers, and shares no memory with the row. Its byte slices and Headers are valid only until
// Release, or until the next Route into the same Record, so a sink must copy them before it returns. Its strings stay
// valid. In Key and Value, nil means null and a non-nil empty slice means empty. A copy must keep that difference.
type Record struct {
	// Topic is a valid Kafka topic name. Strings are interned, so keeping one is cheap.
	Topic string
	// Key is nil for a null key.
	Key []byte
	// Value is nil for a null value, which is a tombstone in a compacted topic.
	Value []byte
	// Headers are in the order in which they are published; names may repeat.
	Headers []Header
	// TimestampMillis is in milliseconds since 1970-01-01 00:00:00 UTC and never negative.
	TimestampMillis int64
	// Partition is the partition that the rule asks for, or -1 when the partitioner chooses.
	Partition int32
	// Table is the source table as `schema.table`, for messages and labels.
	Table string
	// Rule is the index of the rule that made the record, or NoRule.
	Rule int32
	// ID is the text of the row's id column, for messages. It is nil if there is none.
	ID []byte
	// Position is the value of [PositionHeader] if the rule omits that header, and otherwise nil. Errors name the
	// record by it, if it is set.
	Position []byte
	// PartitionKey is hashed in place of Key to choose the partition, unless it is nil. It is not published.
	PartitionKey []byte
	// Subject names the schema with which Value has yet to be framed; empty if there is none.
	Subject string
	// Trace is an opaque note for tracing, or nil. Route leaves it nil. It stays with the record but is not published.
	Trace []byte

	buf     []byte // everything except the value
	value   []byte // separate, so that later appends do not copy a large value
	scratch []byte // one column while a filter, a JSON path or a spread reads it
}

// OrderingKey returns the key that chooses the partition, and whose records keep their order: PartitionKey, or Key.
func (rec *Record) OrderingKey() []byte {
	if rec.PartitionKey != nil {
		return rec.PartitionKey
	}
	return rec.Key
}

// Header is one record header.
type Header struct {
	// Key is never empty.
	Key string
	// Value is nil if, and only if, Null is set.
	Value []byte
	// Null marks a null value, which differs from an empty one.
	Null bool
}

// PositionHeader is the name of the last header of every record, unless its rule omits it. Its value is `<gtid>#<n>`,
// and is the same each time the row is delivered.
const PositionHeader = "outbox-relay-position"

// PartitionKeyHeader is the header in which a dead letter keeps [Record.PartitionKey].
const PartitionKeyHeader = deadLetterPrefix + "partition-key"

// NoRule in [Record.Rule] marks a row that no rule matches, if its table has several rules and they do not all set the
// same poison policy.
const NoRule int32 = -1

// AnyPartition in [Record.Partition] leaves the choice to the partitioner.
const AnyPartition int32 = -1

// span is a range of one of a Record's buffers, or a null value.
type span struct {
	from, to int
	null     bool
}

// maxKeptBuffer is the largest buffer, in bytes, that a Record keeps from one row to the next. Without this limit, one
// huge row would hold on to its memory for as long as the Record lives.
const maxKeptBuffer = 1 << 20

// reset clears the Record for the next row, and keeps its buffers.
func (rec *Record) reset(table string) {
	scratch := rec.scratch[:0]
	if cap(scratch) > maxKeptBuffer {
		scratch = nil
	}
	headers := rec.Headers[:0]
	buf, value := emptied(rec.buf), emptied(rec.value)

	*rec = Record{} // a literal with these fields would be built on the stack and copied
	rec.Headers = headers
	rec.Partition = AnyPartition
	rec.Table = table
	rec.buf, rec.value, rec.scratch = buf, value, scratch
}

// emptied returns an empty buffer, which reuses buf if possible. It is never nil, because an empty key or value that
// was cut from a nil buffer would look like a null one.
func emptied(buf []byte) []byte {
	if cap(buf) > maxKeptBuffer || cap(buf) == 0 {
		return make([]byte, 0, 512)
	}
	return buf[:0]
}

// Release frees the buffers of a large record, which would otherwise be kept until the next Route. As an exception to
// the Record's contract, Table and ID stay valid.
func (rec *Record) Release() {
	if max(cap(rec.buf), cap(rec.value), cap(rec.scratch)) > maxKeptBuffer {
		*rec = Record{Table: rec.Table, ID: bytes.Clone(rec.ID)} // the original ID would keep the large buffer alive
	}
}

// cut returns the range m of a buffer. The result has no spare capacity, so appending to it cannot overwrite the next
// part of the record. If the buffer grows later, the result stays valid, because it keeps the earlier array.
func cut(buf []byte, m span) []byte {
	if m.null {
		return nil
	}
	return buf[m.from:m.to:m.to]
}
