package checkpoint

import (
	"errors"

	"outbox-relay/internal/problem"
)

// The causes of an *Error that callers distinguish with errors.Is.
var (
	// ErrNotFound means that no checkpoint was ever saved.
	ErrNotFound = errors.New("no checkpoint")
	// ErrLost means that Load found evidence that the checkpoint was deleted or the store was replaced. Unlike
	// ErrNotFound it does not permit a first start, which could skip rows. Save still works, to set a new checkpoint.
	ErrLost = errors.New("the checkpoint is missing")
	// ErrDamaged means that the checkpoint is empty, truncated or edited.
	ErrDamaged = errors.New("damaged checkpoint")
	// ErrForeign means that the store holds another relay's checkpoint, or something else.
	ErrForeign = errors.New("not a checkpoint of this relay")
	// ErrVersion means that a newer version of the relay wrote the checkpoint.
	ErrVersion = errors.New("unknown checkpoint version")
	// ErrFenced means that an instance with a higher token has saved.
	ErrFenced = errors.New("fenced by another instance")
	// ErrHeld means that another process has the store open.
	ErrHeld = errors.New("checkpoint held by another process")
	// ErrInvalid means that a store's options or a checkpoint passed to Save or Marshal are invalid.
	ErrInvalid = errors.New("invalid checkpoint")
	// ErrUnfit means that the store's location cannot hold a checkpoint until an operator changes it, such as a topic with
	// several partitions.
	ErrUnfit = errors.New("unsuitable checkpoint store")
	// ErrClosed means that the store was closed.
	ErrClosed = errors.New("checkpoint store closed")
)

// Error is the error of stores and of the encoding.
type Error struct {
	// Op is what was being done, such as "loading checkpoint".
	Op string
	// Path is the store's location: a file, table or topic. It is empty in errors of Marshal and Unmarshal.
	Path string
	// Detail says what is wrong, beyond Err; may be empty.
	Detail string
	// Err is one of the causes above, or the underlying error.
	Err error
	// Passing is set if the error is transient, as with an unreachable server, so a retry may succeed.
	Passing bool
	// Denied is set if the account lacks a privilege or its password is refused. A retry succeeds once that is fixed.
	Denied bool
	// Steps say what an operator can do. They are left out of the message, so that they can be shown separately.
	Steps problem.Steps
}

// Advise sets Steps, and returns e.
func (e *Error) Advise(steps ...problem.Step) *Error {
	e.Steps = steps
	return e
}

// Advice implements problem.Adviser.
func (e *Error) Advice() problem.Steps { return e.Steps }

// Error returns the message, without the hint.
func (e *Error) Error() string {
	text := e.Op
	if e.Path != "" {
		text += " " + e.Path
	}
	text += ": " + e.Err.Error()
	if e.Detail != "" {
		text += ": " + e.Detail
	}
	return text
}

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }
