package publisher

import (
	"bytes"
	"encoding/binary"

	"outbox-relay/internal/kafka/publisher/produce"
	"outbox-relay/router"
)

// entry is a record as it is stored in a chunk. Its body is already in Kafka's format, so a sender only has to copy it.
// The timestamp and offset deltas depend on the batch and are not stored, so an entry can move between batches.
//
//	0   u32  length of the entry (all fixed-size numbers are little-endian)
//	4   i32  requested partition, or -1 to use the partitioner
//	8   u64  the caller's sequence number
//	16  i64  timestamp in milliseconds
//	24  u32  index of the record's origin; the top two bits are replacementBit and tracedBit
//	28  u32  size of the body
//	32  body: key, value and headers, with zigzag varint lengths (-1 = null)
//	    id tag, a uvarint; after idInline comes the id, encoded like the key
//	    position, encoded like the key
//	    partition key, encoded like the key, only if there is one or a trace follows
//	    trace, encoded like the key, only if there is one
type entry []byte

const (
	entryFixed     = 32              // the size of the fields before the body
	replacementBit = uint32(1) << 31 // the record replaces a poison record
	tracedBit      = uint32(1) << 30 // the record has a trace
)

// The id tag of an entry says where the record's id is. An id that is also the value of a header is stored only once.
const (
	idNone     = 0
	idInline   = 1 // the id follows the tag
	idInHeader = 2 // idInHeader + i means that the id is the value of header i
)

// notNull is the argument of appendBytes and bytesSize for a field that is never null.
const notNull = false

func (e entry) partition() int32    { return int32(binary.LittleEndian.Uint32(e[4:])) }
func (e entry) seq() uint64         { return binary.LittleEndian.Uint64(e[8:]) }
func (e entry) millis() int64       { return int64(binary.LittleEndian.Uint64(e[16:])) }
func (e entry) origin() uint32      { return binary.LittleEndian.Uint32(e[24:]) & (tracedBit - 1) }
func (e entry) isReplacement() bool { return binary.LittleEndian.Uint32(e[24:])&replacementBit != 0 }
func (e entry) isTraced() bool      { return binary.LittleEndian.Uint32(e[24:])&tracedBit != 0 }
func (e entry) bodySize() int       { return int(binary.LittleEndian.Uint32(e[28:])) }

func (e entry) setSeq(seq uint64)      { binary.LittleEndian.PutUint64(e[8:], seq) }
func (e entry) setMillis(millis int64) { binary.LittleEndian.PutUint64(e[16:], uint64(millis)) }

// firstEntry returns the first entry of a chunk, and the bytes after it.
func firstEntry(chunk []byte) (e entry, rest []byte) {
	n := binary.LittleEndian.Uint32(chunk)
	return entry(chunk[:n:n]), chunk[n:]
}

// entryLayout describes the entry that a record needs. Publish computes it before it takes the lock.
type entryLayout struct {
	size     int // of the whole entry
	bodySize int
	idTag    int // idNone, idInline, or idInHeader plus the header's index
}

// layoutOf measures a record. It must count exactly the bytes that put writes.
func layoutOf(rec *router.Record) entryLayout {
	l := entryLayout{idTag: idNone}
	l.bodySize = bytesSize(len(rec.Key), rec.Key == nil) + bytesSize(len(rec.Value), rec.Value == nil) +
		produce.VarintSize(int64(len(rec.Headers)))
	if rec.ID != nil {
		l.idTag = idInline
	}
	for i := range rec.Headers {
		h := &rec.Headers[i]
		null := h.Null || h.Value == nil
		l.bodySize += bytesSize(len(h.Key), notNull) + bytesSize(len(h.Value), null)
		if l.idTag == idInline && !null && string(h.Value) == string(rec.ID) {
			l.idTag = idInHeader + i
		}
	}

	l.size = entryFixed + l.bodySize + uvarintSize(uint64(l.idTag)) + bytesSize(len(rec.Position), rec.Position == nil)
	if l.idTag == idInline {
		l.size += bytesSize(len(rec.ID), notNull)
	}
	if rec.PartitionKey != nil || rec.Trace != nil {
		l.size += bytesSize(len(rec.PartitionKey), rec.PartitionKey == nil)
	}
	if rec.Trace != nil {
		l.size += bytesSize(len(rec.Trace), notNull)
	}
	return l
}

// put writes the entry of rec into dst, which is exactly l.size long.
func (l entryLayout) put(dst []byte, rec *router.Record, seq uint64, origin uint32) {
	le := binary.LittleEndian
	le.PutUint32(dst, uint32(l.size))
	le.PutUint32(dst[4:], uint32(rec.Partition))
	le.PutUint64(dst[8:], seq)
	le.PutUint64(dst[16:], uint64(rec.TimestampMillis))
	le.PutUint32(dst[24:], origin)
	le.PutUint32(dst[28:], uint32(l.bodySize))

	// dst has room for everything, so these appends write into it and do not allocate.
	b := appendBytes(dst[:entryFixed], rec.Key, rec.Key == nil)
	b = appendBytes(b, rec.Value, rec.Value == nil)
	b = appendLength(b, len(rec.Headers))
	for i := range rec.Headers {
		h := &rec.Headers[i]
		b = append(appendLength(b, len(h.Key)), h.Key...)
		b = appendBytes(b, h.Value, h.Null || h.Value == nil)
	}

	b = binary.AppendUvarint(b, uint64(l.idTag))
	if l.idTag == idInline {
		b = appendBytes(b, rec.ID, notNull)
	}
	b = appendBytes(b, rec.Position, rec.Position == nil)
	if rec.PartitionKey != nil || rec.Trace != nil {
		b = appendBytes(b, rec.PartitionKey, rec.PartitionKey == nil)
	}
	if rec.Trace != nil {
		appendBytes(b, rec.Trace, notNull)
		le.PutUint32(dst[24:], origin|tracedBit)
	}
}

// wire returns the body, which is the only part that is sent as it is.
func (e entry) wire() []byte { return e[entryFixed : entryFixed+e.bodySize()] }

// fieldReader reads the variable-length fields of an entry in order. It checks no lengths, because put wrote them.
type fieldReader struct{ rest []byte }

func (e entry) fields() fieldReader { return fieldReader{e[entryFixed:]} }

// number reads a uvarint.
func (f *fieldReader) number() uint64 {
	if b := f.rest[0]; b < 0x80 {
		f.rest = f.rest[1:]
		return uint64(b)
	}
	v, n := binary.Uvarint(f.rest)
	f.rest = f.rest[n:]
	return v
}

// count reads a non-negative zigzag varint.
func (f *fieldReader) count() int { return int(f.number() >> 1) }

// bytes returns a slice of the entry, or nil for null.
func (f *fieldReader) bytes() []byte {
	zigzag := f.number()
	if zigzag&1 != 0 { // zigzag encodes negative numbers as odd ones
		return nil
	}
	n := zigzag >> 1
	b := f.rest[:n:n]
	f.rest = f.rest[n:]
	return b
}

func (e entry) key() []byte {
	f := e.fields()
	return f.bytes()
}

// orderingKey is [router.Record.OrderingKey].
func (e entry) orderingKey() []byte {
	if key, _ := e.optional(); key != nil {
		return key
	}
	return e.key()
}

// header returns the value of the first header with that name, or nil.
func (e entry) header(name string) []byte {
	f := e.fields()
	f.bytes() // key
	f.bytes() // value
	for range f.count() {
		if key, value := f.bytes(), f.bytes(); string(key) == name {
			return value
		}
	}
	return nil
}

// optional returns the fields after the position. Either may be nil.
func (e entry) optional() (partitionKey, trace []byte) {
	f := fieldReader{e[entryFixed+e.bodySize():]}
	if f.number() == idInline {
		f.bytes() // id
	}
	f.bytes() // position
	if len(f.rest) > 0 {
		partitionKey = f.bytes()
	}
	if len(f.rest) > 0 {
		trace = f.bytes()
	}
	return partitionKey, trace
}

// record returns a copy of the entry as a record.
func (e entry) record(topic string, o origin) *router.Record {
	f := e.fields()
	rec := &router.Record{
		Topic: topic, Key: bytes.Clone(f.bytes()), Value: bytes.Clone(f.bytes()),
		TimestampMillis: e.millis(), Partition: e.partition(), Table: o.table, Rule: o.rule,
	}
	n := f.count()
	for range n {
		h := router.Header{Key: string(f.bytes()), Value: bytes.Clone(f.bytes())}
		h.Null = h.Value == nil
		rec.Headers = append(rec.Headers, h)
	}
	switch tag := f.number(); {
	case tag == idInline:
		rec.ID = bytes.Clone(f.bytes())
	case tag >= idInHeader:
		rec.ID = rec.Headers[tag-idInHeader].Value
	}
	rec.Position = bytes.Clone(f.bytes())
	partitionKey, trace := e.optional()
	rec.PartitionKey, rec.Trace = bytes.Clone(partitionKey), bytes.Clone(trace)
	return rec
}

// idAndPosition returns copies of the record's id and position. A record without a Position takes that of its header.
func (e entry) idAndPosition() (id, position string) {
	f := e.fields()
	f.bytes() // key
	f.bytes() // value
	n := f.count()
	values := make([][]byte, n)
	for i := range n {
		key := f.bytes()
		values[i] = f.bytes()
		if string(key) == router.PositionHeader {
			position = string(values[i])
		}
	}

	switch tag := f.number(); {
	case tag == idInline:
		id = string(f.bytes())
	case tag >= idInHeader:
		id = string(values[tag-idInHeader])
	}
	if at := f.bytes(); at != nil {
		position = string(at)
	}
	return id, position
}

func appendBytes(dst, b []byte, null bool) []byte {
	if null {
		return append(dst, 1) // -1 as a zigzag varint
	}
	return append(appendLength(dst, len(b)), b...)
}

// appendLength appends a non-negative zigzag varint.
func appendLength(dst []byte, n int) []byte { return binary.AppendUvarint(dst, uint64(n)<<1) }

// bytesSize returns the wire size of a bytes field: a zigzag length, -1 for null, and the bytes.
func bytesSize(n int, null bool) int {
	if null {
		return 1
	}
	return uvarintSize(uint64(n)<<1) + n
}

func uvarintSize(v uint64) int {
	n := 1
	for v >= 0x80 {
		v >>= 7
		n++
	}
	return n
}

// aloneSize returns the size of an uncompressed batch that has only one record.
func aloneSize(bodySize int) int { return produce.BatchHeader + produce.RecordSize(bodySize, 0, 0) }
