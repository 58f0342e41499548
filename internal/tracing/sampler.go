package tracing

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/support/tracetext"
	"outbox-relay/router"
)

// maxName bounds a row's id and position in a span, in bytes.
const maxName = 256

// Sampler finds the trace context of rows. One goroutine uses it.
type Sampler struct {
	tracer *Tracer
	table  *event.Table // of the previous row
	column int          // its column with a trace context, or -1
	values value.Printer
	text   []byte
	note   []byte
}

// Sampler returns a new Sampler.
func (t *Tracer) Sampler() *Sampler { return &Sampler{tracer: t} }

// Sample returns the Trace of a row's record, or nil unless the row's trace is sampled. The result is valid until the
// next call.
func (s *Sampler) Sample(row *binlog.Row, rec *router.Record, startMicros int64) []byte {
	parent, carrier := header(rec.Headers, "traceparent"), []byte(nil)
	if len(parent) == 0 {
		carrier = eventAttributes(rec.Value)
		if carrier != nil {
			parent = tracetext.Member(carrier, "traceparent")
		}
	}
	if len(parent) == 0 {
		carrier = s.columnText(row)
		if carrier == nil {
			return nil
		}
		parent = tracetext.Parent(carrier)
		if len(parent) == 0 {
			return nil
		}
	}
	if kind := classify(parent); kind != sampled {
		if kind == malformed {
			s.tracer.malformed.Inc()
		}
		return nil
	}
	state := header(rec.Headers, "tracestate")
	if carrier != nil {
		state = bytes.ReplaceAll(tracetext.Lookup(carrier, "tracestate"), []byte(`\`), nil)
	}
	if len(state) > maxTracestate {
		state = nil
	}
	position := rec.Position
	if position == nil {
		position = header(rec.Headers, router.PositionHeader)
	}
	s.note = binary.LittleEndian.AppendUint64(s.note[:0], uint64(startMicros))
	for _, field := range [...][]byte{parent[:traceparentSize], state, []byte(rec.Table), clip(rec.ID), clip(position)} {
		s.note = append(binary.LittleEndian.AppendUint16(s.note, uint16(len(field))), field...)
	}
	return s.note
}

func clip(name []byte) []byte { return name[:min(len(name), maxName)] }

// columnText returns the text of the row's trace column, or nil if it is plain that the row gets no span.
func (s *Sampler) columnText(row *binlog.Row) []byte {
	const limit = 64 << 10 // far more than a trace context with the largest baggage
	if row.Table != s.table {
		name := s.tracer.settings.column
		s.table = row.Table
		s.column = slices.IndexFunc(row.Table.Columns, func(c event.Column) bool {
			return len(c.Name) == len(name) && strings.EqualFold(c.Name, name)
		})
	}
	if s.column < 0 || row.Cells[s.column].State != event.CellValue {
		return nil
	}
	if raw := row.Cells[s.column].Raw; len(raw) <= limit {
		if plainlyUnsampled(raw) {
			return nil
		}
		if text, err := s.values.Append(s.text[:0], &row.Table.Columns[s.column], raw); err == nil {
			s.text = text
			return text
		}
	}
	s.tracer.malformed.Inc()
	return nil
}

// note is a decoded Trace.
type note struct {
	start                              time.Time
	parent, state, table, id, position string
}

func decodeNote(trace string) note {
	n, rest := note{start: time.UnixMicro(int64(binary.LittleEndian.Uint64([]byte(trace[:8]))))}, trace[8:]
	for _, field := range [...]*string{&n.parent, &n.state, &n.table, &n.id, &n.position} {
		end := 2 + int(binary.LittleEndian.Uint16([]byte(rest[:2])))
		*field, rest = strings.ToValidUTF8(rest[2:end], "\uFFFD"), rest[end:] // OTLP refuses other text
	}
	return n
}

// observer holds the appended records of one publisher until they are delivered.
type observer struct {
	tracer *Tracer
	relay  string
	held   []*delivery
}

// Observer returns the observer for one publisher of the named relay.
func (t *Tracer) Observer(relay string) publisher.Observer { return &observer{tracer: t, relay: relay} }

func (o *observer) Appended(a publisher.Appended) {
	if len(o.held) >= o.tracer.maxHeld {
		o.tracer.dropped.Inc()
		return
	}
	o.held = append(o.held, &delivery{Appended: a, relay: o.relay})
}

func (o *observer) Delivered() {
	if len(o.held) == 0 {
		return
	}
	now := time.Now()
	for _, d := range o.held {
		d.end = now
		select {
		case o.tracer.queue <- d:
		default:
			o.tracer.dropped.Inc()
		}
	}
	clear(o.held)
	o.held = o.held[:0]
}
