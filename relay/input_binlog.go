package relay

import (
	"context"
	"errors"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/table/rowdiff"
)

// binlogInput reads the transactions of a Source. Each is one tracker entry.
type binlogInput struct {
	Source

	pump       *pump
	follower   follower // may be nil
	partial    partialTransactions
	overlap    *overlap // with the last snapshot, or nil
	updates    *updatedRowRecorder
	duplicates duplicateWatch
	file       string // binlog of the previous transaction

	readBeforeHalt *gtid.Set // the transactions that the previous, halted session has read; may be nil

	opened            time.Time
	loggedReplicaWait bool // that was logged
}

// openBinlog creates the input of binlog mode, and before it that of an unfinished snapshot.
func (s *session) openBinlog() error {
	updates := &updatedRowRecorder{
		problems: s.saver.problems, log: s.log, metrics: s.metrics, pump: s.pump, readBeforeHalt: s.readBeforeHalt,
	}
	detector := rowdiff.New(s.opts.Updates, s.opts.Router, updates.add)
	detector.OnEarlyDelete = s.saver.problems.RecordEarlyDelete
	start := s.tracker.Position()
	source, err := s.opts.OpenSource(start.Set, s.stalls.shareSpool(SourceHooks{
		Columns: s.saver.columns, Servers: s.saver.servers, Place: s.saved.place(), Gap: s.gap,
		BeforeWait: s.sink.Flush, Allowed: s.allowed, Lost: s.recordLoss,
		Retired:       append(s.straysForSource(), s.saver.retired.forSource()...),
		WatchUpdates:  detector.Watch,
		SchemaChanged: s.noteRenames, CatchUps: s.saver.rules.Renames().CatchUps(unfinishedCatchUps),
		RenamedTo: s.saver.rules.Renames().RenamedTo,
	}), s.reg)
	if err != nil {
		return err
	}
	in := &binlogInput{
		pump: s.pump, Source: source, follower: s.follower, partial: s.saver.partial, updates: updates,
		duplicates: duplicateWatch{opts: s.opts, log: s.log, problems: s.saver.problems, highestIDs: map[string]uint64{}},
	}
	in.overlap = newOverlap(start.Snapshot, start.Set, s.log, s.metrics.overlap)
	in.opened, in.readBeforeHalt = time.Now(), s.readBeforeHalt
	s.input, s.saver.source = in, source
	if start.Snapshot.Reading() {
		return s.openSnapshot(start, in)
	}
	return nil
}

// run lets a pause take effect only between transactions, because the source does not return one twice.
func (in *binlogInput) run(ctxs inputContexts) error {
	for {
		tx, err := in.Next(ctxs.unpaused)
		if err == nil {
			err = in.handleTransaction(ctxs.read, ctxs.enqueue, tx)
		} else if err = ctxs.orPaused(in.pump.retry.await(ctxs.unpaused, err)); errors.Is(err, errPaused) {
			in.pump.progress.unread.Store(true)
		}
		if err != nil {
			return err
		}
	}
}

func (in *binlogInput) handleTransaction(read, enqueue context.Context, tx *binlog.Transaction) error {
	p := in.pump
	// A disconnected source may still return what it read before the halt.
	if p.retry.halted() && in.Status().Connected {
		p.retry.recovered()
	}
	p.decider.beginTransaction(tx)
	if in.follower != nil {
		if err := in.follower.beforeTransaction(read, in.Source, tx); err != nil {
			return err
		}
	} else if tx.Lost != nil {
		p.held.Forget(tx.Lost)
		p.progress.wakeIfAdvanced(p.tracker.Forget(tx.Lost))
	}
	if len(tx.Ranges) > 0 {
		p.progress.beginTransaction()
		if err := p.waitRoom(read); err != nil {
			return err
		}
		if err := in.publishRows(enqueue, tx); err != nil {
			return err
		}
		p.progress.endTransaction()
		in.overlap = in.overlap.advance(tx.Ranges)
		p.metrics.lastCommit.Store(tx.CommitMicros)
	}
	if !tx.CaughtUp {
		return nil
	}
	if tx.File != in.file {
		p.progress.rotated.Store(in.file != "")
		in.file = tx.File
	}
	// The end of a stale binlog is not the end of what was committed. A frozen primary can still be drained.
	if s := in.Status(); s.Stale != "" && !(s.Idle && p.opts.UntilCaughtUp) {
		return nil
	}
	p.progress.reachedEnd(tx)
	if p.opts.UntilCaughtUp && in.replicaLacksRows() {
		return nil
	}
	if p.noteCaughtUp() && p.opts.UntilCaughtUp {
		return errCaughtUp
	}
	return nil
}

// delayAge bounds the age of binlog.Status.ReplicaDelay, with its rounding.
const delayAge = 7 * time.Second

// replicaLacksRows reports whether the server has yet to replicate what its source had committed when the input opened.
func (in *binlogInput) replicaLacksRows() bool {
	delay := in.Status().ReplicaDelay
	lacks := delay > 0 && delay+delayAge > time.Since(in.opened)
	if lacks && !in.loggedReplicaWait {
		in.loggedReplicaWait = true
		in.pump.log.Info("waiting for the replica to catch up with its source", "delay", delay.String())
	}
	return lacks
}

// publishRows enqueues the rows of tx. After an error tx stays open in the tracker, so no checkpoint passes it.
func (in *binlogInput) publishRows(ctx context.Context, tx *binlog.Transaction) error {
	p := in.pump
	t := checkpoint.Transaction{
		Ranges: tx.Ranges, CommitMicros: tx.CommitMicros, BinlogFile: tx.File, BinlogPosition: tx.Position, Last: tx.Last,
	}
	p.held.Read(tx.CommitMicros)
	if !tx.HasRows {
		if tx.Own {
			p.progress.wakeIfAdvanced(p.tracker.SkipOwn(t))
		} else {
			p.progress.wakeIfAdvanced(p.tracker.Skip(t))
		}
		return nil
	}
	p.from = origin{seq: p.tracker.Begin(t), name: tx.GTIDText, commitMicros: originalCommitTime(&t)}
	p.from.id, p.from.readMicros = tx.GTID, tx.CommitMicros
	p.from.fromBinlog, p.from.countsAlone = true, tx.Alone && !in.wasReadEarlier(tx.GTID)
	p.poison.skips.dropStale(tx.GTIDText, p.from.commitMicros)
	published := in.partial.publishedRowCount(tx.GTIDText, p.from.commitMicros, p.log)
	for {
		ok, err := tx.NextRow(&p.row)
		if err != nil {
			return p.opts.classify(err)
		}
		if !ok {
			break
		}
		p.from.rowsDone = p.row.Number
		if p.row.Number < published {
			continue
		}
		enqueued, err := p.publishRow(ctx, tx.CommitMicros)
		if err != nil {
			in.updates.adviseIfUpdated(err, &p.row)
			p.unfinished = checkpoint.Begun{GTID: string(tx.GTIDText), Rows: p.from.rowsDone, CommitMicros: p.from.commitMicros}
			return err
		}
		if enqueued {
			in.duplicates.observeRow(ctx, tx, p.rec.Table, p.rec.ID)
		}
		in.overlap.countRow(tx.GTID, &p.row)
	}
	p.closeOrigin(noCursor)
	return nil
}

// wasReadEarlier reports whether an earlier session is known to have read a transaction and counted its rows. A stall,
// or a row that Kafka has rejected, keeps the checkpoint from advancing, so the next session reads those rows again.
func (in *binlogInput) wasReadEarlier(id gtid.GTID) bool {
	return in.readBeforeHalt != nil && in.readBeforeHalt.Contains(id) || in.pump.decider.wasReadDuringStall(id)
}

// originalCommitTime returns the commit time if it is the same on every server, and otherwise 0.
func originalCommitTime(t *checkpoint.Transaction) int64 {
	if t.Last.Number == 0 {
		return 0
	}
	return t.CommitMicros
}
