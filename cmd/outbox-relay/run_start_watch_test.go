package main

import (
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

func TestWaitingDoesNotEndJustBeforeAHalt(t *testing.T) {
	t.Parallel()
	reading := status.Status{Role: status.RoleActive, Ready: true}
	halted := status.Status{Role: status.RoleActive}
	var watch startWatch
	for second, step := range []struct {
		status status.Status
		works  bool
	}{
		{reading, false}, {halted, false},
		{reading, false}, {reading, false}, {reading, true},
		{halted, false}, {status.Status{Role: status.RoleActive, Ready: true, CaughtUp: true}, false}, // not counted yet
		{status.Status{Role: status.RoleActive, Ready: true, CaughtUp: true, Problems: []problem.Problem{}}, true},
		{halted, false}, {status.Status{Role: status.RoleStandby, Ready: true}, true},
	} {
		if got := watch.works([]status.Status{step.status}, time.Unix(int64(second), 0)); got != step.works {
			t.Errorf("second %d: works is %t", second, got)
		}
	}
}

func TestWaitingIncludesTheChecksOnlyWhileTheRelayIsCaughtUp(t *testing.T) {
	t.Parallel()
	for caughtUp, want := range map[bool]bool{true: false, false: true} {
		sources := []status.Status{
			{Role: status.RoleActive, Ready: true, CaughtUp: caughtUp, Checking: []problem.Code{problem.RowsPending}},
			{Role: status.RoleStandby, Ready: true},
		}
		var watch startWatch
		watch.works(sources, time.Unix(1, 0))
		if got := watch.works(sources, time.Unix(100, 0)); got != want {
			t.Errorf("caught up %t: works is %t", caughtUp, got)
		}
	}
}
