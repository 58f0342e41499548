package problem

import (
	"errors"
	"strings"
)

// The code that detects an error is usually best placed to say how to resolve it, but the error passes through several
// callers before it is shown as a Problem. The error types in this file carry the steps, and other facts about the
// cause, through that chain of wrapped errors. From extracts them again, so nobody has to parse a message.

// ErrLocked is wrapped by every error that is caused by waiting for a lock in MySQL. [List] merges the problems that
// come from these errors into one problem.
var ErrLocked = errors.New("another session holds a lock")

// FailedLogin is wrapped by every error that is caused by a failed login to MySQL. [List] merges the problems that come
// from these errors into one problem for each user.
type FailedLogin struct {
	Err  error
	User string
	// What and Steps describe the failed login itself, and not the operation that needed the connection.
	What  string
	Steps Steps
	// BacksOff is set if the relay waits before it tries the same login again.
	BacksOff bool
}

func (e *FailedLogin) Error() string { return e.Err.Error() }

func (e *FailedLogin) Unwrap() error { return e.Err }

// Adviser is an error that has steps which resolve it. Its message must either end with "; " and the Line of those
// steps, or not contain the steps at all. From relies on that to separate the steps from the description.
type Adviser interface {
	error
	Advice() Steps
}

// Error is the simplest Adviser. Its message is the message of Err, followed by the steps.
type Error struct {
	Err   error
	Steps Steps
}

// Wrap returns an error that wraps err and has the given steps.
func Wrap(err error, steps ...Step) error { return &Error{Err: err, Steps: steps} }

func (e *Error) Error() string { return Problem{What: e.Err.Error(), Steps: e.Steps}.Line() }

func (e *Error) Unwrap() error { return e.Err }

// Advice implements Adviser.
func (e *Error) Advice() Steps { return e.Steps }

// From converts err to a problem with the given code. The problem has the steps of the outermost Adviser in the error's
// chain that has any steps. Its What is the error's message without those steps.
func From(code Code, err error) Problem {
	p := Problem{Code: code, What: err.Error(), Locked: errors.Is(err, ErrLocked)}
	p.Login, _ = errors.AsType[*FailedLogin](err)
	if errors.As(err, new(interface{ Unwrap() []error })) {
		p.What = strings.ReplaceAll(p.What, "\n", "; ") // errors.Join puts each error on a line of its own
	}

	for len(p.Steps) == 0 {
		adviser, ok := errors.AsType[Adviser](err)
		if !ok {
			return p
		}
		p.Steps, err = adviser.Advice(), errors.Unwrap(adviser)
	}

	// The Adviser's message may include the steps, and fmt.Errorf copies that message into every wrapping error. Remove
	// the steps from What, so that they are not shown twice.
	p.What = strings.ReplaceAll(p.What, "; "+p.Steps.Line(), "")
	return p
}

// CodedError attaches a problem code to an error. It is for cases in which the function that returns the error can
// choose the code, and the caller that creates the problem cannot.
type CodedError struct {
	Code Code
	Err  error
}

func (e CodedError) Error() string { return e.Err.Error() }

func (e CodedError) Unwrap() error { return e.Err }
