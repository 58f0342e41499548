package router

import (
	"slices"

	"outbox-relay/router/debezium"
)

// debezium renders the topic, key, value, timestamp, partition and the preset's headers.
func (w *writer) debezium(b *debezium.Bound) (key, val span) {
	rec := w.rec
	start := len(rec.buf)
	out, fault := b.AppendTopic(rec.buf, w.cells)
	rec.buf = out[:start]
	if fault != nil {
		w.rowFault(fault)
	} else {
		w.setTopic("debezium.route", out[start:])
	}

	key.from = len(rec.buf)
	rec.buf, key.null, fault = b.AppendKey(rec.buf, w.cells)
	key = w.endSpan(key, len(rec.buf), fault)
	rec.value = slices.Grow(rec.value, b.ValueSize(w.cells))
	rec.value, val.null, fault = b.AppendValue(rec.value, w.cells)
	val = w.endSpan(val, len(rec.value), fault)

	for i := range b.Headers() {
		m := span{from: len(rec.buf)}
		var name string
		name, rec.buf, m.null, fault = b.AppendHeader(rec.buf, i, w.cells)
		if fault != nil {
			w.rowFault(fault)
			rec.buf = rec.buf[:m.from]
			continue
		}
		m.to = len(rec.buf)
		w.addHeader(name, m)
	}
	for _, name := range b.TraceHeaders() {
		from := len(rec.buf)
		rec.buf = b.AppendTrace(rec.buf, name, w.cells)
		if len(rec.buf) > from {
			w.addHeader(name, span{from: from, to: len(rec.buf)})
		}
	}

	rec.TimestampMillis = floorMillis(w.commitMicros)
	if millis, ok, fault := b.Timestamp(w.cells); fault != nil {
		w.rowFault(fault)
	} else if ok {
		rec.TimestampMillis = millis
	}
	if partition, ok, fault := b.Partition(w.cells); fault != nil {
		w.rowFault(fault)
	} else if ok {
		rec.Partition = partition
	}
	return key, val
}

// endSpan completes m. After an error it returns a null span, and the bytes left in the buffer are unused.
func (w *writer) endSpan(m span, to int, fault *debezium.RowFault) span {
	if fault != nil {
		w.rowFault(fault)
		return span{null: true}
	}
	m.to = to
	return m
}

// rowFault records an error of the preset as poison.
func (w *writer) rowFault(f *debezium.RowFault) {
	switch f.Kind {
	case debezium.Missing:
		w.failMissing(f.Field, f.Column)
	case debezium.NullTopic:
		w.fail(f.Field, f.Column, ReasonNullTopic, "the topic column is NULL", nil)
	case debezium.Undecodable:
		w.fail(f.Field, f.Column, ReasonUndecodable, "the column's bytes are not a value of its type", f.Err)
	case debezium.InvalidTimestamp:
		w.fail(f.Field, f.Column, ReasonInvalidTimestamp, "the timestamp is before 1970, which Kafka does not support", nil)
	case debezium.InvalidPartition:
		w.fail(f.Field, f.Column, ReasonInvalidPartition, "a partition is a number from 0 to 2147483647", f.Err)
	}
}
