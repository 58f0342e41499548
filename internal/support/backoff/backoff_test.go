package backoff_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/internal/support/backoff"
)

func TestDelayDoublesUpToTheLimit(t *testing.T) {
	for failures, seconds := range map[int]int{0: 1, 1: 1, 2: 2, 3: 4, 4: 5, math.MaxInt: 5} {
		bound := time.Duration(seconds) * time.Second
		seen := map[time.Duration]bool{}
		for range 100 {
			d := backoff.Delay(failures, time.Second, 5*time.Second)
			if d < bound/2 || d > bound {
				t.Fatalf("after %d failures: %v, want %v to %v", failures, d, bound/2, bound)
			}
			seen[d] = true
		}
		if len(seen) == 1 {
			t.Errorf("after %d failures: no jitter", failures)
		}
	}
}

func TestSleepEndsWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := backoff.Sleep(ctx, time.Second); err != nil || time.Since(start) != time.Second {
			t.Errorf("short sleep: %v after %v", err, time.Since(start))
		}
		err := backoff.Sleep(ctx, time.Hour)
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Minute {
			t.Errorf("long sleep: %v after %v", err, time.Since(start))
		}
	})
}
