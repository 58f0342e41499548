package app

import (
	"context"
	"errors"
	"sync"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
)

// Each source of a process has its own relay, checkpoint and leader lease, and one that halts, waits or fails must not
// affect the others. A runner therefore creates a failed relay again after a delay, as systemd would restart a process.

// Backoff after failures.
const (
	minRestartDelay = time.Second
	maxRestartDelay = time.Minute
	// resetBackoffAfter is how long a relay must run before its next failure counts as the first one.
	resetBackoffAfter = 5 * time.Minute
)

// RunAll runs the runners until ctx ends, or until a relay returns an error after which it is not restarted. Such an
// error stops the other runners too. RunAll waits for all runners to end, and returns the first error.
func RunAll(ctx context.Context, runners []*Runner) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var (
		wg    sync.WaitGroup
		once  sync.Once
		cause error
	)
	for _, r := range runners {
		wg.Go(func() {
			if err := r.run(ctx); err != nil {
				once.Do(func() { cause = err })
				cancel()
			}
		})
	}
	wg.Wait()
	return cause
}

// run runs the relay, and restarts it after each failure.
func (r *Runner) run(ctx context.Context) error {
	for failures := 0; ; {
		began := time.Now()
		err := r.runOnce(ctx)
		// ErrActive means that the user asked not to wait as a standby. After ErrFrozen, the relay's goroutines may
		// never end, so only a new process can recover.
		final := r.exitOnFailure || errors.Is(err, relay.ErrActive) || errors.Is(err, relay.ErrFrozen)
		if err == nil || final || ctx.Err() != nil {
			return err
		}

		if time.Since(began) > resetBackoffAfter {
			failures = 0
		}
		failures++
		wait := backoff.Delay(failures, minRestartDelay, maxRestartDelay)

		r.failure.Store(&err)
		r.log.Error("failed; retrying", "err", status.Sentence(err), "in", wait.Round(time.Millisecond).String())
		if backoff.Sleep(ctx, wait) != nil {
			return nil
		}
	}
}

// runOnce runs the relay that Open created. After a failure, it creates another relay first.
func (r *Runner) runOnce(ctx context.Context) error {
	if r.pendingFailure() != nil {
		if err := r.openNext(); err != nil {
			r.failure.Store(&err)
			return err
		}
		r.failure.Store(nil)
	}

	err := r.runRelays(ctx)
	return r.flags.CompleteError(err)
}

// pendingFailure returns the error after which the relay is about to be restarted, or nil.
func (r *Runner) pendingFailure() error {
	if failure := r.failure.Load(); failure != nil {
		return *failure
	}
	return nil
}
