package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/badrows"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// pump routes the rows of an input and enqueues their records. One goroutine uses it.
//
// An input opens a tracker entry and sets from, then sets row and calls publish for each row, and calls closeOrigin.
type pump struct {
	o       *Options
	log     *slog.Logger
	metrics *metrics
	pausing *pausing
	halts   *haltState
	pulse   *pulse
	doubts  *doubts

	sink      Sink
	committer *committer       // nil unless the sink is Transactional
	encoder   *retryingEncoder // nil without Options.Encoder
	tracker   *checkpoint.Tracker
	progress  *progress
	poison    *poisonHandler
	known     *knownPoison
	permit    *badrows.Pass // nil unless rows that fix has counted are ahead
	held      *hold.Ledger
	rereading *rereading // nil unless rows are to be left out after a stall
	skips     *topicSkips
	rules     *rulehistory.Recorder // may be nil

	bindings map[*event.Table]*router.Binding
	table    boundTable   // of the previous row
	searched *event.Table // the last one whose columns were looked for in the unread binlog
	from     origin
	row      binlog.Row
	rec      router.Record

	retries    int              // of the current halt; 0 if not halted
	unfinished checkpoint.Begun // the rows enqueued of the transaction in which the pump halted

	established  bool // see loader.isEstablished
	failedLogins int
}

type boundTable struct {
	table   *event.Table
	binding *router.Binding
	rows    prometheus.Counter
}

// origin is the transaction or batch that the current row belongs to.
type origin struct {
	seq          uint64    // in the tracker
	name         []byte    // the GTID, or the position of a selected row
	commitMicros int64     // tells transactions with the same GTID apart; 0 if unknown
	id           gtid.GTID // of a transaction
	readMicros   int64     // its commit time as read, which on some servers is not the original one
	batch        RowBatch  // nil for a transaction
	done         int       // number of rows before the current one
	// enqueued, if not nil, is called when the sink has taken a row, before any checkpoint can pass that row.
	enqueued func()
}

// errCaughtUp ends the pump under UntilCaughtUp.
var errCaughtUp = errors.New("caught up")

func newPump(s *session, sink Sink) *pump {
	return &pump{
		o: s.o, log: s.log, metrics: s.metrics, pausing: s.pausing, halts: s.halts,
		pulse: &s.pulses.pump, doubts: &s.doubts, sink: sink, committer: s.committer, encoder: s.encoder,
		tracker: s.tracker, progress: s.progress, poison: s.poison, known: s.known, permit: s.permit, held: s.stalls.held,
		rereading: newRereading(s.stalls), skips: &s.stalls.skips, rules: s.saver.rules,
		bindings: map[*event.Table]*router.Binding{}, established: s.established,
	}
}

// run moves the rows of the current input until read ends or an error stops it.
func (p *pump) run(read, enqueue context.Context, current func() input) error {
	for {
		unpaused, release := p.pausing.untilPause(read)
		err := current().run(contexts{read: read, enqueue: enqueue, unpaused: unpaused})
		release()
		switch {
		case err == nil:
			continue
		case errors.Is(err, errCaughtUp):
			return nil
		case !errors.Is(err, errPaused):
			return err
		}
		p.sink.Flush()
		p.log.Info("paused: disconnected from the source until outbox-relay resume", "since", p.pausing.paused())
		if err := p.pausing.wait(read); err != nil {
			return err
		}
		p.log.Info("resumed")
	}
}

// classify turns a source's error into the cause that ends the session.
func (p *pump) classify(err error) error {
	var s *binlog.SourceError
	switch {
	case errors.As(err, &s) && s.Reason == binlog.ReasonPurged && p.o.SnapshotGap && s.Missing != nil && !s.Unconfirmed:
		return &restart{cause: err, purged: s}
	case s != nil:
		return &HaltError{Source: err}
	case errors.Is(err, binlog.ErrFenced):
		return errTakenOver
	}
	return err
}

// awaitRetry handles an error of Next. If the server's state causes it, it shows the halt, waits and returns nil.
func (p *pump) awaitRetry(ctx context.Context, err error) error {
	if p.established && loginFailed(err) {
		return p.awaitLogin(ctx, err)
	}

	err = p.classify(err)
	var h *HaltError
	if !errors.As(err, &h) || !h.retryable() || p.o.exitsOn(h) {
		return err
	}
	p.retries++
	h.retrying = true
	p.halts.set(h)
	p.sink.Flush()
	return backoff.Sleep(ctx, haltRetryDelay(p.retries))
}

// recovered ends the halt that awaitRetry showed, if there is one.
func (p *pump) recovered() {
	if p.retries > 0 {
		p.retries = 0
		p.halts.clear()
		p.log.Info("halt cleared: the source can be read again")
	}
}

// noteCaughtUp records that the input has reached its end, and reports whether that is the first time.
func (p *pump) noteCaughtUp() (first bool) {
	first = !p.progress.caughtUp.Swap(true)
	if first {
		p.log.Info("caught up with the source")
	}
	return first
}

// waitRoom blocks while the tracker is full.
func (p *pump) waitRoom(ctx context.Context) error {
	p.pulse.enter(phaseInSink)
	defer p.pulse.enter(phaseWaiting)
	return p.progress.waitRoom(ctx, p.o.MaxInFlight, p.sink)
}

// commitTimeOf returns the original commit time of a transaction in flight, or 0.
func (p *pump) commitTimeOf(name string) int64 {
	id, err := gtid.Parse(name)
	for seq := p.from.seq; err == nil && seq > 0; seq-- {
		t, inFlight := p.tracker.Lookup(seq)
		if t.Last == id {
			return t.CommitMicros
		}
		if !inFlight && seq < p.from.seq { // the newest may have been merged into the one before
			break
		}
	}
	return 0
}

// closeOrigin tells the tracker that no more records follow. end is the progress after a batch, nil for a transaction.
func (p *pump) closeOrigin(end *checkpoint.Snapshot) {
	if c := p.committer; c != nil {
		p.pulse.enter(phaseInSink)
		defer p.pulse.enter(phaseWaiting)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.open.Rows, c.batch = 0, nil
	}
	if end != nil {
		p.progress.advanced(p.tracker.Read(p.from.seq, end))
	} else {
		p.progress.advanced(p.tracker.Close(p.from.seq))
	}
}

// publish routes the current row and enqueues its record or dead letter. It reports whether the sink has taken one, so
// that an acknowledgement will follow. Otherwise, unless there is an error, the row was ignored or skipped.
func (p *pump) publish(ctx context.Context, micros int64) (enqueued bool, err error) {
	p.pulse.enter(phaseWorking)
	defer p.pulse.enter(phaseWaiting)
	if p.known.reached(p.from.name, p.row.Number) {
		return false, &HaltError{Poison: p.known.poison, commitMicros: p.from.commitMicros}
	}
	if p.row.Table != p.table.table {
		if err := p.bind(ctx, p.row.Table); err != nil {
			return false, p.notBound(err)
		}
	}
	p.table.rows.Inc()
	meta := metaOf(&p.row, p.from.name, micros)
	outcome, err := p.o.Router.Route(p.table.binding, p.row.Cells, meta, p.row.Number, &p.rec)
	var skip *checkpoint.TopicSkip
	var spared bool
	if !p.skips.empty() {
		skip, spared = p.skips.find(&p.rec, &p.from, p.row.Number)
	}
	if p.rereading != nil && outcome != 0 && p.rereading.published(p.rec.Topic, err, spared, p.from.name, p.row.Number) {
		return false, nil
	}
	if p.encoder != nil && outcome == router.Routed && skip == nil {
		p.pulse.enter(phaseWaiting)
		err = p.encoder.encode(ctx, &p.rec)
	}
	if err != nil && p.permit != nil {
		switch p.applyPermit(ctx, err) {
		case leftOut:
			return false, nil
		case replaced:
			outcome = router.Routed
			skip, err = p.prepareCorrected(ctx)
		}
	}
	if p.o.Trace != nil && outcome != router.Ignored {
		p.rec.Trace = p.o.Trace(&p.row, &p.rec, micros)
	}
	var refused *Poison
	if err != nil || outcome != router.Routed {
		refused, err = p.notRouted(outcome, err)
		if refused == nil {
			return false, err
		}
	}
	if skip != nil {
		refused = p.skipWithTopic(skip, refused)
	}
	p.o.Points.hit(PointBeforePublish)
	p.pulse.enter(phaseInSink)
	c := p.committer
	if c == nil {
		return p.enqueue(ctx, refused, skip != nil)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if enqueued, err = p.enqueue(ctx, refused, skip != nil); err != nil {
		c.advance(&p.from, p.from.done) // a halt commits the rows before this one
		return false, err
	}
	c.advance(&p.from, p.from.done+1)
	return enqueued, nil
}

func metaOf(row *binlog.Row, name []byte, micros int64) router.Meta {
	meta := router.Meta{Position: name, CommitMicros: micros}
	if row.Limit > 0 {
		meta.Size, meta.Limit = int64(row.Size), row.Limit
	}
	return meta
}

// enqueue passes the current record to the sink, or its dead letter if the sink rejects it. A record that is skipped
// with its topic must not queue there.
func (p *pump) enqueue(ctx context.Context, refused *Poison, skipped bool) (enqueued bool, err error) {
	seq := p.from.seq
	p.tracker.Published(seq, 1)
	for rec := &p.rec; ; refused = nil {
		switch {
		case refused == nil:
			err = p.sink.Publish(ctx, rec, seq)
		case skipped:
			err = refused
		default:
			err = p.sink.Refuse(ctx, rec, seq, refused)
		}
		if err == nil {
			p.rec.Release() // the sink has its copy
			if p.from.enqueued != nil {
				p.from.enqueued()
			}
			p.o.Points.hit(PointPublished)
			return true, nil
		}
		var bad *Poison
		if !errors.As(err, &bad) {
			return false, err
		}
		rec, err = p.applyPolicy(bad, rec)
		if rec == nil {
			p.progress.advanced(p.tracker.Acked([]uint64{seq})) // dropped or halted: the sink does not have it
			return false, err
		}
	}
}

// notRouted handles a row that produced no record. It returns a Poison if the row must be dead-lettered.
func (p *pump) notRouted(outcome router.Outcome, err error) (*Poison, error) {
	if outcome == router.Ignored || outcome == router.Unmatched {
		p.metrics.unmatched.WithLabelValues(p.metrics.tables.Of(tableName(p.row.Table))).Inc()
	}
	if outcome == router.Ignored {
		return nil, nil
	}
	var bad *router.Poison
	if !errors.As(err, &bad) {
		return nil, fmt.Errorf("routing a row of transaction %s: %w", p.from.name, err)
	}
	poison := routedPoison(bad)
	poison.GTID, poison.Err = string(p.from.name), err
	if bad.Reason == router.ReasonRowTooLarge {
		poison.Size = int64(p.row.Size)
	}
	if bad.Reason == router.ReasonMissingColumn || bad.Reason == router.ReasonUndecodable {
		poison.Advise(problem.Do(ruleRemedy(bad)), tableRemedy(bad.Table, &p.row))
	}
	if policy, _ := p.poison.policy(poison, p.rec.Rule); policy.Action == DeadLetterPoison {
		return poison, nil // the sink keeps the dead letter in the order of its key
	}
	_, err = p.applyPolicy(poison, &p.rec)
	return nil, err
}

// applyPolicy returns the record to publish instead of a poison record, nil to drop it, or a *HaltError.
func (p *pump) applyPolicy(bad *Poison, rec *router.Record) (*router.Record, error) {
	bad.GTID = string(p.from.name)
	instead, drop := p.poison.apply(bad, rec)
	if instead == nil && !drop {
		return nil, &HaltError{Poison: bad, commitMicros: p.from.commitMicros}
	}
	return instead, nil
}

// bind matches a table's columns to the rules. A source returns the same *Table while its definition is unchanged.
func (p *pump) bind(ctx context.Context, t *event.Table) (err error) {
	b, ok := p.bindings[t]
	if !ok {
		if b, err = p.bindRenamed(ctx, t); err != nil {
			return err
		}
		if len(p.bindings) > 1000 {
			clear(p.bindings)
		}
		p.bindings[t] = b
		p.doubts.note(p.log, tableName(t), b.Doubts())
	}
	p.table = boundTable{t, b, p.metrics.rows.WithLabelValues(p.metrics.tables.Of(tableName(t)))}
	if p.from.batch != nil {
		p.table.rows = p.metrics.snapshotRows.WithLabelValues(tableName(t))
	}
	return nil
}

// notBound halts at a row whose columns do not fit the rules, unless the operator has skipped it.
func (p *pump) notBound(err error) error {
	if errors.Is(err, context.Canceled) {
		return err
	}
	e := &columnsError{position: fmt.Sprintf("%s#%d", p.from.name, p.row.Number), table: tableName(p.row.Table), err: err}
	if p.poison.skips.find(e.position, e.table, "") != nil {
		p.poison.failed(e.position, "skipped", "skipped: "+err.Error())
		p.poison.skipped(e.position)
		return nil
	}
	return &HaltError{Source: e, commitMicros: p.from.commitMicros}
}

func tableName(t *event.Table) string { return t.Schema + "." + t.Name }
