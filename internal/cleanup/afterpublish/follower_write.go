package afterpublish

import (
	"context"
	"time"

	"outbox-relay/internal/support/async"
)

// This file writes the follower's batches. A transaction counts as done only once all its rows are written or
// postponed.

// flush writes all batches and waits for the result. Afterwards, every transaction that was read is done.
func (f *follower) flush(ctx context.Context) error {
	if err := f.awaitPendingWrite(); err != nil {
		return err
	}
	return f.detachBatches()(ctx)
}

// startWriting writes the batches in another goroutine, so that the follower can read the next rows meanwhile. It
// returns once that goroutine is about to send its first statement, or has finished. If it returned earlier and the
// relay had only one processor, reading would delay the statement instead of overlapping with it.
func (f *follower) startWriting(ctx context.Context) error {
	if err := f.awaitPendingWrite(); err != nil {
		return err
	}

	write, result := f.detachBatches(), make(chan error, 1)
	select {
	case <-f.writer.sending: // discard the notification of an earlier statement
	default:
	}

	go func() {
		err := write(ctx)
		async.Notify(f.writer.sending) // in case no statement was sent
		result <- err
	}()
	f.pendingWrite = result
	<-f.writer.sending
	return nil
}

// awaitPendingWrite waits for the write that startWriting began, if there is one, and returns its error.
func (f *follower) awaitPendingWrite() error {
	if f.pendingWrite == nil {
		return nil
	}
	defer func() { f.pendingWrite = nil }()
	return <-f.pendingWrite
}

// detachBatches takes the batches away from the follower. It returns a function that writes or postpones them, and then
// records the transactions that had been read before the detaching as done. If addRow starts a write in the middle of a
// transaction, that transaction is not in f.read yet, and so does not become done.
func (f *follower) detachBatches() func(context.Context) error {
	batches, read, micros := f.batches, f.read.Clone(), f.lastCommitMicros
	f.batches, f.batchedRows = nil, 0

	return func(ctx context.Context) error {
		for _, b := range batches {
			if err := f.writeOrPostpone(ctx, b); err != nil {
				return err
			}
		}

		// Only a completed transaction counts as progress. If writing part of a large transaction counted, each retry would
		// write that part again and reset the count of failures, although the follower never got further.
		if len(batches) > 0 && !f.done.ContainsSet(read) {
			f.m.followerTask.recordSuccess()
		}

		f.m.mu.Lock()
		defer f.m.mu.Unlock()
		f.done = read
		// Clear oldestUnmarked if no row is left to write: the follower is in the open segment, and has finished all
		// published transactions. The comparison with LatestCommit rules out rows that the relay has read but that no
		// checkpoint includes yet.
		if !f.segmentIsClosed && micros >= f.segment.LatestCommit && f.segment.endsWithin(read) {
			f.m.oldestUnmarked = time.Time{}
		}
		return nil
	}
}
