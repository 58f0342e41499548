package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/mark"
	"outbox-relay/router"
)

// pump reads rows, routes them and enqueues their records. One goroutine uses it.
type pump struct {
	o       *Options
	log     *slog.Logger
	metrics *metrics
	pausing *pausing
	halts   *haltState
	pulse   *pulse

	doubts    *doubts
	source    Source
	rows      RowSource
	polling   *polling
	sink      Sink
	committer *committer    // nil unless the sink is Transactional
	encoder   *encodingSink // nil without Options.Encoder
	marker    *mark.Marker  // nil without after_publish
	saver     *saver
	tracker   *checkpoint.Tracker
	progress  *progress
	poison    *poisonHandler
	partial   partials
	known     *knownPoison
	overlap   *overlap // with the last snapshot, or nil

	bindings map[*event.Table]*router.Binding
	table    boundTable // of the previous row
	from     origin
	row      binlog.Row
	rec      router.Record

	server     *binlog.Server   // of the connection that the marker knows
	file       string           // binlog of the previous transaction
	retries    int              // of the current halt; 0 if not halted
	unfinished checkpoint.Begun // the rows enqueued of the transaction in which the pump halted
}

type boundTable struct {
	table   *event.Table
	binding *router.Binding
	rows    prometheus.Counter
}

// origin is the transaction or batch that the current row belongs to.
type origin struct {
	seq          uint64   // in the tracker
	name         []byte   // the GTID, or the position of a selected row
	commitMicros int64    // tells transactions with the same GTID apart; 0 if unknown
	batch        RowBatch // nil for a transaction
	done         int      // number of rows before the current one
}

// errCaughtUp ends the pump under UntilCaughtUp.
var errCaughtUp = errors.New("caught up")

func newPump(s *session) *pump {
	p := &pump{
		o: s.o, log: s.log, metrics: s.metrics, pausing: s.pausing, halts: s.halts, polling: s.polling,
		source: s.source, rows: s.rows, sink: s.sink, committer: s.committer, encoder: s.encoder,
		tracker: s.tracker, progress: s.progress, poison: s.poison, partial: s.partial, known: s.known,
		pulse: &s.pulses.pump, doubts: &s.doubts,
		marker: s.marker, saver: s.saver, bindings: map[*event.Table]*router.Binding{},
	}
	start := s.tracker.Position()
	p.overlap = newOverlap(start.Snapshot, start.Set, s.log, s.metrics.overlap)
	return p
}

// run moves rows until read ends or an error stops it. A transaction is enqueued whole even after read has ended, so
// that a stop leaves no half of it in Kafka; enqueue bounds that.
func (p *pump) run(read, enqueue context.Context) error {
	for {
		err := p.runUntilPause(read, enqueue)
		switch {
		case errors.Is(err, errCaughtUp):
			return nil
		case !errors.Is(err, errPaused):
			return err
		}
		p.sink.Flush()
		p.progress.unread.Store(p.polling == nil)
		p.log.Info("paused: disconnected from the source until outbox-relay resume", "since", p.pausing.paused())
		if err := p.pausing.wait(read); err != nil {
			return err
		}
		p.log.Info("resumed")
	}
}

// runUntilPause returns errPaused at a pause. The source has then closed its connection.
func (p *pump) runUntilPause(read, enqueue context.Context) (err error) {
	unpaused, release := p.pausing.untilPause(read)
	defer release()
	if p.polling != nil {
		err = p.poll(unpaused, enqueue)
	}
	for err == nil && p.progress.inSnapshot.Load() {
		err = p.nextBatch(unpaused, enqueue)
	}
	for err == nil {
		var tx *binlog.Transaction
		if tx, err = p.source.Next(unpaused); err != nil {
			err = p.awaitRetry(unpaused, err)
		} else if err := p.step(read, enqueue, tx); err != nil {
			return err
		}
	}
	if errors.Is(err, context.Canceled) && errors.Is(context.Cause(unpaused), errPaused) && enqueue.Err() == nil {
		return errPaused
	}
	return err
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

// recovered ends the halt that awaitRetry showed.
func (p *pump) recovered() {
	p.retries = 0
	p.halts.clear()
	p.log.Info("halt cleared: the source can be read again")
}

func (p *pump) step(read, enqueue context.Context, tx *binlog.Transaction) error {
	// A disconnected source may still return what it read before the halt.
	if p.retries > 0 && p.source.Status().Connected {
		p.recovered()
	}
	if tx.Lost != nil {
		if err := p.forget(read, tx.Lost); err != nil {
			return err
		}
	}
	if p.marker != nil {
		if err := p.tellMarker(read, tx); err != nil {
			return err
		}
	}
	if len(tx.Ranges) > 0 {
		p.progress.beginTransaction()
		if err := p.waitRoom(read); err != nil {
			return err
		}
		if err := p.transaction(enqueue, tx); err != nil {
			return err
		}
		p.progress.endTransaction()
		p.overlap = p.overlap.passed(tx.Ranges)
		p.metrics.lastCommit.Store(tx.CommitMicros)
	}
	if !tx.CaughtUp {
		return nil
	}
	if tx.File != p.file {
		p.progress.rotated.Store(p.file != "")
		p.file = tx.File
	}
	// The end of a stale binlog is not the end of what was committed. A frozen primary can still be drained.
	if s := p.source.Status(); s.Stale != "" && !(s.Idle && p.o.UntilCaughtUp) {
		return nil
	}
	p.progress.reachedEnd(tx)
	if !p.progress.caughtUp.Swap(true) {
		p.log.Info("caught up with the source")
		if p.o.UntilCaughtUp {
			return errCaughtUp
		}
	}
	return nil
}

// waitRoom blocks while the tracker is full.
func (p *pump) waitRoom(ctx context.Context) error {
	p.pulse.enter(phaseInSink)
	defer p.pulse.enter(phaseWaiting)
	return p.progress.waitRoom(ctx, p.o.MaxInFlight, p.sink)
}

// transaction enqueues the rows of tx. After an error tx stays open in the tracker, so no checkpoint passes it.
func (p *pump) transaction(ctx context.Context, tx *binlog.Transaction) error {
	t := checkpoint.Transaction{
		Ranges: tx.Ranges, CommitMicros: tx.CommitMicros, BinlogFile: tx.File, BinlogPosition: tx.Position, Last: tx.Last,
	}
	if !tx.HasRows {
		if tx.Own {
			p.progress.advanced(p.tracker.SkipOwn(t))
		} else {
			p.progress.advanced(p.tracker.Skip(t))
		}
		return nil
	}
	p.from = origin{seq: p.tracker.Begin(t), name: tx.GTIDText, commitMicros: originalCommitTime(&t)}
	p.poison.skips.dropStale(tx.GTIDText, p.from.commitMicros)
	published := p.partial.published(tx.GTIDText, p.from.commitMicros, p.log)
	for {
		ok, err := tx.NextRow(&p.row)
		if err != nil {
			return p.classify(err)
		}
		if !ok {
			break
		}
		if p.from.done = p.row.Number; p.row.Number < published {
			continue
		}
		if err := p.publish(ctx, tx.CommitMicros); err != nil {
			p.unfinished = checkpoint.Begun{GTID: string(tx.GTIDText), Rows: p.from.done, CommitMicros: p.from.commitMicros}
			return err
		}
		p.overlap.row(tx.GTID, &p.row)
	}
	p.closeOrigin(nil)
	return nil
}

// originalCommitTime returns the commit time if it is the same on every server, and otherwise 0.
func originalCommitTime(t *checkpoint.Transaction) int64 {
	if t.Last.Number == 0 {
		return 0
	}
	return t.CommitMicros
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

// nextBatch reads one batch from the RowSource and enqueues its rows.
func (p *pump) nextBatch(read, enqueue context.Context) error {
	if p.marker != nil {
		// Next must see the end of read, to disconnect.
		_ = p.awaitMarker(read, p.marker.SnapshotFull)
	}
	batch, err := p.rows.Next(read)
	if err != nil {
		return p.awaitRetry(read, err)
	}
	if p.retries > 0 {
		p.recovered()
	}
	if err := p.waitRoom(read); err != nil {
		return err
	}
	halt := p.batchRows(enqueue, batch)
	if halt != nil && (!isHalt(halt) || p.from.done == 0) {
		return halt
	}
	end, err := snapshotAfter(batch, p.from.done) // the rows before a halt count
	if err != nil {
		return err
	}
	p.closeOrigin(end)
	if halt != nil || !batch.CaughtUp() {
		return halt
	}
	p.log.Info("snapshot ends; reading the binlog from where the snapshot started",
		"rows", end.Rows(), "tables", len(end.Done), "took", time.Since(end.Started).Round(time.Second))
	p.progress.inSnapshot.Store(false)
	p.overlap = newOverlap(end, p.tracker.Position().Set, p.log, p.metrics.overlap)
	return p.rows.Close()
}

func (p *pump) batchRows(ctx context.Context, batch RowBatch) error {
	now := time.Now().UnixMicro()
	for p.from = (origin{seq: p.tracker.BeginRows(now), batch: batch}); ; p.from.done++ {
		ok, err := batch.NextRow(&p.row)
		if err != nil {
			return p.classify(err)
		}
		if !ok {
			p.o.Points.hit(PointStep)
			return nil
		}
		p.from.name = batch.Position()
		if p.marker != nil {
			p.marker.Select(p.from.seq, p.from.name, &p.row)
		}
		if err := p.publish(ctx, now); err != nil {
			return err
		}
	}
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

// publish routes the current row and enqueues its record.
func (p *pump) publish(ctx context.Context, micros int64) error {
	p.pulse.enter(phaseWorking)
	defer p.pulse.enter(phaseWaiting)
	if p.known.reached(p.from.name, p.row.Number) {
		return &HaltError{Poison: p.known.poison, commitMicros: p.from.commitMicros}
	}
	if p.row.Table != p.table.table {
		if err := p.bind(p.row.Table); err != nil {
			return p.notBound(err)
		}
	}
	p.table.rows.Inc()
	meta := router.Meta{Position: p.from.name, CommitMicros: micros}
	if p.row.Limit > 0 {
		meta.Size, meta.Limit = int64(p.row.Size), p.row.Limit
	}
	outcome, err := p.o.Router.Route(p.table.binding, p.row.Cells, meta, p.row.Number, &p.rec)
	if p.encoder != nil && outcome == router.Routed {
		p.pulse.enter(phaseWaiting)
		err = p.encoder.encode(ctx, &p.rec)
	}
	var refused *Poison
	if err != nil || outcome != router.Routed {
		if refused, err = p.notRouted(outcome, err); refused == nil {
			return err
		}
	}
	p.o.Points.hit(PointBeforePublish)
	p.pulse.enter(phaseInSink)
	c := p.committer
	if c == nil {
		return p.enqueue(ctx, refused)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := p.enqueue(ctx, refused); err != nil {
		c.advance(&p.from, p.from.done) // a halt commits the rows before this one
		return err
	}
	c.advance(&p.from, p.from.done+1)
	return nil
}

// enqueue passes the current record to the sink, or its dead letter if the sink rejects it.
func (p *pump) enqueue(ctx context.Context, refused *Poison) error {
	seq := p.from.seq
	p.tracker.Published(seq, 1)
	for rec := &p.rec; ; refused = nil {
		var err error
		if refused != nil {
			err = p.sink.Refuse(ctx, rec, seq, refused)
		} else {
			err = p.sink.Publish(ctx, rec, seq)
		}
		if err == nil {
			p.rec.Release() // the sink has its copy
			if p.marker != nil && p.from.batch != nil {
				p.marker.Enqueued()
			}
			p.o.Points.hit(PointPublished)
			return nil
		}
		var bad *Poison
		if !errors.As(err, &bad) {
			return err
		}
		if rec, err = p.applyPolicy(bad, rec); rec == nil {
			p.progress.advanced(p.tracker.Acked([]uint64{seq})) // dropped or halted: the sink does not have it
			return err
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
	poison := &Poison{
		Reason: string(bad.Reason), GTID: string(p.from.name), Position: bad.Position,
		Table: bad.Table, ID: bad.ID, Topic: bad.Topic, Err: err,
	}
	if bad.Reason == router.ReasonRowTooLarge {
		poison.Size, poison.Hint = int64(p.row.Size), "raise limits.row and restart"
	}
	if bad.Reason == router.ReasonSchemaMismatch {
		poison.Hint = "register a schema that fits, or change the rule's schema settings, and restart"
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
func (p *pump) bind(t *event.Table) (err error) {
	b, ok := p.bindings[t]
	if !ok {
		if b, err = p.o.Router.Bind(t); err != nil {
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
	e := &columnsError{position: fmt.Sprintf("%s#%d", p.from.name, p.row.Number), table: tableName(p.row.Table), err: err}
	if p.poison.skips.find(e.position, e.table, "") != nil {
		if p.marker != nil {
			p.marker.Fail(e.position, "skipped", "skipped: "+err.Error())
		}
		return nil
	}
	return &HaltError{Source: e, commitMicros: p.from.commitMicros}
}

func tableName(t *event.Table) string { return t.Schema + "." + t.Name }
