package produce

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/IBM/sarama"
)

// The formats of a request and a record batch are specified at https://kafka.apache.org/protocol#The_Messages_Produce
// and https://kafka.apache.org/documentation/#recordbatch.
//
// A flexible version (KIP-482) writes the length of a string or an array as a uvarint of the length plus one, so that 0
// can mean null. It also ends each structure with a list of tagged fields, which this encoder leaves empty.

const (
	apiKey = 0
	// Versions of Produce. 3 has record batches, 5 adds the log start offset to the response, 8 names rejected records
	// (KIP-467), 9 is flexible (KIP-482) and 10 names a new leader (KIP-951).
	versionOldest       = 3
	versionLogStart     = 5
	versionRecordErrors = 8
	versionFlexible     = 9
	versionNewest       = 10

	batchCRC = 17 // offset of a batch's checksum, which covers everything after it
	// maxReusedBuffer is the size of the largest buffer that is reused.
	maxReusedBuffer = 2 << 20
)

// VersionByID is the version that names topics by id (KIP-516). It is not for transactions: from version 12 on, brokers
// assume transactions v2 (KIP-890). A [Pipe] of this version also carries requests of earlier ones.
const VersionByID = 13

// BatchHeader is the size of an empty batch of format 2: base offset to number of records.
const BatchHeader = 61

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// VersionFor returns the version to use with a broker that supports those up to newest, or false if that is too old.
func VersionFor(newest int16) (int16, bool) {
	switch {
	case newest >= versionNewest:
		return versionNewest, true
	case newest >= versionRecordErrors:
		return versionRecordErrors, true // 9 adds only the flexible encoding
	}
	return newest, newest >= versionOldest
}

// RecordSize returns the size of a record in a batch. fields is the size of its key, value and headers. The deltas are
// relative to the batch's first timestamp and offset.
func RecordSize(fields int, millisDelta, offsetDelta int64) int {
	n := bodySize(fields, millisDelta, offsetDelta)
	return VarintSize(int64(n)) + n
}

// bodySize is RecordSize without the length prefix.
func bodySize(fields int, millisDelta, offsetDelta int64) int {
	return 1 + VarintSize(millisDelta) + VarintSize(offsetDelta) + fields // 1 is the byte of attributes
}

// Head holds the fields of a request other than its batches.
type Head struct {
	Version         int16 // from VersionFor, or VersionByID
	ClientID        string
	TransactionalID *string // nil without a transaction
	TimeoutMillis   int32   // how long the broker waits for replicas
	Topics          int     // how many calls of Topic will follow
}

// Batch holds the fields of a batch's header.
type Batch struct {
	Partition int32
	Codec     sarama.CompressionCodec
	Count     int   // number of records
	Base      int64 // timestamp of the first record, milliseconds since 1970 UTC
	Latest    int64 // highest timestamp
	// Size is the size before compression. It is only a hint for allocation.
	Size          int
	ProducerID    int64
	Epoch         int16
	Sequence      int32 // of the first record
	Transactional bool
}

// Encoder builds one request at a time. The zero value is ready to use. It is not safe for concurrent use.
//
// Call Begin, then Topic for each topic, then End. After each Topic, call BeginBatch, Record for each record, and
// EndBatch for each of its partitions.
type Encoder struct {
	out         []byte // the request
	raw         []byte // the batch's records before compression
	flexible    bool   // the request has a flexible version
	byID        bool   // the request names its topics by id
	batch       Batch  // the batch being encoded
	batchStart  int    // offset of the batch in out
	offsetDelta int64  // offset delta of the next record
	codecs      compressor
}

// Begin starts a request and invalidates the previous one.
func (e *Encoder) Begin(h Head) {
	e.flexible = h.Version >= versionFlexible
	e.byID = h.Version >= VersionByID

	// The header. Its client id has a fixed-size length even in flexible versions.
	b := e.out[:0]
	b = append(b, 0, 0, 0, 0) // length, set by End
	b = binary.BigEndian.AppendUint16(b, apiKey)
	b = binary.BigEndian.AppendUint16(b, uint16(h.Version))
	b = append(b, 0, 0, 0, 0) // correlation id, set by Pipe.Send
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.ClientID)))
	b = append(b, h.ClientID...)
	e.out = b
	e.appendNoTags()

	switch {
	case h.TransactionalID != nil:
		e.appendString(*h.TransactionalID)
	case e.flexible:
		e.out = append(e.out, 0) // null
	default:
		e.out = append(e.out, 0xff, 0xff) // null, as a length of -1
	}
	e.out = append(e.out, 0xff, 0xff) // acks=all
	e.out = binary.BigEndian.AppendUint32(e.out, uint32(h.TimeoutMillis))
	e.appendCount(h.Topics)
}

// Topic starts a topic with the given number of batches. first must be set for the request's first topic. A topic may
// appear only once in a request. Under [VersionByID], name is the 16 bytes of the topic's id, and so is the key of the
// response's Blocks.
func (e *Encoder) Topic(name string, batches int, first bool) {
	if !first {
		e.appendNoTags() // of the previous topic
	}
	if e.byID {
		e.out = append(e.out, name...)
	} else {
		e.appendString(name)
	}
	e.appendCount(batches)
}

// BeginBatch starts a partition's batch.
func (e *Encoder) BeginBatch(b Batch) {
	e.batch, e.offsetDelta = b, 0
	e.out = binary.BigEndian.AppendUint32(e.out, uint32(b.Partition))
	e.batchStart = len(e.out)

	// Uncompressed records go straight into the request, after room for the length and the header that EndBatch writes.
	// Records that will be compressed are collected in raw first.
	if b.Codec == sarama.CompressionNone {
		e.out = append(e.out, make([]byte, e.lengthRoom()+BatchHeader)...)
		e.out = grown(e.out, b.Size)
		return
	}
	e.raw = grown(e.raw[:0], b.Size)
}

// lengthRoom returns the bytes to reserve for a batch's length, which is known only at its end.
func (e *Encoder) lengthRoom() int {
	if e.flexible {
		return binary.MaxVarintLen32
	}
	return 4
}

// Record adds a record. millisDelta is relative to the batch's first timestamp, and fields is the record's key, value
// and headers in wire format.
func (e *Encoder) Record(millisDelta int64, fields []byte) {
	dst := &e.raw
	if e.batch.Codec == sarama.CompressionNone {
		dst = &e.out
	}
	b := binary.AppendVarint(*dst, int64(bodySize(len(fields), millisDelta, e.offsetDelta)))
	b = append(b, 0) // attributes
	b = binary.AppendVarint(b, millisDelta)
	b = binary.AppendVarint(b, e.offsetDelta)
	b = append(b, fields...)
	*dst = b
	e.offsetDelta++
}

// EndBatch ends the batch. It stays uncompressed if compression would not shrink it, so it never exceeds its
// uncompressed size.
func (e *Encoder) EndBatch() {
	room := e.lengthRoom()
	codec := e.batch.Codec
	if codec != sarama.CompressionNone {
		if len(e.raw) > maxReusedBuffer { // growing out in steps would copy a huge batch repeatedly
			e.out = grown(e.out, room+BatchHeader+len(e.raw))
		}
		e.out = append(e.out, make([]byte, room+BatchHeader)...)
		var smaller bool
		e.out, smaller = e.codecs.append(e.out, e.raw, codec)
		if !smaller {
			codec = sarama.CompressionNone
		}
	}

	b := e.out[e.batchStart+room:]
	e.putBatchHeader(b, codec)
	if !e.flexible {
		binary.BigEndian.PutUint32(e.out[e.batchStart:], uint32(len(b)))
		return
	}

	// The uvarint is usually shorter than the room that was reserved for it, so the batch moves up to follow it.
	n := binary.PutUvarint(e.out[e.batchStart:], uint64(len(b)+1))
	e.out = e.out[:e.batchStart+n+copy(e.out[e.batchStart+n:], b)]
	e.appendNoTags()
}

// putBatchHeader fills in the first BatchHeader bytes of b, a batch whose records are complete.
func (e *Encoder) putBatchHeader(b []byte, codec sarama.CompressionCodec) {
	be, h := binary.BigEndian, &e.batch
	be.PutUint64(b, 0)                     // base offset, assigned by the broker
	be.PutUint32(b[8:], uint32(len(b)-12)) // the length of what follows this field
	be.PutUint32(b[12:], 0xffffffff)       // leader epoch, unknown
	b[16] = 2                              // format
	attributes := uint16(codec)
	if h.Transactional {
		attributes |= 1 << 4
	}
	be.PutUint16(b[21:], attributes)
	be.PutUint32(b[23:], uint32(h.Count-1)) // last offset delta
	be.PutUint64(b[27:], uint64(h.Base))
	be.PutUint64(b[35:], uint64(h.Latest))
	be.PutUint64(b[43:], uint64(h.ProducerID))
	be.PutUint16(b[51:], uint16(h.Epoch))
	be.PutUint32(b[53:], uint32(h.Sequence))
	be.PutUint32(b[57:], uint32(h.Count))
	be.PutUint32(b[batchCRC:], crc32.Checksum(b[batchCRC+4:], castagnoli))
}

// End returns the request, whose correlation id is left for the Pipe to set. It is valid until the next Begin.
func (e *Encoder) End() []byte {
	e.appendNoTags() // of the last topic
	e.appendNoTags() // of the request
	binary.BigEndian.PutUint32(e.out, uint32(len(e.out)-4))
	return e.out
}

// Forget frees the buffers that an unusually large request needed.
func (e *Encoder) Forget() {
	if cap(e.out) > maxReusedBuffer {
		e.out = nil
	}
	if cap(e.raw) > maxReusedBuffer {
		e.raw = nil
	}
	if cap(e.codecs.snappyOut) > maxReusedBuffer {
		e.codecs.snappyOut = nil
	}
}

// appendNoTags ends a structure of a flexible version with an empty list of tagged fields.
func (e *Encoder) appendNoTags() {
	if e.flexible {
		e.out = append(e.out, 0)
	}
}

// appendCount appends the length of an array.
func (e *Encoder) appendCount(n int) {
	if e.flexible {
		e.out = binary.AppendUvarint(e.out, uint64(n+1))
		return
	}
	e.out = binary.BigEndian.AppendUint32(e.out, uint32(n))
}

func (e *Encoder) appendString(s string) {
	if e.flexible {
		e.out = binary.AppendUvarint(e.out, uint64(len(s)+1))
	} else {
		e.out = binary.BigEndian.AppendUint16(e.out, uint16(len(s)))
	}
	e.out = append(e.out, s...)
}

// grown returns b with capacity for n more bytes. A new buffer gets some extra, so that it fits a slightly larger
// batch.
func grown(b []byte, n int) []byte {
	if cap(b)-len(b) >= n {
		return b
	}
	return append(make([]byte, 0, len(b)+n+n/16), b...)
}

// VarintSize returns the size of v as a zigzag varint.
func VarintSize(v int64) int {
	n := 1
	for u := uint64(v<<1) ^ uint64(v>>63); u >= 0x80; u >>= 7 {
		n++
	}
	return n
}
