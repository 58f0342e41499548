package afterpublish

import (
	"context"
	"sync/atomic"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// This file has the retry loop for the background goroutines of the Marker and the RetentionCleaner. An error, such as
// an unreachable MySQL server, must not end the cleanup or stop the publishing. So the loop retries the work with a
// backoff, and keeps the latest error for the status. The loop also interrupts the work when the relay is paused or
// loses the leader lease.

// watchInterval is how often the package polls a condition that has no notification, such as whether running work is
// still allowed.
const watchInterval = 250 * time.Millisecond

// retryingTask is background work that is retried without limit. One goroutine does the work, and any goroutine may
// call errAfter.
type retryingTask struct {
	o        *Options
	failures atomic.Pointer[failureStreak] // nil unless the latest attempt failed
	// wait and load are used by each of the task's writers in turn. An error replaces the writer, and a load peak can
	// cause errors, so the server's average load must be kept here to survive the peak.
	wait gateWait
	load serverLoad
}

// newWriter returns a writer for one attempt at the work. evidence tells the gate why the rows that the writer deletes
// count as delivered.
func (t *retryingTask) newWriter(evidence cleanup.Evidence) *writer {
	w := newWriter(t.o)
	w.evidence, w.wait, w.load = evidence, &t.wait, &t.load
	return w
}

// failureStreak describes consecutive failed attempts.
type failureStreak struct {
	err      error // the error of the latest attempt
	attempts int
}

// run calls work repeatedly until ctx ends, but only while allowed returns true. If allowed turns false during a call,
// run cancels the context of that call. After work returns nil, run calls it again at once, so work must block when it
// has nothing to do.
func (t *retryingTask) run(ctx context.Context, allowed func() bool, work func(context.Context) error) {
	for delay := time.Duration(0); backoff.Sleep(ctx, delay) == nil; {
		delay = watchInterval
		if !allowed() {
			continue
		}

		workCtx, stop := contextWhile(ctx, allowed)
		err := work(workCtx)

		delay = 0
		// An error after a cancellation is only the result of the interruption, and does not count as a failure.
		if err != nil && workCtx.Err() == nil {
			delay = backoff.Delay(t.recordFailure(err), minRetryDelay, maxRetryDelay)
		}
		stop()
	}
}

// recordFailure records the error of an attempt, and returns the number of consecutive failures. It logs the first
// failure and every hundredth after that.
func (t *retryingTask) recordFailure(err error) int {
	now, before := &failureStreak{err, 1}, t.failures.Load()
	if before != nil {
		now.attempts += before.attempts
	}

	if now.attempts%100 == 1 {
		t.o.Logger.Warn("cannot mark or delete published rows; retrying", "err", err.Error())
	}

	t.failures.Store(now)
	t.o.Metrics.Failures.Inc()
	return now.attempts
}

// recordSuccess clears the recorded failures. The work calls it whenever it makes progress, because work that succeeds
// may never return.
func (t *retryingTask) recordSuccess() {
	if before := t.failures.Swap(nil); before != nil {
		t.o.Logger.Info("marking and deleting rows again", "failures", before.attempts)
	}
}

// errAfter returns the latest error if at least the given number of consecutive attempts have failed, and otherwise
// nil.
func (t *retryingTask) errAfter(attempts int) error {
	if f := t.failures.Load(); f != nil && f.attempts >= attempts {
		return f.err
	}
	return nil
}

// contextWhile returns a context that is canceled once ok returns false. A goroutine calls ok every watchInterval. The
// caller must call stop, which cancels the context and waits for that goroutine.
func contextWhile(ctx context.Context, ok func() bool) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	return ctx, async.Start(ctx, func(ctx context.Context) {
		defer cancel()
		for backoff.Sleep(ctx, watchInterval) == nil {
			if !ok() {
				return
			}
		}
	})
}
