package afterpublish

import (
	"context"
	"time"

	"outbox-relay/internal/support/backoff"
)

// This file slows down a delayed delete that is on schedule. Its rows become due in bursts, either once a second or
// after each pass of the audit. If a burst were deleted at full speed, it would occupy one of the server's processors
// and delay the application's queries. So the follower deletes the rows in small portions, and pauses after each
// portion. It still deletes twice as fast as the rows were inserted, and it stops pausing when it is late, so the
// pauses cannot make it fall behind.

const (
	// minPortionRows is the fewest rows of a portion, per table on average, and minPortionPeriod is the shortest time over
	// which they were committed. Smaller portions would only add commits.
	minPortionRows, minPortionPeriod = 100, 100 * time.Millisecond
	// deleteSpeedFactor is how many times faster the rows are deleted than they were inserted.
	deleteSpeedFactor = 2
	// maxPortionTime limits the time for one portion, so that rows that were inserted slowly cause no long pause.
	maxPortionTime = 250 * time.Millisecond
	// maxPacedLateness is how long rows may have been due before they are deleted at full speed.
	maxPacedLateness = 15 * time.Second
)

// portionTime returns how much time to spend on a portion, including the pause after its DELETE. It returns 0 if the
// rows are too few for a portion, or too late to be paced. rows is the number of rows per table, commitPeriod is the
// time over which they were committed, and lateness is the time since the first row became due.
//
// For example, at 500 rows per second, a portion has the 100 rows from 200 ms, and gets 100 ms. If its DELETE takes 10
// ms, the pause is 90 ms. From 5,000 rows per second on, a batch fills up (500 rows) and is written before it covers
// minPortionPeriod, so there are no pauses.
func portionTime(rows int, commitPeriod, lateness time.Duration) time.Duration {
	if rows < minPortionRows || commitPeriod < minPortionPeriod || lateness > maxPacedLateness {
		return 0
	}
	return min(commitPeriod/deleteSpeedFactor, maxPortionTime)
}

// paceDeletes writes the collected batches and then pauses, if their rows make up a portion. The follower calls it
// before each transaction, and next is that transaction's commit time. There is no pacing without a delay, or while
// Marker.Drain is waiting for the follower.
func (f *follower) paceDeletes(ctx context.Context, next time.Time) error {
	m := f.m
	if m.delay == 0 || f.batchedRows == 0 || m.draining.Load() {
		return nil
	}

	// There is one batch per table, and the first batch has the oldest row. That row became due m.delay after its commit.
	began, first := time.Now(), f.batches[0].firstCommit
	allowed := portionTime(f.batchedRows/len(f.batches), next.Sub(first), began.Sub(first)-m.delay)
	if allowed == 0 {
		return nil
	}

	if err := f.flush(ctx); err != nil {
		return err
	}
	return backoff.Sleep(ctx, allowed-time.Since(began))
}
