package page

import "outbox-relay/examples/orders/internal/lab"

// phase is where a scenario stands.
type phase string

const (
	unstarted phase = "" // no scenario has begun since the shop started
	running   phase = "running"
	paused    phase = "paused" // between two steps
	passed    phase = "passed"
	failed    phase = "failed"
	stopping  phase = "stopping" // a person has pressed Stop, and the system is being repaired
	stopped   phase = "stopped"
)

// progress describes the latest scenario. All open tabs share it, as they share the system.
type progress struct {
	Scenario string `json:"scenario"`
	Phase    phase  `json:"phase"`
	Done     int    `json:"done"`  // steps that passed
	Error    string `json:"error"` // why the scenario has failed

	steps []lab.Step
}

// over reports whether the system is free of any scenario. A failed scenario may have left processes stopped, so it is
// not over until a person stops it.
func (p progress) over() bool { return p.Phase == unstarted || p.Phase == passed || p.Phase == stopped }

// allowed returns what a person may do now without ruining a scenario.
func (p progress) allowed() []lab.Operation {
	switch {
	case p.over():
		return []lab.Operation{lab.PlaceOrder, lab.CancelOrder, lab.ResolveOrder}
	case p.Phase == paused && p.steps[p.Done].Allows != "":
		return []lab.Operation{p.steps[p.Done].Allows}
	}
	return nil
}
