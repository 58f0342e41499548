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
