package lab

import (
	"testing"

	"outbox-relay/kit/saga"
)

func TestDescribeStep(t *testing.T) {
	for _, c := range []struct {
		saga, step            saga.State
		lastError             string
		wantState, wantedNote string
	}{
		{saga.Running, saga.Pending, "", "PENDING", ""},
		{saga.Compensating, saga.Pending, "", "never started", ""},
		{saga.CompensationFailed, saga.Pending, "", "never started", ""},
		{saga.Compensated, saga.Pending, "", "never started", ""},
		{saga.Failed, saga.Pending, "", "never started", ""},
		{saga.Failed, saga.Failed, "out of stock (piano)", "FAILED", "out of stock (piano)"},
		{saga.Compensated, saga.Compensated, "(resolved by hand)", "COMPENSATED", "resolved by hand"},
	} {
		want := StepTrace{"Act", c.wantState, c.wantedNote}
		if got := describeStep(c.saga, "Act", c.step, c.lastError); got != want {
			t.Errorf("a %s step of a %s saga: got %+v, want %+v", c.step, c.saga, got, want)
		}
	}
}
