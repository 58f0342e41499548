package publisher

import (
	"math"
	"slices"
	"time"

	"outbox-relay/internal/kafka/conn"
)

const (
	// sendThreshold is the number of unsent bytes at which a partition is sent without a Flush.
	sendThreshold = 64 << 10
	// maxGatherBytes bounds how long a record waits for its batch to fill without a Flush. The wait is measured in the
	// bytes that are accepted after the record, so it needs no timer.
	maxGatherBytes = 256 << 10

	// stallAfter is how long a record waits through transient errors before its partition counts as stalled.
	stallAfter = 2 * time.Second

	retryMin      = 20 * time.Millisecond
	retryMax      = time.Second
	retrySlowMin  = 100 * time.Millisecond
	retrySlowMax  = 5 * time.Second
	sequenceMask  = math.MaxInt32 // Kafka's sequence numbers wrap around to 0
	lastEpoch     = math.MaxInt16
	noProducer    = int64(-1)
	unknownLeader = int32(-1)

	// keepProducerID is the newID argument of a caller that needs only a new epoch.
	keepProducerID = false
)

// partition is one partition of a topic. Publisher.mu guards it, and all its methods need that lock. Its head,
// queue[0], is the only batch that can be in flight. Its states are:
//
//	idle        the queue is empty
//	gathering   the queue has records but is not due
//	ready       the partition is in its sender's ready list
//	in flight   the head is in a request
//	delayed     the head failed and waits for notBefore
//	leaderless  sender is nil
//	gated       the head waits for its transaction to begin, or for the partition to join it
//	resolving   the head is poison and goes to Hooks.Judge once there is room for a replacement
//	paused      the head may have records of parked keys, and waits for parking to read the redrive offsets
//	halted      the head is poison and stays; this state is final
type partition struct {
	topic *topic
	index int32

	leader         int32
	leaderEpoch    int32
	sender         *sender
	awaitsReplicas bool // the last attempts lacked replicas, so the partition uses its node's slowConn

	queue       []*batch
	unsentBytes int // the size of the batches in queue that are not in flight
	inFlight    *request

	due       bool      // the unsent bytes may be sent, however few they are
	scheduled bool      // the partition is in sender.ready
	delayed   bool      // the partition is in Publisher.delayed
	joinedTxn uint32    // the last transaction that the partition joined
	joining   bool      // the partition is waiting to join the transaction
	notBefore time.Time // the end of the backoff after a failure, or zero
	failures  int       // failed attempts since the last acknowledgement

	failingSince time.Time // when the first of those attempts failed
	ackedAt      time.Time
	sequenceGap  bool  // the leader rejected the sequence that follows the last acknowledged batch; see gap.go
	written      bool  // a broker has reported an offset to this publisher
	nextOffset   int64 // the offset after the last acknowledged record; 0 if unknown
	lossReported bool  // a truncation was reported after that acknowledgement, and covers the partition

	key conn.PartitionKey // under which nextOffset is stored
	// awaitsMarker is set while a commit waits for the partition to have a leader that can write the commit marker.
	awaitsMarker bool

	gathering bool // the partition is in Publisher.gathering

	// The partition's identity as an idempotent producer. Its epoch can differ from the Publisher's; see nextEpoch.
	producerID int64
	epoch      int16
	sequence   int32 // for the next batch to be numbered

	resolving       bool // the head is poison and is being resolved
	awaitsRoom      bool // the head is poison and waits for room for a replacement
	pausedByParking bool // see parking.pauseLocked
	halted          *PoisonError
	stall           string // a Stall constant, or empty
	stalledSince    time.Time

	stallErr error
}

// sendable reports whether the head should be sent now, ignoring notBefore.
func (part *partition) sendable() bool {
	maySend := len(part.queue) > 0 && part.inFlight == nil && part.halted == nil && part.topic.outdatedAt.IsZero()

	// A small head waits for a flush so that it can grow. It cannot grow if it is sealed or has another batch behind it.
	return maySend && (part.due || part.unsentBytes >= sendThreshold || len(part.queue) > 1 || part.queue[0].sealed)
}

// delivers reports whether records for the partition can be expected to get through.
func (part *partition) delivers() bool {
	stalled := part.stall != "" && len(part.queue) > 0
	return part.leader != unknownLeader && !stalled
}

// openBatch returns the last batch if it is not sealed, or nil.
func (part *partition) openBatch() *batch {
	if n := len(part.queue); n > 0 && !part.queue[n-1].sealed {
		return part.queue[n-1]
	}
	return nil
}

// enqueue adds a batch after the others of its transaction. Only a replacement for a poison record can belong to an
// earlier transaction than the last batch.
func (part *partition) enqueue(b *batch) {
	i := len(part.queue)
	for i > 0 && part.queue[i-1].txnNum > b.txnNum {
		i--
	}
	part.queue = slices.Insert(part.queue, i, b)
}

// number assigns the head its producer id, epoch and sequence. A numbered batch keeps its numbers, so that the broker
// recognizes a resend. A partition without a producer id adopts current and epoch. If current is noProducer too, number
// returns false.
func (part *partition) number(b *batch, current int64, epoch int16) bool {
	if b.numbered {
		return true
	}

	if part.producerID == noProducer {
		if current == noProducer {
			return false
		}
		// Brokers count sequence numbers for each producer id and partition, starting at 0.
		part.producerID, part.epoch, part.sequence = current, epoch, 0
	}

	b.producerID, b.epoch, b.sequence = part.producerID, part.epoch, part.sequence
	b.numbered = true
	part.sequence = (part.sequence + int32(b.count)) & sequenceMask
	return true
}

// unnumber frees the sequence numbers of a batch that is known not to be in the log.
func (part *partition) unnumber(b *batch) {
	if b.numbered {
		part.sequence = b.sequence
		b.numbered = false
	}
}

// nextEpoch starts a new epoch for this partition alone. That needs no request: brokers keep the epoch per partition
// and accept a higher one at sequence 0. If newID is set or no epoch is left, nextEpoch drops the partition's producer
// id instead, and returns false.
func (part *partition) nextEpoch(newID bool) bool {
	for _, b := range part.queue {
		b.numbered = false // the next send numbers the batch under the new epoch
	}

	if newID || part.epoch >= lastEpoch || part.producerID == noProducer {
		part.producerID = noProducer
		return false
	}
	part.epoch++
	part.sequence = 0
	return true
}

// pop removes the head.
func (part *partition) pop() {
	part.queue = slices.Delete(part.queue, 0, 1)
}

// replaceHead puts several batches in the place of the head.
func (part *partition) replaceHead(parts []*batch) {
	part.queue = append(parts, part.queue[1:]...)
}
