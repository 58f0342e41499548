package hold

import "sync/atomic"

// A Sink stands between the pump and the Kafka publisher (the real sink). It keeps the records of stalled topics
// in the spool, and "releases" them to the real sink when the stall ends. This file defines its two states, which other
// goroutines read without a lock. enqueueResult tells the status why the pump is waiting. releaseState stops the
// releases after a halt or a spool error, because a release could then publish a key's records out of order.

// enqueueResult is the result of the pump's latest attempt to enqueue a record.
type enqueueResult struct {
	// bufferFull means that the real sink's in-flight buffer is full. The pump waits for acknowledgements, or for stalled
	// records to move from that buffer to the spool.
	bufferFull bool
	// spoolErr is why the spool has refused the record. The pump waits for held records to be released.
	spoolErr error
}

// These results are shared, so that enqueueing a record does not allocate.
var (
	resultAccepted = &enqueueResult{}
	resultSinkFull = &enqueueResult{bufferFull: true}
)

// releaseState determines whether held records are released. It consists of two bits that are set but never cleared, so
// only a new session returns to the state releasing.
//
//	releasing ──▶ otherTopicHalted ──▶ haltedAtPoison
//	    └───────▶ spoolFailed ───────────┘
type releaseState uint32

const (
	// releasing is the normal state.
	releasing releaseState = 0
	// otherTopicHalted means that the relay has halted at a poison row of a topic without held records. Releases continue,
	// but a drain (the wait for all acknowledgements at the end of a session) does not wait for them.
	otherTopicHalted releaseState = 1
	// spoolFailed means that the spool has returned an error. Nothing more is released, and the session restarts.
	spoolFailed releaseState = 2
	// haltedAtPoison means that the relay has halted at a poison row that held records must not overtake. It has the
	// effects of both bits: nothing more is released, and a drain does not wait for held records.
	haltedAtPoison = otherTopicHalted | spoolFailed
)

// atomicReleaseState is a releaseState that is safe for concurrent use.
type atomicReleaseState struct{ state atomic.Uint32 }

// enter adds the bits of s to the state.
func (a *atomicReleaseState) enter(s releaseState) { a.state.Or(uint32(s)) }

// isStopped reports whether releases have stopped for the rest of the session.
func (a *atomicReleaseState) isStopped() bool {
	s := releaseState(a.state.Load())
	return s != releasing && s != otherTopicHalted
}

// hasPoisonHalt reports whether the state includes a halt at a poison row.
func (a *atomicReleaseState) hasPoisonHalt() bool {
	s := releaseState(a.state.Load())
	return s == otherTopicHalted || s == haltedAtPoison
}
