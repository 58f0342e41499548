package hold

import (
	"encoding/binary"

	"outbox-relay/router"
)

// Record is a record on its way to the sink.
type Record struct {
	*router.Record

	Seq uint64 // the sequence number, from the tracker or from the Ledger
	// Refusal is the caller's description of why the record is poison, or nil.
	Refusal []byte
}

// Unframed reports whether the value has yet to be framed, that is, encoded for its schema in the Schema Registry.
func (r Record) Unframed() bool { return r.Subject != "" && r.Refusal == nil }

// encode appends r to b, without the topic, which the queue knows. The spool does not outlive the process, so this
// format may change.
func (r Record) encode(b []byte) []byte {
	numbers := [...]int64{int64(r.Seq), r.TimestampMillis, int64(r.Partition), int64(r.Rule), int64(len(r.Headers))}
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	b = appendString(appendString(b, r.Table), r.Subject)
	for _, field := range [...][]byte{r.Key, r.Value, r.ID, r.Position, r.PartitionKey, r.Trace, r.Refusal} {
		b = appendBytes(b, field)
	}
	for _, h := range r.Headers {
		b = appendString(b, h.Key)
		if h.Null {
			h.Value = nil
		}
		b = appendBytes(b, h.Value)
	}
	return b
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendVarint(b, int64(len(s))), s...)
}

// appendBytes writes nil as the length -1, because a null key or value differs from an empty one.
func appendBytes(b, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(b, -1)
	}
	return append(binary.AppendVarint(b, int64(len(field))), field...)
}

// decode reads the output of encode. The result points into b.
func decode(topic string, b []byte) Record {
	number := func() int64 {
		n, size := binary.Varint(b)
		b = b[size:]
		return n
	}
	bytes := func() (field []byte) {
		if n := number(); n >= 0 {
			field, b = b[:n:n], b[n:]
		}
		return field
	}

	r := Record{Record: &router.Record{Topic: topic}, Seq: uint64(number())}
	r.TimestampMillis, r.Partition, r.Rule = number(), int32(number()), int32(number())
	r.Headers = make([]router.Header, number())
	r.Table, r.Subject = string(bytes()), string(bytes())
	r.Key, r.Value, r.ID, r.Position, r.PartitionKey = bytes(), bytes(), bytes(), bytes(), bytes()
	r.Trace, r.Refusal = bytes(), bytes()
	for i := range r.Headers {
		key, value := string(bytes()), bytes()
		r.Headers[i] = router.Header{Key: key, Value: value, Null: value == nil}
	}
	return r
}
