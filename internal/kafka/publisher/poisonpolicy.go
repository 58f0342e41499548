package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// A poison record is one that Kafka can never accept. Hooks.Judge decides whether it is dropped, is replaced (usually
// by a dead letter), or halts its partition. That decision is called resolving the record.
//
// A record is resolved only when it is the head of its partition. If it were resolved earlier, its dead letter could
// overtake the earlier records of its key.

// poisonHead is a poison record at the head of its partition, waiting to be resolved.
type poisonHead struct {
	part  *partition
	batch *batch // holds only this record, unless batch.parked is set
	err   *PoisonError
	rec   *router.Record // nil without Hooks.Judge
}

// errParked is the cause for a valid record whose key is parked.
var errParked = errors.New("an earlier record of the key is a dead letter")

// maxReplacements bounds how often a record is replaced, since a replacement may be rejected too.
const maxReplacements = 3

// The changes that countLetterLocked makes to the number of dead letters in flight.
const letterAccepted, letterWithdrawn = 1, -1

// Refuse queues a record that the caller has found to be poison. It reaches Hooks.Judge once everything before it in
// its partition is in the log, which keeps a key's dead letters in order. Refuse blocks like Publish.
//
// If there is no order to keep, because the record has no key or no valid topic or nothing waits before it, Refuse
// returns cause and does not queue the record.
func (p *Publisher) Refuse(ctx context.Context, rec *router.Record, seq uint64, cause *poison.Poison) error {
	bad, err := p.enqueueRefused(ctx, rec, seq, cause)
	if bad != nil {
		return p.opts.poisonOf(bad)
	}
	return err
}

// enqueueRefused is the part of Refuse that needs the lock. Its results are like those of enqueue.
func (p *Publisher) enqueueRefused(
	ctx context.Context, rec *router.Record, seq uint64, cause *poison.Poison,
) (*PoisonError, error) {
	layout := layoutOf(rec)
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()

	if err := p.awaitRoomLocked(ctx, layout.size); err != nil {
		return nil, err
	}

	bad := p.poisonOfRecordLocked(cause.Reason, cause, rec, layout, seq)
	if rec.OrderingKey() == nil || router.CheckTopic([]byte(rec.Topic)) != nil {
		return bad, nil
	}

	// The publisher cannot repeat the caller's check, so no new metadata can make the record valid.
	const alwaysPoison = true
	return p.queueRejectedLocked(rec, layout, bad, alwaysPoison), nil
}

// queueFailedCheckLocked queues a record that failed a check in Publish. It returns bad instead if there is no order to
// keep.
func (p *Publisher) queueFailedCheckLocked(rec *router.Record, layout entryLayout, bad *PoisonError) *PoisonError {
	if bad.Reason == ReasonInvalidTopic {
		return bad
	}
	reason, _ := checkAlways(rec.Topic, layout.size, rec.TimestampMillis, rec.Partition)
	alwaysPoison := reason != ""
	return p.queueRejectedLocked(rec, layout, bad, alwaysPoison)
}

// queueRejectedLocked queues a poison record in a batch of its own, so that it is resolved in its turn. It returns bad
// instead if the record need not wait for anything.
func (p *Publisher) queueRejectedLocked(
	rec *router.Record, layout entryLayout, bad *PoisonError, alwaysPoison bool,
) *PoisonError {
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

	// With an empty queue, no earlier record can be overtaken. A record that can be parked is queued all the same, because
	// only a dead letter that comes from Hooks.Judge parks a key.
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

// schedulePoisonLocked arranges for a partition's poison head to be resolved when the lock is released.
func (p *Publisher) schedulePoisonLocked(part *partition) {
	if part.resolving || part.awaitsRoom {
		return
	}
	if part.topic.isCheckpoint { // no poison policy may drop a checkpoint: the transaction would commit without it
		p.stopWithErrorLocked(&FatalError{Topic: part.topic.name, Partition: part.index, Err: part.queue[0].poison})
		return
	}

	// Replacements are accepted even if the buffer is full, and dead letters are larger than their records. To bound the
	// memory, the head waits until earlier replacements have been acknowledged. A rejected replacement must not wait,
	// because it would wait for itself.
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
		if b.parked { // the batch may have several records, and its own error is only a placeholder
			head.err = p.poisonOfEntryLocked(e, part.topic.name, part.index, poison.ReasonParked, errParked)
		}
		head.rec = e.record(part.topic.name, p.origins[e.origin()])
	}
	p.poisons = append(p.poisons, head)
}

// resolvePoison passes poison records to Hooks.Judge, and drops them, replaces them or halts their partitions. The
// caller must not hold the lock. The partitions send nothing meanwhile.
//
// Resolving one record can make the next poison record a head. That record joins the loop instead of causing a
// recursive call, because a whole backlog may be poison.
func (p *Publisher) resolvePoison(poisons []poisonHead) {
	for len(poisons) > 0 {
		head := poisons[0]
		poisons = poisons[1:]

		// err stays set until the record is dropped or replaced.
		err := head.err
		for range maxReplacements {
			if p.opts.Judge == nil {
				break
			}
			instead, drop := p.opts.Judge(p.opts.poisonOf(err), head.rec)
			if !drop && instead == nil {
				break
			}

			var more []poisonHead
			if more, err = p.applyJudgement(head, instead, drop); err == nil {
				poisons = append(poisons, more...)
				break
			}

			// A replacement that is poison goes back to Judge, but another replacement cannot help against the limit on keys.
			if errors.Is(err, ErrParkedKeys) {
				break
			}
			head.rec = instead
		}

		if err != nil {
			poisons = append(poisons, p.halt(head, err)...)
		}
	}
}

// applyJudgement drops a poison record or replaces it with instead, and returns the next ones to resolve. If the
// replacement is rejected, applyJudgement returns the reason and changes nothing.
func (p *Publisher) applyJudgement(
	poisoned poisonHead, instead *router.Record, drop bool,
) ([]poisonHead, *PoisonError) {
	p.mu.Lock()
	part, b := poisoned.part, poisoned.batch
	if len(part.queue) == 0 || part.queue[0] != b { // the topic was re-created and its records redistributed
		part.resolving = false
		p.advanceLocked(part)
		return p.unlockAndTakePoisons(), nil
	}

	head := b.first()
	seq := head.seq()
	if k := p.parking; k != nil && !drop {
		if full := k.checkLimitLocked(instead); full != nil {
			p.mu.Unlock()
			e := *poisoned.err
			e.Err = fmt.Errorf("%w; %w", e.Err, full)
			return nil, &e
		}
	}
	if !drop {
		if bad := p.replaceHeadLocked(part, instead, seq); bad != nil {
			p.mu.Unlock()
			return nil, bad
		}
	}

	// If the poison record is itself a dead letter, it will never be acknowledged, and must not keep its key parked.
	if head.isReplacement() {
		p.countLetterLocked(head.record(part.topic.name, p.origins[head.origin()]), head.origin(), letterWithdrawn)
	}

	// Remove the poison record. A replacement for the same topic has taken its place in the queue and in topic.routed.
	part.resolving = false
	replaced := part.queue[0] != b
	if !replaced {
		part.topic.routed--
	}
	part.failures = 0
	if !b.parked { // a parked record is valid, so it is not counted as an error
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

	// Restart whatever was waiting behind the record.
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

	if drop {
		if p.txn == nil { // otherwise it counts at the commit
			p.ackMu.Lock()
			p.opts.Acked([]uint64{seq})
			p.ackMu.Unlock()
		}
		p.mu.Lock()
		// The record counts as done only after Acked has returned, so that Drain cannot return before that.
		p.countDoneLocked(1, b.txnNum)
		p.signalProgressLocked()
		p.mu.Unlock()
	}
	return more, nil
}

// replaceHeadLocked publishes rec in place of the first record of a partition's head, which the caller then removes. A
// replacement for another topic is queued as usual. One for the same topic becomes the head, which keeps the key's
// order.
func (p *Publisher) replaceHeadLocked(part *partition, rec *router.Record, seq uint64) *PoisonError {
	layout, t := layoutOf(rec), part.topic
	// The replacement is acknowledged under the record's sequence number, and is committed in the record's transaction.
	tag := entryTag{seq: seq, origin: p.originIndexLocked(rec) | replacementBit, txnNum: part.queue[0].txnNum}

	if rec.Topic != t.name {
		if bad := p.acceptLocked(rec, layout, tag); bad != nil {
			return bad
		}
		p.replacements++
		p.countDoneLocked(1, tag.txnNum) // acceptLocked has counted the replacement, so the original is done
		p.flushAllLocked()
		p.countLetterLocked(rec, p.originIndexLocked(rec), letterAccepted)
		return nil
	}

	// The replacement keeps its place, so it cannot wait in unrouted for a refresh. If the metadata is stale, the broker
	// decides.
	reason, err := checkAlways(t.name, layout.size, rec.TimestampMillis, rec.Partition)
	if now := time.Now(); err == nil && t.fresh(now) {
		millis := t.timestampToSend(p.origins[tag.origin&^replacementBit].stamping, rec.TimestampMillis, now)
		reason, err = t.check(rec.Key, layout.bodySize, millis, rec.Partition, now)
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

// countLetterLocked counts a replacement as letterAccepted or letterWithdrawn, if it is a dead letter that parks its
// key.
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

// resumePoisonLocked advances the partitions whose poison heads waited for room, as long as there is room.
func (p *Publisher) resumePoisonLocked() {
	for len(p.awaitingRoom) > 0 && (p.replacements == 0 || p.chunks.used <= p.opts.Window) {
		part := p.awaitingRoom[0]
		p.awaitingRoom = p.awaitingRoom[1:]
		part.awaitsRoom = false
		p.advanceLocked(part)
	}
}

// halt halts a partition at its head and calls Hooks.Poisoned. It returns the next poison records to resolve.
func (p *Publisher) halt(head poisonHead, e *PoisonError) []poisonHead {
	p.mu.Lock()
	p.unreportedHalts++ // keeps Drain waiting until Poisoned has returned
	p.markHaltedLocked(head.part, e)
	p.routeLocked(head.part.topic)
	more := p.unlockAndTakePoisons()

	p.opts.Logger.Error("partition halted at a poison record", "topic", e.Topic, "partition", e.Partition,
		"position", e.Position, "table", e.Table, "err", e)
	p.opts.Poisoned(p.opts.poisonOf(e))

	p.mu.Lock()
	p.unreportedHalts--
	p.signalProgressLocked()
	return append(more, p.unlockAndTakePoisons()...)
}

// markHaltedLocked halts a partition permanently at its head. Its records stay in the buffer, so nothing may go on
// waiting for them to be resolved or acknowledged.
func (p *Publisher) markHaltedLocked(part *partition, e *PoisonError) {
	part.halted = e
	for _, b := range part.queue {
		p.haltedRecords += b.count
		part.topic.unblock(b)
		p.forgetReplacementsLocked(b)
	}
	p.resumePoisonLocked()

	part.stall, part.stalledSince = StallPoison, time.Now()
	p.metrics.errors[classPoison].Inc()
	p.signalProgressLocked()
}
