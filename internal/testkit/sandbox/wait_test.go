package sandbox_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

func TestWaitingEndsWithSuccessAnErrorOrTheLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		after := func(d time.Duration) func() bool {
			began := time.Now()
			return func() bool { return time.Since(began) >= d }
		}
		if !sandbox.Within(time.Second, after(time.Second)) {
			t.Error("Within gave up before its limit")
		}
		if sandbox.Within(time.Second, after(2*time.Second)) {
			t.Error("Within reported success for a condition that was false")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for _, c := range []struct{ returned, want error }{{io.EOF, io.EOF}, {nil, context.DeadlineExceeded}} {
			if err := sandbox.Poll(ctx, func() (bool, error) { return false, c.returned }); !errors.Is(err, c.want) {
				t.Errorf("Poll returned %v, want %v", err, c.want)
			}
		}
	})
}

func TestStopwatchCountsTheTimeOfAProcessThatRuns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		stop := sandbox.Stopwatch()
		time.Sleep(time.Second + time.Millisecond)
		if got := stop(); got != time.Second {
			t.Errorf("it counted %v", got)
		}
	})
}

func TestALongWaitPollsRarelyAndEndsLittleLate(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		wait, late time.Duration
		calls      int
	}{
		{50 * time.Millisecond, 10 * time.Millisecond, 6},
		{500 * time.Millisecond, 50 * time.Millisecond, 30},
		{10 * time.Second, 100 * time.Millisecond, 130},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, calls := time.Now(), 0
			sandbox.Eventually(t, "the time", func() bool { calls++; return time.Since(began) >= c.wait })
			if late := time.Since(began) - c.wait; late > c.late || calls > c.calls {
				t.Errorf("a wait of %v took %d calls, and ended %v late", c.wait, calls, late)
			}
		})
	}
}
