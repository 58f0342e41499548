package relay_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// Payloads that make a row misbehave. Any other payload is published.
const (
	nullKey  = "null-key"  // the router rejects it
	tooLarge = "too-large" // Publish rejects it
	rejected = "rejected"  // the broker rejects it after Publish has returned
	altered  = "altered"   // its table lacks the key column
	slow     = "slow"      // reading it waits for table.release
)

// table is an in-memory outbox table. Row n, counted from 1, has the id n and the nth payload.
type table struct {
	payloads []string
	release  chan struct{}
}

func columns(names ...string) *event.Table {
	t := &event.Table{Schema: "app", Name: "outbox_events", HasNames: true, HasSigns: true}
	for _, name := range names {
		t.Columns = append(t.Columns, event.Column{
			Name: name, Type: event.ColumnVarchar, Meta: 255, Collation: 255, Nullable: true, Visible: true,
		})
	}
	return t
}

var (
	outboxColumns  = columns("id", "aggregate_type", "aggregate_id", "event_type", "payload")
	alteredColumns = columns("id", "aggregate_type", "renamed", "event_type", "payload")
)

// withRows makes the rig start with a snapshot of these rows, and publish to the returned broker.
func withRows(g *rig, exactlyOnce bool, payloads ...string) (*table, *broker) {
	t, b := &table{payloads: payloads, release: make(chan struct{})}, &broker{place: g.place}
	g.options.StartSnapshot = true
	g.options.Poison.Default = poison.Policy{Topic: "dead"}
	g.mysql.OpenRows = func(from *checkpoint.Snapshot, position *gtid.Set, _ func()) (relay.RowSource, error) {
		return &tableReader{table: t, position: position, base: from}, nil
	}
	g.output.Sink = func(h sink.Hooks, _ prometheus.Registerer) (sink.Sink, error) {
		p := &producer{hooks: h, broker: b, transactional: exactlyOnce}
		if exactlyOnce {
			return transactionalProducer{p}, nil
		}
		return p, nil
	}
	return t, b
}

// tableReader is a RowSource, and its own current batch of up to three rows.
type tableReader struct {
	table    *table
	position *gtid.Set
	base     *checkpoint.Snapshot // before the batch
	read     int                  // rows of the batch
}

func (r *tableReader) Next(ctx context.Context) (relay.RowBatch, error) {
	r.base, r.read = r.Cursor(r.read), 0
	return r, ctx.Err()
}

func (r *tableReader) Status() binlog.Status { return binlog.Status{Connected: true} }
func (r *tableReader) Close() error          { return nil }
func (r *tableReader) id(n int) int          { return int(r.base.Rows()) + n }
func (r *tableReader) CaughtUp() bool        { return r.id(r.read) == len(r.table.payloads) }

func (r *tableReader) Position() []byte {
	return fmt.Appendf(nil, "snapshot:app.outbox_events:%d", r.id(r.read))
}

func (r *tableReader) Cursor(n int) *checkpoint.Snapshot {
	at := r.base.At(fmt.Appendf(nil, `["%d"]`, r.id(n)), int64(n))
	if r.id(n) == len(r.table.payloads) {
		at = at.Finished(0)
		at.Ended = r.position
	}
	return at
}

func (r *tableReader) NextRow(row *binlog.Row) (bool, error) {
	if r.read == 3 || r.CaughtUp() {
		return false, nil
	}
	payload := r.table.payloads[r.id(r.read)]
	r.read++
	*row = binlog.Row{Table: outboxColumns}
	for _, text := range []string{strconv.Itoa(r.id(r.read)), "order", "key", "created", payload} {
		row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: []byte(text)})
	}
	switch payload {
	case nullKey:
		row.Cells[2] = event.Cell{State: event.CellNull}
	case altered:
		row.Table = alteredColumns
	case slow:
		<-r.table.release
	}
	return true, nil
}

// broker holds the payloads that consumers can see, in one partition. Dead letters have the prefix "dead:".
type broker struct {
	place *place

	mu      sync.Mutex
	visible []string
	silent  bool   // no acknowledgements are sent
	accepts string // a payload that is no longer rejected
}

func (b *broker) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.visible, " ")
}

// producer is the sink of one session. The broker's mu guards it.
type producer struct {
	idleSink
	broker        *broker
	transactional bool

	halted     bool
	open, cut  []string
	checkpoint *checkpoint.Checkpoint
}

func (p *producer) Publish(_ context.Context, rec *router.Record, seq uint64) error {
	b := p.broker
	b.mu.Lock()
	defer b.mu.Unlock()
	if p.halted {
		return nil
	}
	bad := &poison.Poison{
		Reason: "too_large", Table: rec.Table, ID: string(rec.ID), Position: string(rec.Headers[len(rec.Headers)-1].Value),
	}
	switch payload := string(rec.Value); {
	case rec.Topic == "dead", payload == b.accepts:
	case payload == tooLarge:
		return bad
	case payload == rejected:
		var drop bool
		if rec, drop = p.hooks.Judge(bad, rec); rec == nil && !drop {
			p.halted = true
			p.hooks.Poisoned(bad)
			return nil
		}
	}
	switch {
	case rec == nil:
	case rec.Topic == "dead":
		p.open = append(p.open, "dead:"+string(rec.Value))
	default:
		p.open = append(p.open, string(rec.Value))
	}
	if !p.transactional && !b.silent {
		b.visible, p.open = append(b.visible, p.open...), nil
		p.hooks.Acked([]uint64{seq})
	}
	return nil
}

type transactionalProducer struct{ *producer }

func (transactionalProducer) Due() <-chan struct{} { return nil }

func (p transactionalProducer) Cut(c *checkpoint.Checkpoint) error {
	p.broker.mu.Lock()
	defer p.broker.mu.Unlock()
	if p.halted {
		return errors.New("the transaction holds a rejected record")
	}
	p.cut, p.open, p.checkpoint = p.open, nil, c
	return nil
}

func (p transactionalProducer) Commit(context.Context) error {
	b := p.broker
	b.mu.Lock()
	defer b.mu.Unlock()
	b.visible = append(b.visible, p.cut...)
	b.place.with(func() { b.place.stored = p.checkpoint })
	return nil
}
