package relay

import "sync/atomic"

// This file names the states of a holding: how it takes records, and how it releases them.

// enqueueResult is the result of the pump's latest attempt to enqueue a record.
type enqueueResult struct {
	state enqueueState
	cause error // of enqueueSpoolFull
}

type enqueueState uint8

const (
	enqueueAccepted  enqueueState = iota // the pump goes on
	enqueueSinkFull                      // it waits for acknowledgements, or for stalled records to leave the in-flight buffer
	enqueueSpoolFull                     // it waits for held records to be released
)

// These need no allocation.
var (
	resultAccepted = &enqueueResult{state: enqueueAccepted}
	resultSinkFull = &enqueueResult{state: enqueueSinkFull}
)

// releaseState says whether held records are released. Only a new session returns to releasing.
//
//	releasing ──▶ otherTopicHalted ──▶ haltedAtPoison
//	    └───────▶ spoolFailed ───────────┘
type releaseState uint32

const (
	releasing releaseState = 0
	// otherTopicHalted follows a halt in a topic that has no held records. Releases go on, but a drain does not wait for them.
	otherTopicHalted releaseState = 1
	// spoolFailed follows an error of the spool. Nothing more is released, and the session restarts.
	spoolFailed releaseState = 2
	// haltedAtPoison follows a halt that held records must not pass. It has the effects of both.
	haltedAtPoison = otherTopicHalted | spoolFailed
)

// atomicReleaseState holds a releaseState. Safe for concurrent use.
type atomicReleaseState struct{ state atomic.Uint32 }

// enter moves on to a state, and never back.
func (a *atomicReleaseState) enter(s releaseState) { a.state.Or(uint32(s)) }

func (a *atomicReleaseState) isStopped() bool {
	s := releaseState(a.state.Load())
	return s != releasing && s != otherTopicHalted
}

func (a *atomicReleaseState) hasPoisonHalt() bool {
	s := releaseState(a.state.Load())
	return s == otherTopicHalted || s == haltedAtPoison
}
