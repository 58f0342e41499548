package txn

import (
	"errors"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

var (
	// ErrFenced reports that the coordinator no longer accepts this producer: another instance took the ID or, on
	// brokers without transactions v2, the transaction timed out. Only the lease holder may recover, by calling TakeOver
	// and reading what was committed.
	ErrFenced = errors.New("the transaction coordinator fenced this producer")
	// ErrForgotten is the kind of ErrFenced in which the coordinator does not know the producer, usually after
	// transactional.id.expiration.ms without a transaction. Another instance may have used the ID since.
	ErrForgotten = errors.New("the transactional.id has expired")
	// ErrAborted reports that the transaction was aborted without a takeover. The producer has a new epoch.
	ErrAborted = errors.New("the Kafka transaction was aborted")
	// ErrClosed ends calls after Close.
	ErrClosed = errors.New("transaction coordinator is closed")

	// errLost says that the transaction is gone, for one of both reasons above.
	errLost = errors.New("the transaction is lost")
)

// Error is a call that failed. errors.Is finds ErrFenced, ErrClosed, the end of a context and the broker's code in it.
type Error struct {
	Op  string // what was being done
	ID  string // the transactional.id
	Err error  // a sarama.KError, or what ended the call

	kind class
}

// Error gives one line for logs.
func (e *Error) Error() string {
	cause := fmt.Sprint(e.Err)
	if code, ok := errors.AsType[sarama.KError](e.Err); ok {
		cause = strings.Replace(cause, code.Error(), conn.CodeError(code).Error(), 1)
	}
	return fmt.Sprintf("%s for the transactional.id %s: %s", e.Op, e.ID, cause)
}

// Unwrap gives the cause.
func (e *Error) Unwrap() []error {
	switch e.kind {
	case fenced:
		return []error{ErrFenced, e.Err}
	case forgotten:
		return []error{ErrFenced, ErrForgotten, e.Err}
	case lost:
		return []error{errLost, e.Err}
	}
	return []error{e.Err}
}

// Refused reports whether an operator must grant an ACL or change a setting.
func (e *Error) Refused() bool { return e.kind == refused }

// Missing reports whether a partition to be added does not exist.
func (e *Error) Missing() bool { return e.kind == missing }

// class is what a code means for the owner of an id.
type class uint8

const (
	transient class = iota // try again
	lost                   // the transaction is gone: fenced or timed out
	fenced                 // the id is another owner's
	forgotten              // nobody has the id
	refused                // a person has to act
	missing                // a partition is not there, for now or for good
)

// operationNotAttempted is the code of a partition that was not added since another one was refused.
const operationNotAttempted = sarama.KError(55)

// classify returns the meaning of a code. One that is not named is transient: an outage must not end anything.
func classify(code sarama.KError) class {
	switch code {
	case 47, 48: // INVALID_PRODUCER_EPOCH, INVALID_TXN_STATE
		return lost
	case 90: // PRODUCER_FENCED: of InitProducerId it is final, of the other calls it can be the time-out
		return lost
	case 49, 105: // INVALID_PRODUCER_ID_MAPPING, TRANSACTIONAL_ID_NOT_FOUND: expired after long idleness
		return forgotten
	case 29, 31, 33, 34, 35, 42, 50, 53, 54, 58:
		return refused
	case 3: // UNKNOWN_TOPIC_OR_PARTITION
		return missing
	}
	return transient
}
