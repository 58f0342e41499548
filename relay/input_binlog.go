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

// This file has the relay's main loop, binlogInput.run. A row from the binlog takes this path, all on one goroutine:
//
//	run                    reads the next transaction from the Source
//	  handleTransaction    waits for room in the tracker
//	    publishRows        opens a tracker entry, and decodes each row into the pump
//	      pump.publishRow  routes the row, counts its record in the tracker, and passes the record to the sink
//
// The sink's acknowledgements arrive on other goroutines, in session.acked. The tracker advances past a transaction
// once its entry is closed and each of its records is either acknowledged or "held", that is, set aside in the spool
// because its topic is stalled. The tracker can therefore be past rows that are not in Kafka, and its position is not
// safe to store. saver.save takes the position from the hold.Ledger, which stays before the oldest held row.

// binlogInput reads the transactions of a Source, and passes their rows to the pump.
type binlogInput struct {
	binlog.TransactionReader

	pump       *pump
	marking    *marking            // nil without a marker
	partial    partialTransactions // the transactions whose first rows an earlier session has published
	overlap    *overlap            // counts rows that the last snapshot may have published too; may be nil
	updates    *updatedRowRecorder
	duplicates duplicateWatch
	file       string // the binlog file in which the input last caught up

	readBeforeHalt *gtid.Set // the transactions that the previous, halted session has read; may be nil

	opened            time.Time
	loggedReplicaWait bool
}

// openBinlog creates the binlog input. If the checkpoint has an unfinished snapshot, it also creates the snapshot
// input, which is read first.
func (s *session) openBinlog() error {
	updates := &updatedRowRecorder{
		problems: s.saver.problems, log: s.log, metrics: s.metrics, pump: s.pump, readBeforeHalt: s.readBeforeHalt,
	}
	detector := rowdiff.New(s.opts.Updates, s.opts.Router, updates.add)
	detector.OnEarlyDelete = s.saver.problems.RecordEarlyDelete

	start := s.tracker.Position()
	source, err := s.opts.binlog().OpenBinlog(start.Set, s.stalls.shareSpool(binlog.Hooks{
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
		pump: s.pump, TransactionReader: source, marking: s.marking, partial: s.saver.partial, updates: updates,
		readBeforeHalt: s.readBeforeHalt,
		duplicates:     duplicateWatch{opts: s.opts, log: s.log, problems: s.saver.problems, highestIDs: map[string]uint64{}},
	}
	in.overlap = newOverlap(start.Snapshot, start.Set, s.log, s.metrics.overlap)
	in.opened = time.Now()
	s.input, s.saver.source = in, source

	if start.Snapshot.Reading() {
		return s.openSnapshot(start, in)
	}
	return nil
}

// run is the main loop: it reads one transaction after another, and enqueues the records of their rows. A pause
// interrupts only the wait for the next transaction, because the source never returns a transaction twice.
func (in *binlogInput) run(ctxs inputContexts) error {
	for {
		// If reading fails for a cause that may go away, retry.await waits and returns nil, and the loop reads again.
		tx, err := in.Next(ctxs.unpaused)
		if err == nil {
			err = in.handleTransaction(ctxs.read, ctxs.enqueue, tx)
		} else {
			err = ctxs.orPaused(in.pump.retry.await(ctxs.unpaused, err))
			if errors.Is(err, errPaused) {
				// The relay will not see the rows that are committed during the pause, so it is not caught up.
				in.pump.progress.unread.Store(true)
			}
		}
		if err != nil {
			return err
		}
	}
}

// handleTransaction processes one result of Source.Next. Besides rows, the result may report GTIDs that the source has
// lost, or that the source has nothing more to send. It may also merely advance the position.
func (in *binlogInput) handleTransaction(read, enqueue context.Context, tx *binlog.Transaction) error {
	p := in.pump

	// Clear a halt that was being retried, but only once the source is connected. A disconnected source may still
	// return what it read before the halt.
	if p.retry.halted() && in.Status().Connected {
		p.retry.recovered()
	}

	p.decider.beginTransaction(tx)

	// Lost GTIDs must leave the position before it gains those of tx, because the server may use them again. The marker
	// removes them itself, together with its own record of them.
	if in.marking != nil {
		if err := in.marking.beforeTransaction(read, in.TransactionReader, tx); err != nil {
			return err
		}
	} else if tx.Lost != nil {
		p.held.Forget(tx.Lost)
		p.progress.wakeIfAdvanced(p.tracker.Forget(tx.Lost))
	}

	// Even a transaction without rows goes through the tracker, so that the position advances in binlog order.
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

	// The rest applies only at the end of the binlog.
	if !tx.CaughtUp {
		return nil
	}

	// If the checkpoint store is on the source, each save is itself a transaction, which the saved position cannot
	// contain. A restart therefore needs the binlog file that has the last save. After a rotation, MySQL may purge that
	// file, so the next save must store the position even if only the relay's own saves have moved it.
	if tx.File != in.file {
		p.progress.refreshDue.Store(in.file != "")
		in.file = tx.File
	}

	// A stale server receives no new transactions, as when its replication has stopped, so the end of its binlog is not
	// the end of what was committed. The exception is a primary that was made read-only so that the relay can drain it.
	source := in.Status()
	drainsReadOnlyPrimary := source.Idle && p.opts.UntilCaughtUp
	if source.Stale != nil && !drainsReadOnlyPrimary {
		return nil
	}
	p.progress.reachedEnd(tx)
	// Likewise, the end of a replica's binlog may be behind its source.
	if p.opts.UntilCaughtUp && in.replicaLacksRows() {
		return nil
	}
	if p.noteCaughtUp() && p.opts.UntilCaughtUp {
		return errCaughtUp
	}
	return nil
}

// delayUncertainty is how much the real delay of a replica may exceed binlog.Status.ReplicaDelay. The reader measures
// the delay every 5 seconds at the slowest, and MySQL reports whole seconds. The rest is a margin.
const delayUncertainty = 7 * time.Second

// replicaLacksRows reports whether the server has yet to replicate what its source had committed when the input opened.
// It logs the first such wait.
//
// For example, the input opened 20 s ago, and the delay is 15 s. With the uncertainty, the replica may have only what
// was committed until 22 s ago, so it may be missing rows. With a delay of 10 s, it has them all.
func (in *binlogInput) replicaLacksRows() bool {
	delay := in.Status().ReplicaDelay
	lacks := delay > 0 && delay+delayUncertainty > time.Since(in.opened)
	if lacks && !in.loggedReplicaWait {
		in.loggedReplicaWait = true
		in.pump.log.Info("waiting for the replica to catch up with its source", "delay", delay.String())
	}
	return lacks
}

// publishRows enqueues the rows of tx. After an error, the transaction's tracker entry stays open, so no checkpoint can
// advance past it.
func (in *binlogInput) publishRows(ctx context.Context, tx *binlog.Transaction) error {
	p := in.pump
	t := checkpoint.Transaction{
		Ranges: tx.Ranges, CommitMicros: tx.CommitMicros, BinlogFile: tx.File, BinlogPosition: tx.Position, Last: tx.Last,
	}
	// The Ledger keeps the latest commit time, by which a restart during a stall recognizes a reused GTID.
	p.held.NoteCommitTime(tx.CommitMicros)

	if !tx.HasRows {
		if tx.Own { // the relay's own save must not cause another save
			p.progress.wakeIfAdvanced(p.tracker.SkipOwn(t))
		} else {
			p.progress.wakeIfAdvanced(p.tracker.Skip(t))
		}
		return nil
	}

	// Open the tracker entry, and tell the pump where the following rows come from.
	seq := p.tracker.Begin(t)
	p.from = origin{
		seq: seq, name: tx.GTIDText, id: tx.GTID, commitMicros: originalCommitTime(&t), readMicros: tx.CommitMicros,
		fromBinlog: true, countsAlone: tx.Alone && !in.wasReadEarlier(tx.GTID),
	}

	// The checkpoint may refer to single rows of this transaction: skipped rows, and first rows that are already
	// published. The commit time must match too, because a server can reuse a GTID.
	p.poison.skips.dropStale(tx.GTIDText, p.from.commitMicros)
	published := in.partial.publishedRowCount(tx.GTIDText, p.from.commitMicros, p.log)

	for {
		// Each row is decoded into the pump's own buffer, so that publishing a row does not allocate.
		ok, err := tx.NextRow(&p.row)
		if err != nil {
			return p.opts.classify(err)
		}
		if !ok {
			break
		}
		p.from.rowsDone = p.row.Number
		if p.row.Number < published { // an earlier session has published this row
			continue
		}

		enqueued, err := p.publishRow(ctx, tx.CommitMicros)
		if err != nil {
			in.updates.adviseIfUpdated(err, &p.row)
			// After a skip of this row or its topic, the next session may continue here instead of at the first row.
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
	readBeforeHalt := in.readBeforeHalt != nil && in.readBeforeHalt.Contains(id)
	return readBeforeHalt || in.pump.decider.wasReadDuringStall(id)
}

// originalCommitTime returns the commit time if it is the same on every server, and otherwise 0.
func originalCommitTime(t *checkpoint.Transaction) int64 {
	if t.Last.Number == 0 {
		return 0
	}
	return t.CommitMicros
}
