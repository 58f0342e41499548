// Package recordsize foresees whether Kafka refuses a record as too large.
//
// A topic's max.message.bytes applies to a batch after compression, so 5 MB of repetitive JSON may well fit into 1 MB.
// The publisher divides a refused batch until the record is alone. This package encodes that last batch.
// See https://kafka.apache.org/documentation/#topicconfigs_max.message.bytes.
package recordsize

import (
	"encoding/binary"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/publisher/produce"
	"outbox-relay/router"
)

// Limit is what a topic takes from one producer. The zero value is unknown, and no record exceeds it.
type Limit struct {
	Bytes       int    `json:"bytes"`
	Compression string `json:"compression,omitempty"` // as in publisher.Options
}

// LimitOf returns the limit from a topic's max.message.bytes and the producer's largest request. Each may be 0 for
// unknown.
func LimitOf(maxMessage, maxRequest int, compression string) Limit {
	if maxRequest > 0 {
		maxMessage = min(maxMessage, maxRequest)
	}
	return Limit{Bytes: maxMessage, Compression: compression}
}

// Meter keeps its buffers between records. The zero value is ready. One goroutine uses it.
type Meter struct {
	encoder produce.Encoder
	fields  []byte
}

// Exceeds reports whether a framed record is surely too large. It compresses only one that would be without.
func (m *Meter) Exceeds(rec *router.Record, limit Limit) bool {
	if limit.Bytes <= 0 {
		return false
	}
	m.setFields(rec)
	if produce.BatchHeader+produce.RecordSize(len(m.fields), 0, 0) <= limit.Bytes {
		return false
	}

	var codec sarama.CompressionCodec
	if limit.Compression != "" && codec.UnmarshalText([]byte(limit.Compression)) != nil {
		return false
	}
	framing := m.requestSize(produce.Batch{}) - produce.BatchHeader
	return m.requestSize(produce.Batch{Codec: codec, Count: 1, Size: len(m.fields)})-framing > limit.Bytes
}

// requestSize encodes a request with an empty batch, or with one of the record.
func (m *Meter) requestSize(b produce.Batch) int {
	const fixedLengths = 7 // a version whose framing does not depend on the size of the batch

	e := &m.encoder
	e.Begin(produce.Head{Version: fixedLengths, Topics: 1})
	e.Topic("", 1, true)
	e.BeginBatch(b)
	if b.Count > 0 {
		e.Record(0, m.fields)
	}
	e.EndBatch()
	return len(e.End())
}

// setFields follows https://kafka.apache.org/documentation/#record.
func (m *Meter) setFields(rec *router.Record) {
	b := appendField(appendField(m.fields[:0], rec.Key), rec.Value)
	b = binary.AppendVarint(b, int64(len(rec.Headers)))
	for _, h := range rec.Headers {
		if h.Null {
			h.Value = nil
		}
		b = appendField(appendField(b, []byte(h.Key)), h.Value)
	}
	m.fields = b
}

func appendField(b, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(b, -1)
	}
	return append(binary.AppendVarint(b, int64(len(field))), field...)
}
