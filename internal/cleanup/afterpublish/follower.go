package afterpublish

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/async"
	"outbox-relay/router"
)

// This file has the follower, which is the marker's own binlog reader. It reads the binlog a second time, behind the
// relay, and marks or deletes the rows that the stored checkpoint covers. That way the relay needs no queue of
// published rows, which a crash would lose. Marker.Run calls runFollower in a loop.
//
// The follower waits until each transaction is published and the gate allows it, and adds the rows to one batch per
// table. To "write" a batch is to mark or delete its rows. For example, if transactions 1-100 are marked and the stored
// checkpoint is at 1-120, the follower writes the rows of transactions 101 to 120, and then waits at 121. A transaction
// enters three sets in turn:
//  1. follower.read, when its rows are in batches.
//  2. followerCursor.done, when those batches are written, or postponed because their table is failing.
//  3. The segment's Marked, when recordFollowerProgress finds that none of its rows is postponed.

// maxBatchAge is how long the follower collects rows before it writes batches that are not full.
const maxBatchAge = time.Second

// followerCursor is the part of the running follower that the Marker uses from other goroutines. Marker.mu guards it.
type followerCursor struct {
	segment *binlogSegment
	reader  *binlog.Reader
	// done contains the transactions that were read and have no rows left in the follower's batches. The set is replaced
	// and never modified, so a reference to it stays valid.
	done   *gtid.Set
	cancel func() // stops the follower
}

// follower reads one segment of the binlog, and marks or deletes its rows. It is not safe for concurrent use.
//
// In the open segment, the follower waits at an unpublished transaction. A closed segment cannot grow, so there the
// follower ignores unpublished transactions, and returns at the segment's end.
type follower struct {
	*followerCursor

	m               *Marker
	segmentIsClosed bool           // the segment is not the last one, so it does not grow
	writer          *writer        // the connection on which rows are marked or deleted
	router          *router.Router // only decides whether the segment's rules match or ignore a row
	// tables caches the results of lookUpTable. An ALTER TABLE gives the table a new *event.Table, and so a new entry.
	tables map[*event.Table]*followedTable
	// classifyUnlisted finds the failed rows that the segment does not list individually. It is created on first use.
	classifyUnlisted FailureClassifier

	// allowedFacts are the row facts with which the gate last let a transaction proceed, and allowedAt is when it did.
	allowedFacts cleanup.RowFacts
	allowedAt    time.Time

	// partlyDone and unfinishedTables are the segment's PartlyDone and WaitingTables from when this follower started. An
	// earlier follower has already written the transactions in partlyDone, except for the rows of unfinishedTables.
	partlyDone       *gtid.Set
	unfinishedTables []catalog.TableName

	read             *gtid.Set // done, plus the transactions whose rows are in batches
	lastCommitMicros int64     // commit time of the last transaction with rows
	batches          []*batch
	batchedRows      int       // the total number of rows in batches
	batchingSince    time.Time // when the first of those rows was added
	// pendingWrite receives the result of the batches that another goroutine is writing while the follower reads on. It is
	// nil if there is no such write. Until the result arrives, only that goroutine may use the writer.
	pendingWrite chan error

	// These buffers are reused for each row. row is the row that is being processed.
	id  rowIdentifier
	row binlog.Row
	rec router.Record
}

// run reads transactions and writes their rows. It returns nil at the end of a closed segment. On the open segment it
// returns only with an error.
func (f *follower) run(ctx context.Context) error {
	// A write can still be pending only if run is returning another error, so the write's own error is dropped.
	defer func() { _ = f.awaitPendingWrite() }()
	for {
		tx, err := f.reader.Next(ctx)
		if err != nil {
			return f.handleReadError(ctx, err)
		}

		if tx.HasRows {
			if err := f.processTransaction(ctx, tx); err != nil {
				return err
			}
		}
		for _, r := range tx.Ranges {
			f.read.AddRange(r)
		}

		f.m.mu.Lock()
		reachedCheckpoint := f.segment.endsWithin(f.read)
		f.m.mu.Unlock()
		nothingToWrite := f.batchedRows == 0 && f.pendingWrite == nil
		// Flush if the follower has read everything that is published, if there is nothing to write, or if the batches are
		// old. With nothing to write, flush only records the transactions as done. tx.CaughtUp is not a reason to flush,
		// because with TLS it can be set while more transactions are waiting in the socket.
		if reachedCheckpoint || nothingToWrite || time.Since(f.batchingSince) > maxBatchAge {
			if err := f.flush(ctx); err != nil {
				return err
			}
		}

		if reachedCheckpoint {
			f.m.followerTask.recordSuccess()
			// A closed segment can end with partially published transactions, which are not in Published. BegunAtEnd lists them.
			// Read on until those are done too, or until the binlog ends (tx.CaughtUp).
			if f.segmentIsClosed && (tx.CaughtUp || !slices.ContainsFunc(f.segment.BegunAtEnd, f.isUnread)) {
				return nil
			}
		}
	}
}

// isUnread reports whether the follower has yet to read a partially published transaction.
func (f *follower) isUnread(b checkpoint.Begun) bool {
	id, err := gtid.Parse(b.GTID)
	return err == nil && !f.read.Contains(id)
}

// handleReadError returns the result of run for an error of the reader.
//
// If the reader halted at a transaction that the relay has not published, the halt is not a failure of the follower. A
// closed segment may end just before a transaction that the operator skipped, and the result is then nil. In the open
// segment, the relay halts at the same transaction and reports it, so the follower only waits.
func (f *follower) handleReadError(ctx context.Context, err error) error {
	halt, ok := errors.AsType[*binlog.SourceError](err)
	if !ok {
		return err
	}

	if err := f.flush(ctx); err != nil {
		return err
	}

	// A halt without a GTID is not about one transaction, and is always a failure. So is a halt at a transaction that is,
	// or later becomes, published.
	if id, err := gtid.Parse(halt.GTID); err == nil {
		if published, err := f.awaitPublished(ctx, &binlog.Transaction{GTID: id}); !published {
			return err
		}
	}
	return fmt.Errorf("reading the binlog: %w", err)
}

// isPublished reports whether the follower may process a transaction: either the segment's Published position contains
// it, or it is a partially published transaction at the end of a closed segment.
func (f *follower) isPublished(id gtid.GTID, commitMicros int64) bool {
	f.m.mu.Lock()
	defer f.m.mu.Unlock()

	s := f.segment
	// A server that was restored from a backup can give a published GTID to a new transaction. Such a transaction was
	// committed later than any that the relay has read.
	reusesGTID := commitMicros > s.LatestCommit
	if s.Published.Contains(id) {
		// An excluded transaction may have been skipped unread, so its commit time says nothing. It is safe to process,
		// because rowOutcome never treats its rows as published.
		return s.Excluded.Contains(id) || !reusesGTID
	}
	return begunRows(s.BegunAtEnd, id) > 0 && !reusesGTID
}

// awaitPublished blocks until tx is published, and then returns true. In a closed segment it returns false instead of
// blocking, because the segment cannot grow. It writes the batches before it waits.
func (f *follower) awaitPublished(ctx context.Context, tx *binlog.Transaction) (bool, error) {
	for !f.isPublished(tx.GTID, tx.CommitMicros) {
		f.advancePastRowless(tx)
		if err := f.flush(ctx); err != nil || f.segmentIsClosed {
			return false, err
		}

		f.m.followerTask.recordSuccess()
		if err := async.Wait(ctx, f.m.wakeFollower); err != nil {
			return false, err
		}
	}
	return ctx.Err() == nil, ctx.Err()
}

// advancePastRowless handles a checkpoint that ends just before tx. The reader delivers tx together with the preceding
// transactions that have no outbox rows. If tx is not published yet, the published ones among those are added to f.read
// here. Otherwise Marked could not reach Published while the follower waits at tx.
func (f *follower) advancePastRowless(tx *binlog.Transaction) {
	step := &gtid.Set{}
	for _, r := range tx.Ranges {
		step.AddRange(r)
	}

	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	if !f.segment.Published.Contains(tx.GTID) {
		f.read.AddSet(gtid.Intersect(step, f.segment.Published))
	}
}

// processTransaction waits until the rows of tx may be written, and adds them to the batches. It ignores a transaction
// that lies beyond the end of a closed segment.
func (f *follower) processTransaction(ctx context.Context, tx *binlog.Transaction) error {
	if published, err := f.awaitPublished(ctx, tx); !published {
		return err
	}
	if err := f.awaitGate(ctx, tx); err != nil {
		return err
	}
	if err := f.paceDeletes(ctx, time.UnixMicro(tx.CommitMicros)); err != nil {
		return err
	}

	f.lastCommitMicros = tx.CommitMicros
	if f.batchedRows == 0 {
		f.m.mu.Lock()
		f.m.oldestUnmarked = time.UnixMicro(f.lastCommitMicros)
		f.m.mu.Unlock()
	}

	// In a transaction that an earlier follower has partly done, only the rows of the unfinished tables remain.
	isReread := f.partlyDone != nil && f.partlyDone.Contains(tx.GTID)
	for {
		if ok, err := tx.NextRow(&f.row); !ok {
			return err
		}
		if isReread && !slices.Contains(f.unfinishedTables, tableNameOf(f.row.Table)) {
			continue
		}

		failure, due, err := f.rowOutcome(tx)
		if err == nil && due {
			err = f.addRow(ctx, failure)
		}
		if err != nil {
			return err
		}
	}
}
