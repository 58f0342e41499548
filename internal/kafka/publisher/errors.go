package publisher

import (
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/sink"
)

// ErrClosed is returned by Publish and Drain when Run has ended.
var ErrClosed = errors.New("kafka: publisher is closed")

// FatalError is an error that ends Run. The same publisher cannot continue.
type FatalError struct {
	Topic     string
	Partition int32
	Err       error
}

// Error returns a one-line message.
func (e *FatalError) Error() string {
	if e.Topic == "" {
		return e.Err.Error()
	}
	return fmt.Sprintf("publishing to %s partition %d: %v", e.Topic, e.Partition, e.Err)
}

// Unwrap returns Err.
func (e *FatalError) Unwrap() error { return e.Err }

// sinkError adds sink.ErrAborted or sink.ErrFenced to an error after which the session starts again from its
// checkpoint. Other errors are unchanged.
func sinkError(err error) error {
	switch {
	case errors.Is(err, txn.ErrForgotten):
		// ErrForgotten is a kind of ErrFenced, so this case must come first. An expired id is no sign of a takeover. The
		// next session takes the id again, and then learns of any takeover from the stored checkpoint.
		return fmt.Errorf("%w: %w", sink.ErrAborted, err)
	case errors.Is(err, txn.ErrFenced):
		return fmt.Errorf("%w: %w", sink.ErrFenced, err)
	case errors.As(err, new(*conn.OtherClusterError)), errors.Is(err, txn.ErrAborted):
		return fmt.Errorf("%w: %w", sink.ErrAborted, err)
	}
	return err
}

// class is how a batch is handled after a broker's error code.
type class uint8

const (
	classOK            class = iota
	classTransient           // wait, then resend the same batch
	classPoison              // a record in it can never be accepted: isolate that record
	classConfiguration       // an operator must act: retry slowly, and the topic stalls
	classProducerState       // the broker rejects the id or sequence: resend under a new epoch
	classFatal               // end Run
)

var classNames = [...]string{"ok", "transient", "poison", "configuration", "producer_state", "fatal"}

func (c class) String() string { return classNames[c] }

// codeInfo describes an error code.
type codeInfo struct {
	class class
	// maybeAppended means that the batch may be in the log despite the error, so it must not be changed.
	maybeAppended bool
	// refresh means that the leader may have moved.
	refresh bool
	// awaitsReplicas means that the partition waits for replicas, so its resends use the slowConn.
	awaitsReplicas bool
	// newID means that a new epoch is not enough and a new producer id is needed.
	newID bool
	// stall is the reason to report if the topic stalls; "" becomes StallFailing after a while.
	stall string
	// reason is the PoisonError.Reason, for classPoison.
	reason string
}

// errorCodes classifies the brokers' error codes. Codes 3 and 6 can also arrive while an appended batch waits for its
// replicas, hence maybeAppended. An unlisted code is logged and treated as transient: an outage must never drop a
// record.
var errorCodes = map[sarama.KError]codeInfo{
	0:  {class: classOK},
	46: {class: classOK}, // DUPLICATE_SEQUENCE_NUMBER: it is in the log

	-1:  {class: classTransient, maybeAppended: true},
	2:   {class: classTransient}, // CORRUPT_MESSAGE: checked before the append
	5:   {class: classTransient, maybeAppended: true, refresh: true, stall: StallNoLeader},
	6:   {class: classTransient, maybeAppended: true, refresh: true, stall: StallNoLeader},
	7:   {class: classTransient, maybeAppended: true, awaitsReplicas: true, stall: StallReplicas},
	8:   {class: classTransient, maybeAppended: true, refresh: true},
	9:   {class: classTransient, maybeAppended: true, refresh: true},
	13:  {class: classTransient, maybeAppended: true, refresh: true},
	14:  {class: classTransient, maybeAppended: true},
	15:  {class: classTransient, maybeAppended: true},
	16:  {class: classTransient, maybeAppended: true},
	19:  {class: classTransient, awaitsReplicas: true, stall: StallReplicas},
	20:  {class: classTransient, maybeAppended: true, awaitsReplicas: true, stall: StallReplicas},
	41:  {class: classTransient, maybeAppended: true, refresh: true},
	44:  {class: classTransient, stall: StallPolicy}, // Azure Event Hubs throttles with POLICY_VIOLATION
	51:  {class: classTransient},
	52:  {class: classTransient, maybeAppended: true},
	55:  {class: classTransient},
	56:  {class: classTransient, maybeAppended: true, refresh: true},
	72:  {class: classTransient, maybeAppended: true, refresh: true},
	74:  {class: classTransient, maybeAppended: true, refresh: true},
	75:  {class: classTransient, maybeAppended: true, refresh: true},
	78:  {class: classTransient, maybeAppended: true, refresh: true},
	89:  {class: classTransient},
	100: {class: classTransient, maybeAppended: true, refresh: true},
	103: {class: classTransient, maybeAppended: true, refresh: true},

	// Only codes that describe the records themselves belong here, never one that a cluster's state can cause.
	10: {class: classPoison, reason: ReasonTooLarge},
	18: {class: classPoison, reason: ReasonTooLarge},
	32: {class: classPoison, reason: ReasonInvalidTimestamp},
	87: {class: classPoison, reason: ReasonRefused},

	3:  {class: classConfiguration, maybeAppended: true, refresh: true, stall: StallMissing},
	17: {class: classConfiguration, stall: StallConfiguration},
	21: {class: classConfiguration, stall: StallConfiguration},
	29: {class: classConfiguration, refresh: true, stall: StallNotAuthorized},
	31: {class: classConfiguration, stall: StallNotAuthorized},
	33: {class: classConfiguration, stall: StallConfiguration},
	34: {class: classConfiguration, stall: StallConfiguration},
	35: {class: classConfiguration, stall: StallConfiguration},
	43: {class: classConfiguration, stall: StallConfiguration},
	50: {class: classConfiguration, stall: StallConfiguration},
	53: {class: classConfiguration, stall: StallNotAuthorized},
	54: {class: classConfiguration, stall: StallConfiguration},
	58: {class: classConfiguration, stall: StallNotAuthorized},
	76: {class: classConfiguration, stall: StallConfiguration},

	45: {class: classProducerState},
	47: {class: classProducerState},
	48: {class: classProducerState},
	49: {class: classProducerState, newID: true},
	59: {class: classProducerState},

	42: {class: classFatal},
	90: {class: classFatal},
}

// classify looks up an error code. known is false if it is not in errorCodes.
func classify(code sarama.KError) (info codeInfo, known bool) {
	info, known = errorCodes[code]
	if !known {
		info = codeInfo{class: classTransient, maybeAppended: true}
	}
	return info, known
}

// retryable reports whether code is known to be transient.
func retryable(code sarama.KError) bool {
	v, known := classify(code)
	return known && v.class == classTransient
}

// classOfError classifies an error. One that wraps no broker's code is transient.
func classOfError(err error) class {
	if code, ok := errors.AsType[sarama.KError](err); ok {
		v, _ := classify(code)
		return v.class
	}
	return classTransient
}

// backoffBounds returns the bounds of the backoff: short for transient errors, long for those that need an operator.
func backoffBounds(c class) (low, high time.Duration) {
	if c == classConfiguration {
		return retrySlowMin, retrySlowMax
	}
	return retryMin, retryMax
}
