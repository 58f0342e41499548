// Package backoff provides the delay between retries and a sleep that a context can cancel.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Delay returns how long to wait after the given number of consecutive failures, counted from 1. The upper bound
// starts at first and doubles with each failure until it reaches limit. The result is random between half the bound
// and the bound, so that clients that failed together do not retry together.
func Delay(failures int, first, limit time.Duration) time.Duration {
	bound := min(first, limit)
	for ; failures > 1 && bound > 0 && bound < limit; failures-- {
		bound += min(bound, limit-bound)
	}
	return bound/2 + rand.N(bound-bound/2+1)
}

// Sleep blocks for d or until ctx ends. It returns ctx.Err().
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	return ctx.Err()
}
