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
	*pump
	Source

	follower follower // may be nil
	partial  partialTransactions
	overlap  *overlap // with the last snapshot, or nil
	updates  *updatedRowRecorder
	repeats  duplicateWatch
	file     string // binlog of the previous transaction

	readBeforeHalt *gtid.Set // the transactions that the previous, halted session has read; may be nil

	opened        time.Time
	awaitsReplica bool // that was logged
}

// openBinlog creates the input of binlog mode, and before it that of an unfinished snapshot.
func (s *session) openBinlog() error {
	updates := &updatedRowRecorder{
		problems: s.saver.problems, log: s.log, metrics: s.metrics, pump: s.pump, readBeforeHalt: s.read,
	}
	detector := rowdiff.New(s.o.Updates, s.o.Router, updates.add)
	detector.OnEarlyDelete = s.saver.problems.RecordEarlyDelete
	start := s.tracker.Position()
	source, err := s.o.OpenSource(start.Set, s.stalls.shareSpool(SourceHooks{
		Columns: s.saver.columns, Servers: s.saver.servers, Place: s.saved.place(), Gap: s.gap,
		BeforeWait: s.sink.Flush, Allowed: s.allowed, Lost: s.lost,
		Retired:       append(s.straysForSource(), s.saver.retired.forSource()...),
		WatchUpdates:  detector.Watch,
		SchemaChanged: s.noteRenames, CatchUps: s.saver.rules.Renames().CatchUps(false),
		RenamedTo: s.saver.rules.Renames().RenamedTo,
	}), s.reg)
	if err != nil {
		return err
	}
	in := &binlogInput{
		pump: s.pump, Source: source, follower: s.follower, partial: s.saver.partial, updates: updates,
		repeats: duplicateWatch{o: s.o, log: s.log, problems: s.saver.problems, highestIDs: map[string]uint64{}},
	}
	in.overlap = newOverlap(start.Snapshot, start.Set, s.log, s.metrics.overlap)
	in.opened, in.readBeforeHalt = time.Now(), s.read
	s.input, s.saver.source = in, source
	if start.Snapshot.Reading() {
		return s.openSnapshot(start, in)
	}
	return nil
}

// run lets a pause take effect only between transactions, because the source does not return one twice.
func (p *binlogInput) run(c contexts) error {
	for {
		tx, err := p.Next(c.unpaused)
		if err == nil {
			err = p.step(c.read, c.enqueue, tx)
		} else if err = c.orPaused(p.retry.await(c.unpaused, err)); errors.Is(err, errPaused) {
			p.progress.unread.Store(true)
		}
		if err != nil {
			return err
		}
	}
}

func (p *binlogInput) step(read, enqueue context.Context, tx *binlog.Transaction) error {
	// A disconnected source may still return what it read before the halt.
	if p.retry.halted() && p.Status().Connected {
		p.retry.recovered()
	}
	p.decider.beginTransaction(tx)
	if p.follower != nil {
		if err := p.follower.beforeTransaction(read, p.Source, tx); err != nil {
			return err
		}
	} else if tx.Lost != nil {
		p.held.Forget(tx.Lost)
		p.progress.advanced(p.tracker.Forget(tx.Lost))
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
	if s := p.Status(); s.Stale != "" && !(s.Idle && p.o.UntilCaughtUp) {
		return nil
	}
	p.progress.reachedEnd(tx)
	if p.o.UntilCaughtUp && p.replicaLacksRows() {
		return nil
	}
	if p.noteCaughtUp() && p.o.UntilCaughtUp {
		return errCaughtUp
	}
	return nil
}

// delayAge bounds the age of binlog.Status.ReplicaDelay, with its rounding.
const delayAge = 7 * time.Second

// replicaLacksRows reports whether the server has yet to replicate what its source had committed when the input opened.
func (p *binlogInput) replicaLacksRows() bool {
	delay := p.Status().ReplicaDelay
	lacks := delay > 0 && delay+delayAge > time.Since(p.opened)
	if lacks && !p.awaitsReplica {
		p.awaitsReplica = true
		p.log.Info("waiting for the replica to catch up with its source", "delay", delay.String())
	}
	return lacks
}

// transaction enqueues the rows of tx. After an error tx stays open in the tracker, so no checkpoint passes it.
func (p *binlogInput) transaction(ctx context.Context, tx *binlog.Transaction) error {
	t := checkpoint.Transaction{
		Ranges: tx.Ranges, CommitMicros: tx.CommitMicros, BinlogFile: tx.File, BinlogPosition: tx.Position, Last: tx.Last,
	}
	p.held.Read(tx.CommitMicros)
	if !tx.HasRows {
		if tx.Own {
			p.progress.advanced(p.tracker.SkipOwn(t))
		} else {
			p.progress.advanced(p.tracker.Skip(t))
		}
		return nil
	}
	p.from = origin{seq: p.tracker.Begin(t), name: tx.GTIDText, commitMicros: originalCommitTime(&t)}
	p.from.id, p.from.readMicros = tx.GTID, tx.CommitMicros
	p.from.fromBinlog, p.from.countsAlone = true, tx.Alone && !p.wasReadEarlier(tx.GTID)
	p.poison.skips.dropStale(tx.GTIDText, p.from.commitMicros)
	published := p.partial.publishedRowCount(tx.GTIDText, p.from.commitMicros, p.log)
	for {
		ok, err := tx.NextRow(&p.row)
		if err != nil {
			return p.o.classify(err)
		}
		if !ok {
			break
		}
		p.from.done = p.row.Number
		if p.row.Number < published {
			continue
		}
		enqueued, err := p.publish(ctx, tx.CommitMicros)
		if err != nil {
			p.updates.adviseIfUpdated(err, &p.row)
			p.unfinished = checkpoint.Begun{GTID: string(tx.GTIDText), Rows: p.from.done, CommitMicros: p.from.commitMicros}
			return err
		}
		if enqueued {
			p.repeats.observeRow(ctx, tx, p.rec.Table, p.rec.ID)
		}
		p.overlap.row(tx.GTID, &p.row)
	}
	p.closeOrigin(nil)
	return nil
}

// wasReadEarlier reports whether an earlier session is known to have read a transaction and counted its rows. A stall,
// or a row that Kafka has rejected, keeps the checkpoint from advancing, so the next session reads those rows again.
func (p *binlogInput) wasReadEarlier(id gtid.GTID) bool {
	return p.readBeforeHalt != nil && p.readBeforeHalt.Contains(id) || p.decider.wasReadDuringStall(id)
}

// originalCommitTime returns the commit time if it is the same on every server, and otherwise 0.
func originalCommitTime(t *checkpoint.Transaction) int64 {
	if t.Last.Number == 0 {
		return 0
	}
	return t.CommitMicros
}
