package afterpublish

import (
	"context"
	"time"

	"outbox-relay/internal/support/backoff"
)

// This file spreads the work of a delayed delete that is on time. Rows fall due in bursts: once a second, or with a
// pass of the audit. Deleted at full speed, each burst takes a processor from the application for that long.

const (
	// A portion has at least so many rows per table, from at least so much time. Smaller ones would only add commits.
	minPortionRows, minPortionPeriod = 100, 100 * time.Millisecond
	// deleteSpeedFactor is how many times faster than their INSERTs the portions are deleted.
	deleteSpeedFactor = 2
	// maxPortionTime bounds the rest after rows that came slowly.
	maxPortionTime = 250 * time.Millisecond
	// maxPacedLateness is how late rows may be before they are deleted at full speed.
	maxPacedLateness = 15 * time.Second
)

// portionTime returns how long deleting some rows may take, a rest included. It returns 0 if more rows should join
// them. span is the time over which they were committed, and overdue the time since the first one fell due.
//
// At 500 rows per second, a portion has 100 rows from 200 ms, and gets 100 ms. Its statement may take 10 ms of them.
// From 5,000 rows per second on, a batch is full before it is a portion, and nothing rests.
func portionTime(rows int, commitPeriod, lateness time.Duration) time.Duration {
	if rows < minPortionRows || commitPeriod < minPortionPeriod || lateness > maxPacedLateness {
		return 0
	}
	return min(commitPeriod/deleteSpeedFactor, maxPortionTime)
}

// paceDeletes writes the batches and rests, if they make a portion. next is the commit time of the rows that follow.
func (f *follower) paceDeletes(ctx context.Context, next time.Time) error {
	m := f.m
	if m.delay == 0 || f.batchedRows == 0 || m.draining.Load() {
		return nil
	}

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
