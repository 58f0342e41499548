package problem

import (
	"errors"
	"strings"
)

// ErrLocked is in the chain of every error for a wait on a lock in MySQL. [List] shows all such problems as one.
var ErrLocked = errors.New("another session holds a lock")

// FailedLogin is in the chain of every error that a failed login to MySQL causes. [List] shows all such problems of one
// user as one problem.
type FailedLogin struct {
	Err  error
	User string
	// What and Steps describe the login itself, and not the work that needed it.
	What  string
	Steps Steps
	// BacksOff is set if the relay waits before it tries the same login again.
	BacksOff bool
}

func (e *FailedLogin) Error() string { return e.Err.Error() }

func (e *FailedLogin) Unwrap() error { return e.Err }

// Adviser is an error that has steps. Its message either ends with their Line after a semicolon, or leaves them out.
type Adviser interface {
	error
	Advice() Steps
}

// Error is an error with steps.
type Error struct {
	Err   error
	Steps Steps
}

// Wrap returns err with steps.
func Wrap(err error, steps ...Step) error { return &Error{Err: err, Steps: steps} }

func (e *Error) Error() string { return Problem{What: e.Err.Error(), Steps: e.Steps}.Line() }

func (e *Error) Unwrap() error { return e.Err }

// Advice implements Adviser.
func (e *Error) Advice() Steps { return e.Steps }

// From returns err as a problem. The steps are those of the outermost Adviser that has any.
func From(code Code, err error) Problem {
	p := Problem{Code: code, What: err.Error(), Locked: errors.Is(err, ErrLocked)}
	p.Login, _ = errors.AsType[*FailedLogin](err)
	for len(p.Steps) == 0 {
		adviser, ok := errors.AsType[Adviser](err)
		if !ok {
			return p
		}
		p.Steps, err = adviser.Advice(), errors.Unwrap(adviser)
	}
	// fmt.Errorf has copied the steps into the message of each wrapper.
	p.What = strings.Replace(p.What, "; "+p.Steps.Line(), "", 1)
	return p
}

// HintSteps has the steps from which the released Hint field of an error was written. It keeps that error comparable.
type HintSteps struct{ steps *Steps }

// SetHint writes the steps to hint.
func SetHint(hint *string, steps Steps) HintSteps {
	*hint = steps.Line()
	return HintSteps{&steps}
}

// StepsFor returns the kept steps, or hint as a step if it was not written from them.
func (k HintSteps) StepsFor(hint string) Steps {
	if k.steps == nil || k.steps.Line() != hint {
		return Hint(hint)
	}
	return *k.steps
}

// CodedError is an error whose source knows the code of its problem.
type CodedError struct {
	Code Code
	Err  error
}

func (e CodedError) Error() string { return e.Err.Error() }

func (e CodedError) Unwrap() error { return e.Err }
