package saga

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// State is the state of a saga or of one of its steps.
type State string

// Completed, Failed and Compensated end a saga.
const (
	Pending            State = "PENDING"             // a step that has not started; never the state of a saga
	Running            State = "RUNNING"             // waiting for the reply to an action
	Completed          State = "COMPLETED"           // every action succeeded
	Failed             State = "FAILED"              // an action was rejected, and there was nothing to undo
	Compensating       State = "COMPENSATING"        // waiting for the reply to a compensation
	Compensated        State = "COMPENSATED"         // every compensation succeeded
	CompensationFailed State = "COMPENSATION_FAILED" // a compensation was rejected or timed out, and is being retried
)

// Ended reports whether a saga in this state will never change its state again.
func (s State) Ended() bool { return s == Completed || s == Failed || s == Compensated }

// Step is one action and the compensation that undoes it.
type Step struct {
	// Participant is the aggregate type of the step's commands, and so selects their topic.
	Participant string
	// Action is the event type of the command, unique within the saga.
	Action string
	// Compensation is the event type of the command that undoes the action. Empty means that there is nothing to undo, as
	// for a check: a later failure skips this step and still compensates the earlier ones. Such an action is repeated
	// until the participant replies, because it might otherwise succeed after the saga has ended.
	Compensation string
	// Timeout is how long to wait for each reply. The default is 30 s.
	Timeout time.Duration
	// Attempts is how often a command is sent without a reply before it counts as failed. The default is 3.
	Attempts int
	// PointOfNoReturn marks an action that cannot be undone, such as a shipment. It has no Compensation. If it is
	// rejected, the earlier steps are compensated. Once it has succeeded nothing is: each later action is repeated until
	// it succeeds, after a rejection every Config.RetryInterval.
	PointOfNoReturn bool
}

// Progress is a step of one saga.
type Progress struct {
	Step
	State State
	// Sent counts the commands for the action, or for the compensation once that has begun. Retry adds none, and the
	// last attempt does not count if the orchestrator failed to apply its reply.
	Sent   int
	Result json.RawMessage
	// LastError is the latest rejection or error of the action or its compensation, or else says that it timed out.
	// After Resolve it is "(resolved by hand)". That changes to "(resolved by hand, but the participant also succeeded)"
	// if the participant then reports the success of the resolved command, even after the saga has ended.
	LastError string
}

// Instance is one saga. It keeps the steps that it was started with, which leave out those that
// Config.When skipped.
type Instance struct {
	CorrelationID string
	State         State
	Data          json.RawMessage
	// Reason says why the saga did not complete: the reason of a rejection or of Cancel, or that a step timed out.
	// Errors, which may not be fit for customers, are only in Progress.LastError.
	Reason string
	Steps  []Progress

	current int
	started int64 // Unix microseconds, by MySQL's clock
}

// effect is what a transition asks of the orchestrator. The transitions themselves do no I/O.
type effect int

const (
	ignore      effect = iota // nothing changed
	saveError                 // store the step's last error, and keep the deadline
	saveOnly                  // store the saga
	saveAndSend               // also send the current step's command
)

// begin starts the action (Running) or the compensation (Compensating) of step i.
func (s *Instance) begin(i int, state State) effect {
	s.current, s.State = i, state
	s.Steps[i].State, s.Steps[i].Sent = state, 1
	return saveAndSend
}

// unwind compensates the nearest earlier step that has a compensation, or ends the saga in state end.
func (s *Instance) unwind(end State) effect {
	for i := s.current - 1; i >= 0; i-- {
		if s.Steps[i].Compensation != "" {
			return s.begin(i, Compensating)
		}
	}
	s.State = end
	return saveOnly
}

// pastNoReturn reports whether a point of no return has succeeded.
func (s *Instance) pastNoReturn() bool {
	return slices.ContainsFunc(s.Steps[:s.current], func(p Progress) bool { return p.PointOfNoReturn })
}

// repeatsAction reports whether the saga waits for an action that no timeout ends.
func (s *Instance) repeatsAction() bool {
	if s.State != Running {
		return false
	}
	return s.Steps[s.current].Compensation == "" || s.pastNoReturn()
}

// actionSucceeded reports whether the saga has gone on from the current step, and come back to undo it.
func (s *Instance) actionSucceeded() bool {
	next := s.current + 1
	return next < len(s.Steps) && s.Steps[next].State != Pending
}

// reportsOwnSuccess reports whether the participant itself did the work of a resolved step. A late reply to the action
// says nothing about a resolved compensation, and a command that Resolve has blocked replies with the reason resolved.
func (r reply) reportsOwnSuccess(step Progress) bool {
	sameCommand := r.Action == step.Action && r.Undo == (step.State == Compensated)
	return step.LastError == resolved && sameCommand && r.OK && r.Reason != resolved
}

func (s *Instance) onReply(r reply) effect {
	if i := slices.IndexFunc(s.Steps, r.reportsOwnSuccess); i >= 0 {
		s.Steps[i].LastError = alsoSucceeded
		return saveError
	}
	if s.State.Ended() {
		return ignore
	}
	step := &s.Steps[s.current]
	if cmp.Or(r.FailedAction, r.Action) != step.Action || r.Undo != (s.State != Running) {
		return ignore // late or repeated
	}
	switch {
	case r.FailedAction != "" && r.Undo:
		step.LastError = step.Compensation + " failed: " + r.Reason
		return saveError
	case r.FailedAction != "":
		step.LastError = step.Action + " failed: " + r.Reason
		return saveError
	case r.Undo && r.OK:
		step.State = Compensated
		if s.actionSucceeded() {
			step.LastError = "" // it would hide the error of the later step that failed
		}
		return s.unwind(Compensated)
	case r.Undo:
		s.State, step.State, step.LastError = CompensationFailed, CompensationFailed, r.Reason
		return saveOnly
	case r.OK:
		step.State, step.Result, step.LastError = Completed, r.Result, ""
		if s.current+1 < len(s.Steps) {
			return s.begin(s.current+1, Running)
		}
		s.State = Completed
		return saveOnly
	case s.pastNoReturn():
		step.LastError = r.Reason
		return saveOnly
	default:
		step.State, step.LastError, s.Reason = Failed, r.Reason, r.Reason
		return s.unwind(Failed)
	}
}

// onUnappliedReply takes the report of the orchestrator's own error. The action has had a reply, so it keeps an attempt
// and does not time out.
func (s *Instance) onUnappliedReply(report reply) effect {
	next := s.onReply(report)
	if next != ignore && s.State == Running {
		step := &s.Steps[s.current]
		step.Sent = min(step.Sent, step.Attempts-1)
	}
	return next
}

func (s *Instance) onDeadline() effect {
	step := &s.Steps[s.current]
	exhausted := step.Sent >= step.Attempts
	switch {
	case exhausted && s.State == Running && !s.repeatsAction():
		// The action may have happened, or may still happen, so its own compensation goes first.
		s.Reason = step.Action + " timed out"
		step.LastError = cmp.Or(step.LastError, s.Reason)
		return s.begin(s.current, Compensating)
	case exhausted && s.State == Compensating:
		s.State, step.State = CompensationFailed, CompensationFailed
		if step.LastError == "" || step.LastError == s.Reason { // the participant has reported nothing
			step.LastError = step.Compensation + " timed out"
		}
		return saveOnly
	case exhausted && s.State == Running:
		step.LastError = cmp.Or(step.LastError, step.Action+" has no reply")
	}
	step.Sent++
	return saveAndSend // the state stays, so that an alert on CompensationFailed keeps firing during retries
}

func (s *Instance) onRetry() effect {
	if s.State.Ended() {
		return ignore
	}
	return saveAndSend
}

func (s *Instance) onCancel(reason string) (effect, error) {
	switch {
	case s.State == Completed:
		return ignore, fmt.Errorf("%w: it has completed", ErrWrongState)
	case s.State != Running:
		return ignore, nil
	case s.pastNoReturn():
		return ignore, fmt.Errorf("%w: it is past its point of no return", ErrWrongState)
	case s.Steps[s.current].Compensation == "":
		return ignore, fmt.Errorf("%w: it waits for %s, which has no compensation and may still succeed; "+
			"if it keeps failing, have its participant return Reject to turn back, or to go on %s",
			ErrWrongState, s.Steps[s.current].Action, resolveAdvice)
	}

	s.Reason = reason
	return s.begin(s.current, Compensating), nil // as after the last timeout
}

func (s *Instance) isResolved(action string) bool {
	return slices.ContainsFunc(s.Steps, func(p Progress) bool {
		return p.Action == action && (p.LastError == resolved || p.LastError == alsoSucceeded)
	})
}

// onResolve stands for the successful reply to the command at which the saga is stuck.
func (s *Instance) onResolve(action string) (effect, error) {
	if s.isResolved(action) {
		return ignore, nil
	}
	if s.State.Ended() {
		return ignore, fmt.Errorf("%w: it has ended as %s", ErrWrongState, s.State)
	}

	step := &s.Steps[s.current]
	if step.Action != action {
		return ignore, fmt.Errorf("%w: it is %s at the step %q, not %.100q", ErrWrongState, s.State, step.Action, action)
	}
	stuckAtAction := s.repeatsAction() && step.LastError != ""
	if s.State != CompensationFailed && !stuckAtAction {
		return ignore, fmt.Errorf("%w: it is %s; only a failed compensation can be resolved, "+
			"or a failing action that has no compensation or follows the point of no return", ErrWrongState, s.State)
	}

	next := s.onReply(reply{Action: action, Undo: s.State != Running, OK: true})
	step.LastError = resolved
	return next, nil
}
