package saga

import (
	"errors"
	"testing"
)

func TestCancelAndResolveInEachState(t *testing.T) {
	const refused State = "refused"
	const reserve, check, charge, ship, mail = 0, 1, 2, 3, 4
	for _, c := range []struct {
		state           State
		step            int
		lastError       string
		cancel, resolve State
	}{
		{Running, reserve, "", Compensating, refused},
		{Running, charge, "EOF", Compensating, refused},
		{Running, check, "", refused, refused},
		{Running, check, "EOF", refused, Running},
		{Running, ship, "", refused, refused},
		{Running, ship, "EOF", refused, Running},
		{Running, mail, "", refused, refused},
		{Running, mail, "EOF", refused, Completed},
		{Compensating, charge, "EOF", Compensating, refused},
		{CompensationFailed, charge, "EOF", CompensationFailed, Compensating},
		{CompensationFailed, reserve, "EOF", CompensationFailed, Compensated},
		{Compensated, reserve, "", Compensated, refused},
		{Compensated, reserve, resolved, Compensated, Compensated},
		{Failed, reserve, "no", Failed, refused},
		{Completed, mail, "", refused, refused},
	} {
		try := func(name string, want State, transition func(*Instance) (effect, error)) {
			s := &Instance{State: c.state, current: c.step, Steps: []Progress{
				{Action: "reserve", Compensation: "release"},
				{Action: "check"},
				{Action: "charge", Compensation: "refund"},
				{Action: "ship", PointOfNoReturn: true},
				{Action: "mail", Compensation: "apologize"},
			}}
			s.Steps[c.step].LastError = c.lastError

			next, err := transition(s)
			got := s.State
			if errors.Is(err, ErrWrongState) {
				got = refused
			}
			unchanged := s.State == c.state && s.current == c.step
			if got != want || (next == ignore) != unchanged {
				t.Errorf("%s, %s at step %d: got %s with effect %d, want %s", name, c.state, c.step, got, next, want)
			}
		}
		try("Cancel", c.cancel, func(s *Instance) (effect, error) { return s.onCancel("why") })
		try("Resolve", c.resolve, func(s *Instance) (effect, error) { return s.onResolve(s.Steps[c.step].Action) })
		try("Resolve of another step", refused, func(s *Instance) (effect, error) { return s.onResolve("other") })
	}
}
