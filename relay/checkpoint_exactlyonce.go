package relay

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/sink"
)

// With exactly-once delivery, a consumer must never see a record whose row the relay would publish again after a crash.
// So each Kafka transaction contains both its records and the checkpoint after them. To "cut" a Kafka transaction is to
// add that checkpoint and close the transaction to further records. The pump then fills the next transaction while the
// previous one commits.

// committer commits the Kafka transactions of a Transactional sink, each with its checkpoint.
//
// When a transaction is cut, the tracker, the sink and the count of enqueued rows must agree. So the pump changes all
// three under mu, and cut holds mu. The pump may block in Publish with mu held, but only for buffer space, which the
// previous transaction frees without mu.
type committer struct {
	sink     sink.Transactional
	saver    *saver
	progress *progress
	points   Points

	// session.run sets these two, for awaitOutcomesLocked.
	enqueueCtx context.Context // ends when the pump must stop enqueuing, because the session is ending
	pumpEnded  <-chan struct{} // closed once the pump has returned

	// mu guards the next three fields.
	mu       sync.Mutex
	partial  checkpoint.Begun // the source transaction that is being enqueued; Rows is 0 if there is none
	batch    RowBatch         // if not nil, partial.Rows counts the rows of this batch instead
	rowCount uint64           // rows that the pump has tried to send, even if they failed or were discarded

	// commitSlot is a lock whose wait a context can end. It holds a token during a commit, and guards pending and
	// rowCountAtCut.
	commitSlot    chan struct{}
	pending       *pendingCommit // cut but not committed
	rowCountAtCut uint64         // the value of rowCount at the last cut
	committed     atomic.Bool
}

// pendingCommit is a Kafka transaction that has been cut.
type pendingCommit struct {
	mark       checkpoint.Mark
	position   checkpoint.Position
	checkpoint *checkpoint.Checkpoint
}

func newCommitter(out sink.Transactional, s *saver, p *progress, points Points) *committer {
	return &committer{sink: out, saver: s, progress: p, points: points, commitSlot: make(chan struct{}, 1)}
}

// hasCommitted reports whether any transaction was committed. c may be nil.
func (c *committer) hasCommitted() bool { return c != nil && c.committed.Load() }

// due receives when a commit is due. If c is nil it never does.
func (c *committer) due() <-chan struct{} {
	if c == nil {
		return nil
	}
	return c.sink.Due()
}

// countRowsLocked records how many of the first rows of a transaction or batch the pump has finished.
func (c *committer) countRowsLocked(from *origin, rows int) {
	if from.batch == nil && c.partial.GTID != string(from.name) { // the comparison avoids an allocation per row
		c.partial.GTID = string(from.name)
	}
	c.batch = from.batch
	c.partial.CommitMicros = from.commitMicros
	c.partial.Rows = rows
	c.rowCount++
}

// commit makes everything enqueued visible, with the checkpoint after it. It blocks until then or until ctx ends.
func (c *committer) commit(ctx context.Context) error {
	select {
	case c.commitSlot <- struct{}{}:
		defer func() { <-c.commitSlot }()
	case <-ctx.Done():
		return ctx.Err()
	}

	// An earlier call may have timed out with its outcome unknown. Its transaction must commit before the next cut.
	if c.pending != nil {
		if err := c.commitPending(ctx); err != nil {
			return err
		}
	}

	if err := c.cut(ctx); err != nil || c.pending == nil {
		return err
	}
	return c.commitPending(ctx)
}

// cut closes the open Kafka transaction if there is anything to store.
func (c *committer) cut(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.saver.marking != nil {
		if err := c.awaitOutcomesLocked(ctx); err != nil {
			return err
		}
	}

	// The checkpoint becomes visible together with the records, so it can treat all of them as acknowledged. If the cut
	// falls inside a source transaction or a batch, the checkpoint also says how many of those rows it includes.
	mark, position := c.progress.tracker.Mark()
	hasNewRows := c.rowCount != c.rowCountAtCut
	allAcked := func(uint64) bool { return true }
	next, err := c.saver.build(position, hasNewRows, allAcked)
	switch {
	case next == nil: // an error, or nothing to store
		return err
	case c.partial.Rows == 0: // between two source transactions or batches
	case c.batch == nil: // inside a source transaction
		setPartialTransaction(next, c.partial)
	default: // inside a batch of a snapshot
		next.Snapshot = c.batch.Cursor(c.partial.Rows)
	}

	c.points.hit(PointBeforeSave)
	if err := c.sink.Cut(next); err != nil {
		return fmt.Errorf("adding the checkpoint to the transaction: %w", err)
	}
	c.pending = &pendingCommit{mark, position, next}
	c.rowCountAtCut = c.rowCount
	return nil
}

// awaitOutcomesLocked waits until no broker can reject a record of the open transaction. That is needed only with a
// marker, which marks or deletes the rows before a stored checkpoint (after_publish). The checkpoint must list each
// rejected row, or the marker would treat that row as published.
//
// If the session ends during the wait, awaitOutcomesLocked unlocks mu until the pump has returned. The caller must
// therefore read the fields that mu guards only afterwards.
func (c *committer) awaitOutcomesLocked(ctx context.Context) error {
	pumping, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.enqueueCtx, cancel)()
	if err := c.sink.Drain(pumping); err == nil || c.enqueueCtx.Err() == nil {
		return err
	}

	// The session is ending. The pump may be waiting for mu, and the session cannot finish before the pump has
	// returned. So let the pump return, and then also wait for any record that it has added.
	c.mu.Unlock()
	<-c.pumpEnded
	c.mu.Lock()
	return c.sink.Drain(ctx)
}

// commitPending commits the transaction that was cut.
func (c *committer) commitPending(ctx context.Context) error {
	x := c.pending
	err := c.sink.Commit(ctx)
	c.points.hit(PointAfterSave)
	if err := c.saver.recordOutcome(ctx, x.position, x.checkpoint, err); err != nil {
		return err
	}
	c.pending = nil
	c.committed.Store(true)
	c.progress.committed(x.mark)
	return nil
}
