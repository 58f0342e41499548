package publisher

import (
	"errors"
	"fmt"
	"time"

	"outbox-relay/internal/support/async"
)

// A topic or a partition is stalled if its records cannot be delivered for now. The publisher keeps retrying them. It
// marks the stall so that Stats can report it, and so that the relay can recall the records before they fill the
// buffer.
//
// Most stalls are recognized by an error code or by metadata. This file also finds the other partitions that make no
// progress: those that keep failing for any reason, and those that wait without an error while other partitions are
// acknowledged.

// Reasons of a stalled topic, see [Stall].
const (
	StallMissing       = "missing"
	StallNotAuthorized = "not_authorized"
	StallNoLeader      = "no_leader"
	StallReplicas      = "not_enough_replicas"
	StallConfiguration = "configuration"
	StallCreation      = "creation_failed"
	StallProducerID    = "no_producer_id"
	StallPolicy        = "policy"
	StallPoison        = "poison"
	StallUnreachable   = "unreachable"
	StallFailing       = "failing" // for any other cause
)

const (
	// failuresBeforeStall is how often a partition's first batch may fail, for at least stallAfter, before it stalls.
	failuresBeforeStall = 3
	// leftBehindAfter is how long a partition may wait without any error while others are acknowledged.
	leftBehindAfter = 30 * time.Second
	// leftBehindEvery is how often the publisher looks for such partitions.
	leftBehindEvery = 5 * time.Second
)

var errLeftBehind = errors.New("it makes no progress while other partitions do")

// stallPartitionLocked marks a partition as stalled. Its cause is the error that was last passed to noteErrorLocked.
func (p *Publisher) stallPartitionLocked(part *partition, reason string, now time.Time) {
	part.stallErr = p.lastErr
	async.Notify(p.stalling)
	if part.stall == reason || part.stall == StallPoison {
		return
	}

	if part.stall == "" {
		part.stalledSince = now
	}
	part.stall = reason
	if part.topic.stalledParts(reason) == 1 { // log only the first partition with this reason
		p.opts.Logger.Warn("partition stalled",
			"topic", part.topic.name, "partition", part.index, "reason", reason, "err", p.lastErr)
	}
}

// markRecoveredLocked ends a partition's stall and its use of the slowConn.
func (p *Publisher) markRecoveredLocked(part *partition) {
	if part.awaitsReplicas {
		part.awaitsReplicas = false
		p.assignSenderLocked(part)
	}
	if part.stall != "" {
		part.stall = ""
		if part.topic.stalledParts("") == 0 {
			p.opts.Logger.Info("topic is no longer stalled", "topic", part.topic.name)
		}
	}
	part.topic.stall = ""
}

// stallTopicLocked marks a whole topic as stalled. err may be nil.
func (p *Publisher) stallTopicLocked(t *topic, reason string, err error, now time.Time) {
	t.stallErr = err
	async.Notify(p.stalling)
	if err != nil {
		p.noteErrorLocked(fmt.Errorf("topic %s: %w", t.name, err))
	}
	if t.markStalled(reason, now) {
		p.opts.Logger.Warn("topic stalled", "topic", t.name, "reason", reason)
	}
}

// endTopicStallLocked ends a topic's stall and retries its partitions at once.
func (p *Publisher) endTopicStallLocked(t *topic) {
	t.stall = ""
	p.opts.Logger.Info("topic is no longer stalled", "topic", t.name)
	for _, part := range t.parts {
		part.notBefore, part.failures = time.Time{}, 0
		p.advanceLocked(part)
	}
}

// waitedTooLong reports whether the partition's first batch has waited long enough to count as stalled.
func (part *partition) waitedTooLong(now time.Time) bool {
	return len(part.queue) > 0 && now.Sub(part.queue[0].openedAt) > stallAfter
}

// countFailureLocked counts a failed attempt to send a partition's head, and stalls the partition if the failures
// persist. It does not overwrite a more specific reason for a stall.
func (p *Publisher) countFailureLocked(part *partition, now time.Time) {
	part.failures++
	if part.failures == 1 {
		part.failingSince = now
	}
	persistent := part.failures >= failuresBeforeStall && now.Sub(part.failingSince) > stallAfter
	if persistent && (part.stall == "" || part.stall == StallFailing) {
		p.stallPartitionLocked(part, StallFailing, now)
	}
}

// stallLeftBehindLocked stalls the topics and partitions that have waited for leftBehindAfter while others were
// acknowledged. It is called at acknowledgements. Without any, the whole relay is stuck, and nothing is left behind.
func (p *Publisher) stallLeftBehindLocked(now time.Time) {
	if now.Sub(p.leftBehindCheckAt) < leftBehindEvery {
		return
	}
	if now.Sub(p.leftBehindCheckAt) > 2*leftBehindEvery {
		p.flowingSince = now // after an outage or a pause, everything has waited
	}
	p.leftBehindCheckAt = now

	old := func(at time.Time) bool { return now.Sub(at) > leftBehindAfter }
	if !old(p.flowingSince) {
		return
	}
	// A batch of the next transaction waits for Commit, which is no fault of its partition.
	waits := func(queue []*batch) bool {
		return len(queue) > 0 && queue[0].txnNum == p.sendingTxn && old(queue[0].openedAt)
	}

	for _, t := range p.topics {
		if t.stall != "" {
			continue
		}
		if t.routed == 0 && waits(t.unrouted) {
			p.stallTopicLocked(t, StallFailing, errLeftBehind, now)
		}
		for _, part := range t.parts {
			// In a backlog, a partition can wait long for its turn at a broker that is responding.
			inTurn := (part.scheduled || part.inFlight != nil) && part.sender != nil && !old(part.sender.respondedAt)
			if part.stall == "" && !inTurn && old(part.ackedAt) && waits(part.queue) {
				p.noteErrorLocked(errLeftBehind)
				p.stallPartitionLocked(part, StallFailing, now)
			}
		}
	}
}
