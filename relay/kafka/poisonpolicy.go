package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/router"
)

// Judgement says what to do with a poison record. The zero value halts its partition.
type Judgement struct {
	// Drop discards the record. Acked receives its sequence number as if it had been acknowledged.
	Drop bool
	// Instead replaces the record. It may go to any topic, and is acknowledged under the record's sequence number. The
	// publisher takes ownership of it.
	Instead *router.Record
}

// poisonHead is a poison record at the head of its partition, waiting to be resolved.
type poisonHead struct {
	part  *partition
	batch *batch // holds only this record, unless batch.parked is set
	err   *PoisonError
	rec   *router.Record // nil without Options.Judge
}

// errParked is the cause for a valid record whose key is parked.
var errParked = errors.New("an earlier record of the key is a dead letter")

// maxReplacements bounds how often a record is replaced, since a replacement may be rejected too.
const maxReplacements = 3

// The changes that countLetterLocked makes to the number of dead letters in flight.
const letterAccepted, letterWithdrawn = 1, -1

// Refuse queues a record that the caller has found to be poison. It reaches Options.Judge once everything before it in
// its partition is in the log, which keeps a key's dead letters in order. Refuse blocks like Publish.
//
// If there is no order to keep, because the record has no key or no valid topic or nothing waits before it, Refuse
// returns a [*PoisonError] and does not queue it.
func (p *Publisher) Refuse(ctx context.Context, rec *router.Record, seq uint64, reason string, cause error) error {
	layout := layoutOf(rec)
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	if err := p.awaitRoomLocked(ctx, layout.size); err != nil {
		return err
	}
	bad := p.poisonOfRecordLocked(reason, cause, rec, layout, seq)
	if rec.OrderingKey() == nil || router.CheckTopic([]byte(rec.Topic)) != nil {
		return bad
	}
	const alwaysPoison = true
	return p.queueRejectedLocked(rec, layout, bad, alwaysPoison)
}

// queueFailedCheckLocked queues a record that failed a check in Publish. It returns bad instead if there is no order to
// keep.
func (p *Publisher) queueFailedCheckLocked(rec *router.Record, layout entryLayout, bad *PoisonError) error {
	if bad.Reason == ReasonInvalidTopic {
		return bad
	}
	reason, _ := checkAlways(rec.Topic, layout.size, rec.TimestampMillis, rec.Partition)
	return p.queueRejectedLocked(rec, layout, bad, reason != "")
}

func (p *Publisher) queueRejectedLocked(
	rec *router.Record, layout entryLayout, bad *PoisonError, alwaysPoison bool,
) error {
	b := &batch{openedAt: time.Now(), txnNum: p.openTxn, sealed: true, alwaysPoison: alwaysPoison, poison: bad}
	layout.put(b.add(&p.chunks, layout.size, layout.bodySize, rec.TimestampMillis), rec, bad.Seq, p.originIndexLocked(rec))
	t := p.topicLocked(rec.Topic)
	if !t.routable() {
		p.refreshIfIdleLocked(t)
		t.addUnrouted(b)
		p.countAcceptedLocked(layout.size, b.txnNum)
		p.txn.countAcceptedLocked(layout.size)
		return nil
	}
	part := p.partitionForPoisonLocked(t, b.first())
	if len(part.queue) == 0 && !p.canParkLocked(t, b.first()) {
		b.release(&p.chunks)
		return bad
	}
	p.countAcceptedLocked(layout.size, b.txnNum)
	p.txn.countAcceptedLocked(layout.size)
	p.queuePoisonBatchLocked(part, b)
	return nil
}

// schedulePoisonLocked schedules a partition's poison head to be resolved when the lock is released. While replacements
// fill the buffer, it waits for room.
func (p *Publisher) schedulePoisonLocked(part *partition) {
	if part.resolving || part.awaitsRoom {
		return
	}
	if part.topic.isCheckpoint { // no poison policy may drop a checkpoint: the transaction would commit without it
		p.stopWithErrorLocked(&FatalError{Topic: part.topic.name, Partition: part.index, Err: part.queue[0].poison})
		return
	}
	// A rejected replacement must not wait for room: it would wait for itself.
	if p.replacements > 0 && p.chunks.used > p.opts.Window && !part.queue[0].first().isReplacement() {
		part.awaitsRoom = true
		p.awaitingRoom = append(p.awaitingRoom, part)
		return
	}
	part.resolving = true
	b := part.queue[0]
	head := poisonHead{part: part, batch: b, err: b.poison}
	if p.opts.Judge != nil {
		e := b.first()
		if b.parked {
			head.err = p.poisonOfEntryLocked(e, part.topic.name, part.index, ReasonParked, errParked)
		}
		head.rec = e.record(part.topic.name, p.origins[e.origin()])
	}
	p.poisons = append(p.poisons, head)
}

// resolvePoison applies Options.Judge to poison records. The lock is not held, and their partitions send nothing
// meanwhile. Poison records that become heads are handled in the same loop, since a whole backlog may be poison.
func (p *Publisher) resolvePoison(poisons []poisonHead) {
	for len(poisons) > 0 {
		head := poisons[0]
		poisons = poisons[1:]
		err := head.err
		for range maxReplacements {
			if p.opts.Judge == nil {
				break
			}
			judgement := p.opts.Judge(err, head.rec)
			if !judgement.Drop && judgement.Instead == nil {
				break
			}
			var more []poisonHead
			if more, err = p.applyJudgement(head, judgement); err == nil {
				poisons = append(poisons, more...)
				break
			}
			if errors.Is(err, ErrParkedKeys) {
				break
			}
			head.rec = judgement.Instead
		}
		if err != nil {
			poisons = append(poisons, p.halt(head, err)...)
		}
	}
}

// applyJudgement drops or replaces a poison record and returns the next ones to resolve. If the replacement is
// rejected, settle returns why and changes nothing.
func (p *Publisher) applyJudgement(poisoned poisonHead, judgement Judgement) ([]poisonHead, *PoisonError) {
	p.mu.Lock()
	part, b := poisoned.part, poisoned.batch
	if len(part.queue) == 0 || part.queue[0] != b { // the topic was re-created and its records redistributed
		part.resolving = false
		p.advanceLocked(part)
		return p.unlockAndTakePoisons(), nil
	}
	head := b.first()
	seq := head.seq()
	if k := p.parking; k != nil && !judgement.Drop {
		if full := k.checkLimitLocked(judgement.Instead); full != nil {
			p.mu.Unlock()
			e := *poisoned.err
			e.Err = fmt.Errorf("%w; %w", e.Err, full)
			return nil, &e
		}
	}
	if !judgement.Drop {
		if bad := p.replaceHeadLocked(part, judgement.Instead, seq); bad != nil {
			p.mu.Unlock()
			return nil, bad
		}
	}
	if head.isReplacement() {
		p.countLetterLocked(head.record(part.topic.name, p.origins[head.origin()]), head.origin(), letterWithdrawn)
	}
	part.resolving = false
	replaced := part.queue[0] != b
	if !replaced {
		part.topic.routed--
	}
	part.failures = 0
	if !b.parked {
		p.metrics.errors[classPoison].Inc()
	}
	if b.count > 1 {
		part.unsentBytes -= b.removeFirst(&p.chunks)
	} else {
		part.unsentBytes -= b.size
		if !replaced {
			part.pop()
		}
		p.forgetReplacementsLocked(b)
		part.topic.unblock(b)
		b.release(&p.chunks)
	}
	part.due = part.due || part.unsentBytes > 0
	t := part.topic
	p.resumePoisonLocked()
	if len(t.unrouted) > 0 || t.grownTo > 0 {
		p.routeLocked(t)
	}
	p.advanceLocked(part)
	p.wakePublishLocked()
	p.signalProgressLocked()
	more := p.unlockAndTakePoisons()
	if judgement.Drop {
		if p.txn == nil { // otherwise it counts at the commit
			p.ackMu.Lock()
			p.opts.Acked([]uint64{seq})
			p.ackMu.Unlock()
		}
		p.mu.Lock()
		p.countDoneLocked(1, b.txnNum) // only now: Drain must not return before Acked is called
		p.signalProgressLocked()
		p.mu.Unlock()
	}
	return more, nil
}

// replaceHeadLocked publishes rec in place of a partition's head. For another topic it is queued as usual. For the same
// topic it becomes the head, which keeps the key's order.
func (p *Publisher) replaceHeadLocked(part *partition, rec *router.Record, seq uint64) *PoisonError {
	layout, t := layoutOf(rec), part.topic
	tag := entryTag{seq: seq, origin: p.originIndexLocked(rec) | replacementBit, txnNum: part.queue[0].txnNum}
	if rec.Topic != t.name {
		if bad := p.acceptLocked(rec, layout, tag); bad != nil {
			return bad
		}
		p.replacements++
		p.countDoneLocked(1, tag.txnNum) // accept counted the replacement, so uncount the original
		p.flushAllLocked()
		p.countLetterLocked(rec, p.originIndexLocked(rec), letterAccepted)
		return nil
	}
	reason, err := checkAlways(t.name, layout.size, rec.TimestampMillis, rec.Partition)
	if now := time.Now(); err == nil && t.fresh(now) {
		reason, err = t.check(rec.Key, layout.bodySize, rec.TimestampMillis, rec.Partition, now)
	}
	if err != nil {
		return p.poisonOfRecordLocked(reason, err, rec, layout, seq)
	}
	b := &batch{openedAt: part.queue[0].openedAt, txnNum: tag.txnNum, sealed: true}
	layout.put(b.add(&p.chunks, layout.size, layout.bodySize, rec.TimestampMillis), rec, tag.seq, tag.origin)
	if part.queue[0].count > 1 { // the batch's other records are resolved after it
		part.queue = slices.Insert(part.queue, 0, b)
	} else {
		part.queue[0] = b
	}
	part.unsentBytes += b.size
	p.replacements++
	p.countLetterLocked(rec, p.originIndexLocked(rec), letterAccepted)
	return nil
}

// countLetterLocked tracks a replacement that parks its key: n is 1 when it is accepted and -1 when it is withdrawn.
func (p *Publisher) countLetterLocked(rec *router.Record, from uint32, delta int) {
	if p.parking != nil && p.origins[from].letterTopic == rec.Topic {
		p.parking.countInFlightLocked(rec, delta)
	}
}

// forgetReplacementsLocked subtracts the batch's replacement records from p.replacements.
func (p *Publisher) forgetReplacementsLocked(b *batch) {
	if p.replacements == 0 {
		return
	}
	for e := range b.entries() {
		if e.isReplacement() {
			p.replacements--
		}
	}
}

// resumePoisonLocked kicks the partitions whose poison heads waited for room.
func (p *Publisher) resumePoisonLocked() {
	for len(p.awaitingRoom) > 0 && (p.replacements == 0 || p.chunks.used <= p.opts.Window) {
		part := p.awaitingRoom[0]
		p.awaitingRoom = p.awaitingRoom[1:]
		part.awaitsRoom = false
		p.advanceLocked(part)
	}
}

// halt halts a partition at its head and calls Options.Poisoned. It returns the next poison records to resolve.
func (p *Publisher) halt(head poisonHead, e *PoisonError) []poisonHead {
	p.mu.Lock()
	p.unreportedHalts++
	p.markHaltedLocked(head.part, e)
	p.routeLocked(head.part.topic)
	more := p.unlockAndTakePoisons()
	p.opts.Logger.Error("partition halted at a poison record", "topic", e.Topic, "partition", e.Partition,
		"position", e.Position, "table", e.Table, "err", e)
	p.opts.Poisoned(e)
	p.mu.Lock()
	p.unreportedHalts--
	p.signalProgressLocked()
	return append(more, p.unlockAndTakePoisons()...)
}
