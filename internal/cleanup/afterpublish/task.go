package afterpublish

import (
	"context"
	"sync/atomic"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// watchInterval is how often running work checks whether it should end.
const watchInterval = 250 * time.Millisecond

// retryingTask is background work that is retried without limit. Any goroutine may call err.
type retryingTask struct {
	o        *Options
	failures atomic.Pointer[failureStreak]
	wait     gateWait   // of its writer
	load     serverLoad // likewise; it outlasts the errors that a peak can cause
}

// newWriter returns a writer for the task's work.
func (t *retryingTask) newWriter(evidence cleanup.Evidence) *writer {
	w := newWriter(t.o)
	w.evidence, w.wait, w.load = evidence, &t.wait, &t.load
	return w
}

type failureStreak struct {
	err      error
	attempts int
}

// run calls work again and again until ctx ends. The context of work also ends when it is no longer allowed.
func (t *retryingTask) run(ctx context.Context, allowed func() bool, work func(context.Context) error) {
	for delay := time.Duration(0); backoff.Sleep(ctx, delay) == nil; {
		delay = watchInterval
		if !allowed() {
			continue
		}
		workCtx, stop := contextWhile(ctx, allowed)
		err := work(workCtx)
		delay = 0
		if err != nil && workCtx.Err() == nil {
			delay = backoff.Delay(t.recordFailure(err), minRetryDelay, maxRetryDelay)
		}
		stop()
	}
}

// recordFailure records an error and returns the number of them in a row.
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

func (t *retryingTask) recordSuccess() {
	if before := t.failures.Swap(nil); before != nil {
		t.o.Logger.Info("marking and deleting rows again", "failures", before.attempts)
	}
}

// errAfter returns the latest error if at least so many attempts in a row have failed.
func (t *retryingTask) errAfter(attempts int) error {
	if f := t.failures.Load(); f != nil && f.attempts >= attempts {
		return f.err
	}
	return nil
}

// contextWhile returns a context that ends soon after ok returns false.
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
