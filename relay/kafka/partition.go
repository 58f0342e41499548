package kafka

import (
	"math"
	"slices"
	"time"

	"outbox-relay/internal/kafka/conn"
)

const (
	// wakePending is the number of pending bytes at which a partition is sent without a Flush.
	wakePending = 64 << 10
	// dirtyBytes bounds how long a record waits for its batch to fill without a Flush, in bytes published after it.
	dirtyBytes = 256 << 10

	// stallAfter is how long a record waits through transient errors before its partition counts as stalled.
	stallAfter = 2 * time.Second

	retryMin      = 20 * time.Millisecond
	retryMax      = time.Second
	retrySlowMin  = 100 * time.Millisecond
	retrySlowMax  = 5 * time.Second
	sequenceMask  = math.MaxInt32
	lastEpoch     = math.MaxInt16
	noProducer    = int64(-1)
	unknownLeader = int32(-1)
)

// partition is one partition of a topic. The Publisher's lock guards it. Its head, queue[0], is the only batch that can
// be in flight. Its states are:
//
//	idle        the queue is empty
//	gathering   the queue has records but is not due
//	ready       it is in its sender's ready list
//	in flight   the head is in a request
//	delayed     the head failed and waits for notBefore
//	leaderless  sender is nil
//	gated       the head waits for its transaction to begin, or for the partition to join it
//	resolving   the head is poison and goes to Options.Judge once there is room for a replacement
//	on hold     the head may have records of parked keys
//	halted      the head is poison and stays; this state is final
type partition struct {
	topic *topic
	index int32

	leader      int32
	leaderEpoch int32
	sender      *sender
	aside       bool // uses its node's second connection

	queue    []*batch
	pending  int // wire bytes in queue that are not in flight
	inFlight *request

	due       bool   // the pending bytes may be sent
	scheduled bool   // is in sender.ready
	delayed   bool   // is in Publisher.delayed
	added     uint32 // the last transaction that it joined
	adding    bool   // it is waiting to join the transaction
	notBefore time.Time
	failures  int // since the last acknowledgement

	failingSince time.Time // time of the first of them
	ackedAt      time.Time
	gap          bool  // the leader did not know the last acknowledged batch; the next offset or settleGaps decides
	written      bool  // a broker has reported an offset
	nextOffset   int64 // after the last acknowledged record; 0 if unknown
	inDoubt      bool  // a truncation that was reported since then covers its records

	key conn.PartitionKey // under which nextOffset is stored
	// markerWait is set while a commit waits for the partition to have a leader.
	markerWait bool

	gathering bool // is in Publisher.dirty

	pid      int64
	epoch    int16
	sequence int32 // for the next batch to be numbered

	resolving bool // the head is poison and is being resolved
	waiting   bool // the head is poison and waits for room for a replacement
	onHold    bool // the head may have records of parked keys; see parking.hold
	halted    *PoisonError
	stall     string
	since     time.Time

	stallErr error
}

// sendable reports whether the head should be sent now, ignoring notBefore.
func (t *partition) sendable() bool {
	return len(t.queue) > 0 && t.inFlight == nil && t.halted == nil && t.topic.outdatedAt.IsZero() &&
		(t.due || t.pending >= wakePending || len(t.queue) > 1 || t.queue[0].sealed)
}

// delivers reports whether records for the partition can be expected to get through.
func (t *partition) delivers() bool {
	return t.leader != unknownLeader && (t.stall == "" || len(t.queue) == 0)
}

// tail returns the last batch if it is not sealed, or nil.
func (t *partition) tail() *batch {
	if n := len(t.queue); n > 0 && !t.queue[n-1].sealed {
		return t.queue[n-1]
	}
	return nil
}

// enqueue adds a batch after the others of its transaction. Only a replacement for a poison record can belong to an
// earlier transaction than the last batch.
func (t *partition) enqueue(b *batch) {
	i := len(t.queue)
	for i > 0 && t.queue[i-1].txnNum > b.txnNum {
		i--
	}
	t.queue = slices.Insert(t.queue, i, b)
}

// number assigns the head its producer id, epoch and sequence. It returns false if there is no producer id yet. A
// numbered batch keeps its numbers, so that the broker recognizes a resend.
func (t *partition) number(b *batch, current int64, epoch int16) bool {
	if b.numbered {
		return true
	}
	if t.pid == noProducer {
		if current == noProducer {
			return false
		}
		t.pid = current
		t.epoch = epoch
		t.sequence = 0
	}
	b.pid = t.pid
	b.epoch = t.epoch
	b.sequence = t.sequence
	b.numbered = true
	t.sequence = (t.sequence + int32(b.count)) & sequenceMask
	return true
}

// unnumber frees the sequence numbers of a batch that is known not to be in the log.
func (t *partition) unnumber(b *batch) {
	if b.numbered {
		t.sequence = b.sequence
		b.numbered = false
	}
}

// bump starts a new epoch for this partition alone. That needs no request: brokers keep the epoch per partition and
// accept a higher one at sequence 0. It returns false if a new producer id is needed instead.
func (t *partition) bump(newID bool) bool {
	for _, b := range t.queue {
		b.numbered = false
	}
	if newID || t.epoch >= lastEpoch || t.pid == noProducer {
		t.pid = noProducer
		return false
	}
	t.epoch++
	t.sequence = 0
	return true
}

// pop removes the head.
func (t *partition) pop() {
	n := copy(t.queue, t.queue[1:])
	t.queue[n] = nil
	t.queue = t.queue[:n]
}

func (t *partition) replaceHead(parts []*batch) {
	t.queue = append(parts, t.queue[1:]...)
}
