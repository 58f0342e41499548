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

// task is background work that is retried without limit. Any goroutine may call err.
type task struct {
	o       *Options
	failing atomic.Pointer[failing]
	wait    wait       // of its writer
	load    serverLoad // likewise; it outlasts the errors that a peak can cause
}

// writer returns a writer for the task's work.
func (t *task) writer(evidence cleanup.Evidence) *writer {
	w := newWriter(t.o)
	w.evidence, w.wait, w.load = evidence, &t.wait, &t.load
	return w
}

type failing struct {
	err      error
	attempts int
}

// run calls work again and again until ctx ends. The context of work also ends when it is no longer allowed.
func (t *task) run(ctx context.Context, allowed func() bool, work func(context.Context) error) {
	for delay := time.Duration(0); backoff.Sleep(ctx, delay) == nil; {
		delay = watchInterval
		if !allowed() {
			continue
		}
		permitted, stop := while(ctx, allowed)
		err := work(permitted)
		delay = 0
		if err != nil && permitted.Err() == nil {
			delay = backoff.Delay(t.failed(err), minRetry, maxRetry)
		}
		stop()
	}
}

// failed records an error and returns the number of them in a row.
func (t *task) failed(err error) int {
	now, before := &failing{err, 1}, t.failing.Load()
	if before != nil {
		now.attempts += before.attempts
	}
	if now.attempts%100 == 1 {
		t.o.Logger.Warn("cannot mark or delete published rows; retrying", "err", err.Error())
	}
	t.failing.Store(now)
	t.o.Metrics.Failures.Inc()
	return now.attempts
}

func (t *task) succeeded() {
	if before := t.failing.Swap(nil); before != nil {
		t.o.Logger.Info("marking and deleting rows again", "failures", before.attempts)
	}
}

// err returns the latest error if at least so many attempts in a row have failed.
func (t *task) err(attempts int) error {
	if f := t.failing.Load(); f != nil && f.attempts >= attempts {
		return f.err
	}
	return nil
}

// while returns a context that ends soon after ok returns false.
func while(ctx context.Context, ok func() bool) (_ context.Context, stop func()) {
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
