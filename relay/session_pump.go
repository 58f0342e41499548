package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// pump turns each row into a record and passes the record to the sink. The loop over the rows belongs to the input,
// such as binlogInput.run, so the pump works in the same way for the binlog, a snapshot and polling. One goroutine runs
// both.
//
// For each transaction or batch, the input:
// 1. opens a tracker entry, and describes it in from;
// 2. reads each row into row, and calls publishRow;
// 3. calls closeOrigin, after which the tracker can advance past the entry once its records are acknowledged or held.
type pump struct {
	currentRow

	opts     *Options
	log      *slog.Logger
	metrics  *metrics
	pause    *pauseState
	activity *activity

	sink      sink.Sink  // a hold.Sink if stalled topics are isolated
	committer *committer // nil unless the sink is Transactional
	tracker   *checkpoint.Tracker
	progress  *progress
	held      *hold.Ledger
	poison    *poisonHandler
	decider   rowDecider
	tables    boundTables
	retry     sourceRetry

	unfinished checkpoint.Begun // the rows enqueued of the transaction in which the pump halted
}

// currentRow is the row that the pump is working on. Its buffers are used again for the next one.
type currentRow struct {
	from origin
	row  binlog.Row
	rec  router.Record // valid once the row is routed
}

// position returns the text that identifies the row in messages and skips, such as GTID#3.
func (c *currentRow) position() string { return fmt.Sprintf("%s#%d", c.from.name, c.row.Number) }

// origin is the transaction or batch that the current row belongs to.
type origin struct {
	seq          uint64    // the number of its tracker entry, which comes back with each acknowledgement
	name         []byte    // the GTID, or the position of a selected row
	commitMicros int64     // tells transactions with the same GTID apart; 0 if unknown
	id           gtid.GTID // of a transaction
	readMicros   int64     // its commit time as read, which on some servers is not the original one
	batch        RowBatch  // the snapshot's batch; nil for a transaction or a polled row
	fromBinlog   bool      // it is a transaction, and not a batch or a polled row
	countsAlone  bool      // its rows count in outbox_relay_committed_alone_rows_total
	rowsDone     int       // number of rows before the current one
	// onEnqueued, if not nil, is called when the sink has taken a row, before any checkpoint can pass that row.
	onEnqueued func()
}

// errCaughtUp ends the pump under UntilCaughtUp.
var errCaughtUp = errors.New("caught up")

func newPump(s *session, out sink.Sink) *pump {
	return &pump{
		opts: s.opts, log: s.log, metrics: s.metrics, pause: s.pause, activity: &s.activities.pump,
		sink: out, committer: s.committer, tracker: s.tracker, progress: s.progress, held: s.stalls.held, poison: s.poison,

		decider: newRowDecider(s),
		tables: boundTables{
			rules: s.saver.rules, ruleWarnings: &s.ruleWarnings, bindings: map[*event.Table]*router.Binding{},
		},
		retry: sourceRetry{opts: s.opts, log: s.log, halts: s.halts, flush: out.Flush, established: s.established},
	}
}

// runInputs runs the current input, and then the next one, until read ends or an error stops the pump. During a pause
// it waits, and then runs the same input again.
func (p *pump) runInputs(read, enqueue context.Context, current func() input) error {
	for {
		unpaused, release := p.pause.untilPause(read)
		err := current().run(inputContexts{read: read, enqueue: enqueue, unpaused: unpaused})
		release()
		switch {
		case err == nil: // the snapshot has ended, and current returns the binlog input
			continue
		case errors.Is(err, errCaughtUp):
			return nil
		case !errors.Is(err, errPaused):
			return err
		}

		p.sink.Flush()
		p.log.Info("paused: disconnected from the source until outbox-relay resume", "since", p.pause.pausedSince())
		if err := p.pause.waitForResume(read); err != nil {
			return err
		}
		p.log.Info("resumed")
	}
}

// publishRow routes the current row, and enqueues its record or dead letter. It blocks while the sink is full. micros
// is the row's commit time, or the time at which the row was selected.
//
// enqueued reports whether the sink has taken a record, so that an acknowledgement will follow. If it is false without
// an error, the row needs no record: the rules ignore it, it is already published, or a skip, a permit or the poison
// policy has discarded it.
func (p *pump) publishRow(ctx context.Context, micros int64) (enqueued bool, _ error) {
	p.activity.enter(phaseWorking) // tells the watchdog that the pump must make progress from here on
	defer p.activity.enter(phaseWaiting)
	if err := p.decider.haltIfKnownPoison(&p.currentRow); err != nil {
		return false, err
	}

	// Route the row. Consecutive rows usually have the same table, so the binding of its columns to the rules is kept.
	table := &p.tables.last
	if p.row.Table != table.table {
		if err := p.bind(ctx, p.row.Table); err != nil {
			return false, p.haltUnlessSkipped(err)
		}
	}
	table.rows.Inc()
	if p.from.countsAlone {
		table.aloneRows.Inc()
	}
	meta := metaOf(&p.row, p.from.name, micros)
	outcome, err := p.opts.Router.Route(table.binding, p.row.Cells, meta, p.row.Number, &p.rec)

	// A routing error is not returned yet, because a skip, a permit or the poison policy may deal with the row.
	d := p.decider.decide(ctx, &p.currentRow, outcome, err)
	if p.opts.Target.Trace != nil && d.hasRecord() {
		p.rec.Trace = p.opts.Target.Trace(&p.row, &p.rec, micros)
	}

	switch d.action {
	case actionPublish:
		return p.enqueue(ctx, notRejected)
	case actionSkipTopic:
		return p.enqueue(ctx, rejection{poison: topicSkipPoison(&p.currentRow, d.skip), topicSkipped: true})
	case actionReject:
		return p.reject(ctx, d)
	case actionIgnore:
		p.countUnmatched()
	case actionOmit:
	}
	return false, nil
}

// metaOf returns what the router needs to know about a row besides its columns.
func metaOf(row *binlog.Row, name []byte, micros int64) router.Meta {
	meta := router.Meta{Position: name, CommitMicros: micros}
	if row.Limit > 0 {
		meta.Size, meta.Limit = int64(row.Size), row.Limit
	}
	return meta
}

// rejection says why the current record cannot be published as it is.
type rejection struct {
	poison       *poison.Poison
	topicSkipped bool // the operator has skipped the record's topic
}

// notRejected is the rejection of a valid record.
var notRejected rejection

// enqueue passes the current record to the sink. With exactly-once delivery, it also counts the row for the next
// commit.
func (p *pump) enqueue(ctx context.Context, rejected rejection) (enqueued bool, err error) {
	p.opts.Points.hit(PointBeforePublish)
	p.activity.enter(phaseInSink)
	c := p.committer
	if c == nil {
		return p.sendToSink(ctx, rejected)
	}

	// A Kafka transaction can be cut between any two rows. The lock makes sure that its checkpoint counts exactly the
	// rows whose records are in that transaction.
	c.mu.Lock()
	defer c.mu.Unlock()
	if enqueued, err = p.sendToSink(ctx, rejected); err != nil {
		c.countRowsLocked(&p.from, p.from.rowsDone) // a halt commits the rows before this one
		return false, err
	}
	c.countRowsLocked(&p.from, p.from.rowsDone+1)
	return enqueued, nil
}

// sendToSink passes the current record to the sink. If the record is rejected, it applies the poison policy, which may
// replace the record with a dead letter.
func (p *pump) sendToSink(ctx context.Context, rejected rejection) (enqueued bool, err error) {
	// Count the record first, because its acknowledgement can arrive before Publish returns. This count keeps the
	// tracker from advancing past the row. If the record is held for a stalled topic, the hold.Ledger takes the count
	// over, and keeps the checkpoint before the row.
	seq := p.from.seq
	p.tracker.Published(seq, 1)

	// A valid record that the sink accepts needs one round. The loop repeats only with a dead letter, which the sink
	// may reject too.
	rec := &p.rec
	for {
		switch {
		case rejected.poison == nil:
			err = p.sink.Publish(ctx, rec, seq)
		case rejected.topicSkipped:
			// The record must not queue behind its skipped topic, so the policy applies at once.
			err = rejected.poison
		default:
			// The sink delays the policy until the key's earlier records are acknowledged, which keeps the key in
			// order.
			err = p.sink.Refuse(ctx, rec, seq, rejected.poison)
		}
		if err == nil {
			p.rec.Release() // the sink has its copy
			if p.from.onEnqueued != nil {
				p.from.onEnqueued()
			}
			p.opts.Points.hit(PointPublished)
			return true, nil
		}

		bad, isPoison := errors.AsType[*poison.Poison](err)
		if !isPoison {
			return false, err
		}
		rec, err = p.applyPolicy(bad, rec)
		if rec == nil {
			// The row is discarded or halts the relay, so no acknowledgement will come. Take back the count.
			p.progress.wakeIfAdvanced(p.tracker.Acked([]uint64{seq}))
			return false, err
		}
		rejected = notRejected // rec is the dead letter, which is published like a valid record
	}
}

// reject applies the poison policy to a row that has no complete record. Its results are those of publishRow.
func (p *pump) reject(ctx context.Context, d rowDecision) (enqueued bool, _ error) {
	bad, isPoison := errors.AsType[*router.Poison](d.cause)
	if !isPoison {
		return false, fmt.Errorf("routing a row of transaction %s: %w", p.from.name, d.cause)
	}

	rejected := poison.FromRouter(bad)
	rejected.GTID, rejected.Err = string(p.from.name), d.cause
	switch bad.Reason {
	case router.ReasonUnmatched:
		p.countUnmatched()
	case router.ReasonRowTooLarge:
		rejected.Size = int64(p.row.Size)
	case router.ReasonMissingColumn, router.ReasonUndecodable:
		rejected.Steps = problem.Steps{problem.Do(ruleRemedy(bad)), tableRemedy(bad.Table, &p.row)}
	}

	// A dead letter must stay in the order of its key, so it goes through the sink. A halt or a discard takes effect at
	// once.
	if policy, _ := p.poison.policy(rejected, p.rec.Rule); policy.Action == poison.DeadLetter {
		return p.enqueue(ctx, rejection{poison: rejected, topicSkipped: d.skip != nil})
	}
	_, err := p.applyPolicy(rejected, &p.rec)
	return false, err
}

func (p *pump) countUnmatched() {
	p.metrics.unmatched.WithLabelValues(p.metrics.tables.Of(tableName(p.row.Table))).Inc()
}

// applyPolicy returns the record to publish instead of a poison record, nil to drop it, or a *HaltError.
func (p *pump) applyPolicy(bad *poison.Poison, rec *router.Record) (*router.Record, error) {
	bad.GTID = string(p.from.name)
	if bad.ID == "" {
		bad.RowName = permit.NameOf(&p.row)
	}

	instead, drop := p.poison.apply(bad, rec)
	if instead == nil && !drop {
		return nil, &HaltError{Poison: bad, commitMicros: p.from.commitMicros}
	}
	return instead, nil
}

// noteCaughtUp records that the input has reached its end, and reports whether that is the first time.
func (p *pump) noteCaughtUp() (first bool) {
	first = !p.progress.caughtUp.Swap(true)
	if first {
		p.log.Info("caught up with the source")
	}
	return first
}

// waitRoom blocks while the tracker has Timing.MaxInFlight entries.
func (p *pump) waitRoom(ctx context.Context) error {
	p.activity.enter(phaseInSink)
	defer p.activity.enter(phaseWaiting)
	return p.progress.waitRoom(ctx, p.opts.MaxInFlight, p.sink)
}

// commitTimeOf returns the original commit time of the transaction in flight whose GTID has the text name, or 0.
func (p *pump) commitTimeOf(name string) int64 {
	id, err := gtid.Parse(name)
	if err != nil { // the row is from a snapshot or from polling
		return 0
	}

	for seq := p.from.seq; seq > 0; seq-- {
		t, inFlight := p.tracker.Lookup(seq)
		if t.Last == id {
			return t.CommitMicros
		}
		// The search goes backwards, and entries leave the tracker oldest first, so a missing entry ends the search.
		// The exception is the newest entry, which the tracker may have merged into the one before.
		if !inFlight && seq < p.from.seq {
			break
		}
	}
	return 0
}

// noCursor is the argument of closeOrigin for a transaction or a polled row.
var noCursor *checkpoint.Snapshot

// closeOrigin tells the tracker that no more records follow for the current entry. cursor is the snapshot's progress
// after its batch, or noCursor.
func (p *pump) closeOrigin(cursor *checkpoint.Snapshot) {
	if c := p.committer; c != nil {
		p.activity.enter(phaseInSink)
		defer p.activity.enter(phaseWaiting)
		c.mu.Lock()
		defer c.mu.Unlock()
		// From here on, the tracker's position covers these rows, so a commit must not also store them as partial.
		c.partial.Rows, c.batch = 0, nil
	}

	if cursor != nil {
		p.progress.wakeIfAdvanced(p.tracker.Read(p.from.seq, cursor))
	} else {
		p.progress.wakeIfAdvanced(p.tracker.Close(p.from.seq))
	}
}
