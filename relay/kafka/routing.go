package kafka

import (
	"time"

	"outbox-relay/router"
)

// queueUnroutedLocked queues a record, in order, for a topic whose partitions cannot be used yet.
func (p *Publisher) queueUnroutedLocked(t *topic, rec *router.Record, layout entryLayout, tag entryTag) {
	p.refreshIfIdleLocked(t)
	var b *batch
	if n := len(t.unrouted); n > 0 {
		b = t.unrouted[n-1]
	}
	// Small batches let routing free their memory step by step.
	if b == nil || b.size > maxChunk || b.sealed || b.txnNum != tag.txnNum {
		b = &batch{openedAt: time.Now(), txnNum: tag.txnNum}
		t.addUnrouted(b)
	}
	layout.put(b.add(&p.chunks, layout.size, layout.bodySize, rec.TimestampMillis), rec, tag.seq, tag.origin)
	p.countAcceptedLocked(layout.size, tag.txnNum)
}

// reserveLocked returns n bytes for a record's entry at the end of a partition.
func (p *Publisher) reserveLocked(part *partition, txnNum uint32, n, bodySize int, millis int64) []byte {
	b := part.openBatch()
	if b == nil || b.txnNum != txnNum || !b.fits(bodySize, millis, min(part.topic.limits.maxMessage, p.opts.MaxBatch)) {
		b = &batch{openedAt: time.Now(), txnNum: txnNum, plainUpTo: min(smallBatch, part.topic.limits.maxMessage)}
		part.enqueue(b)
	}
	if part.sender == nil {
		p.refreshIfIdleLocked(part.topic)
	}
	before := b.size
	dst := b.add(&p.chunks, n, bodySize, millis)
	part.unsentBytes += b.size - before
	part.topic.routed++
	if part.halted != nil {
		p.haltedRecords++
		return dst
	}
	if !part.gathering {
		p.startGatheringLocked(part)
	}
	if part.unsentBytes >= sendThreshold {
		justCrossed := part.unsentBytes-(b.size-before) < sendThreshold
		if part.scheduled && justCrossed {
			part.sender.notify() // it was scheduled while below minPipelined
		}
		p.advanceLocked(part)
	}
	return dst
}

// startGatheringLocked adds a partition to the dirty list.
func (p *Publisher) startGatheringLocked(part *partition) {
	part.gathering = true
	p.gathering = append(p.gathering, gatheringPartition{part: part, at: p.acceptedBytes})
}

// flushOverdueLocked sends the records after which maxGatherBytes have been published. A busy stream has no Flush, and
// a rarely used partition must not wait for it to pause.
func (p *Publisher) flushOverdueLocked() {
	for p.gatheringHead < len(p.gathering) && p.acceptedBytes-p.gathering[p.gatheringHead].at > maxGatherBytes {
		p.flushOldestLocked()
	}
}

// flushAllLocked sends the records of all partitions on the dirty list.
func (p *Publisher) flushAllLocked() {
	for p.gatheringHead < len(p.gathering) {
		p.flushOldestLocked()
	}
}

func (p *Publisher) flushOldestLocked() {
	part := p.gathering[p.gatheringHead].part
	p.gathering[p.gatheringHead].part = nil
	p.gatheringHead++
	if p.gatheringHead == len(p.gathering) {
		p.gathering, p.gatheringHead = p.gathering[:0], 0
	}
	if p.gatheringHead > 256 && p.gatheringHead*2 > len(p.gathering) {
		n := copy(p.gathering, p.gathering[p.gatheringHead:])
		clear(p.gathering[n:])
		p.gathering, p.gatheringHead = p.gathering[:n], 0
	}
	part.gathering = false
	if part.unsentBytes > 0 {
		part.due = true
		p.advanceLocked(part)
	}
}

// advanceLocked moves a partition to its next state: resolving poison, joining the transaction, delayed or ready. It is
// safe to call after any change.
func (p *Publisher) advanceLocked(part *partition) {
	if len(part.queue) == 0 || part.inFlight != nil || part.halted != nil {
		return
	}
	if part.queue[0].txnNum != p.sendingTxn {
		return // Commit kicks it
	}
	if part.queue[0].poison != nil {
		p.schedulePoisonLocked(part)
		return
	}
	if part.joinedTxn != p.sendingTxn {
		p.joinTxnLocked(part)
		return
	}
	if part.sender == nil || part.scheduled || part.onHold || !part.sendable() {
		return
	}
	if !part.notBefore.IsZero() {
		if now := time.Now(); now.Before(part.notBefore) {
			p.delayLocked(part)
			return
		}
		part.notBefore = time.Time{}
	}
	part.scheduled = true
	part.sender.ready = append(part.sender.ready, part)
	part.sender.notify()
}

// delayLocked makes the clock kick a partition at its notBefore.
func (p *Publisher) delayLocked(part *partition) {
	if !part.delayed {
		part.delayed = true
		p.delayed = append(p.delayed, part)
	}
	p.clock.arm(part.notBefore)
}

// markHaltedLocked halts a partition permanently at its head.
func (p *Publisher) markHaltedLocked(part *partition, e *PoisonError) {
	part.halted = e
	for _, b := range part.queue {
		p.haltedRecords += b.count
		part.topic.unblock(b) // it will never be resolved
		p.forgetReplacementsLocked(b)
	}
	p.resumePoisonLocked()
	part.stall, part.stalledSince = StallPoison, time.Now()
	p.metrics.errors[classPoison].Inc()
	p.signalProgressLocked()
}

// signalProgressLocked wakes the goroutines that wait in Drain or Commit.
func (p *Publisher) signalProgressLocked() {
	if p.progressWaiters > 0 {
		close(p.progressed)
		p.progressed = make(chan struct{})
	}
}

// routeLocked moves a topic's waiting records to their partitions, in order.
func (p *Publisher) routeLocked(t *topic) {
	if len(t.parts) == 0 || t.limitsAt.IsZero() {
		return
	}
	if t.grownTo > 0 {
		if t.routed > 0 {
			return // records routed by the old count must go first, to keep each key's order
		}
		p.addPartitionsLocked(t, t.grownTo)
		t.grownTo = 0
	}
	now := time.Now()
	if t.checking && !t.fresh(now) {
		return
	}
	t.checking = false
	for len(t.unrouted) > 0 && !t.checking && t.blockers == 0 {
		b := t.unrouted[0]
		t.unrouted[0] = nil
		t.unrouted = t.unrouted[1:]
		if rest := p.routeBatchLocked(t, b, now); rest != nil {
			t.unrouted = append([]*batch{rest}, t.unrouted...)
		}
	}
	for _, part := range t.parts {
		if part.unsentBytes > 0 {
			part.due = true
			p.advanceLocked(part)
		}
	}
	p.wakePublishLocked()
}

// routeBatchLocked moves b's records to their partitions, releases b and returns those that must keep waiting. If stale
// metadata rejects a record, it and the rest wait for a refresh. If fresh metadata rejects one, the rest wait until it
// is resolved.
func (p *Publisher) routeBatchLocked(t *topic, b *batch, now time.Time) (rest *batch) {
	if b.alwaysPoison {
		p.queuePoisonBatchLocked(p.partitionForPoisonLocked(t, b.first()), b)
		return nil
	}
	for e := range b.entries() {
		if rest == nil && t.blockers == 0 && p.routeEntryLocked(t, e, b.txnNum, now) {
			continue
		}
		if rest == nil {
			rest = &batch{openedAt: b.openedAt, txnNum: b.txnNum}
		}
		rest.addCopy(&p.chunks, e)
	}
	b.release(&p.chunks)
	if rest != nil && t.blockers == 0 {
		t.checking = true
		p.scheduleRefreshLocked(t, 0)
	}
	return rest
}

// routeEntryLocked moves one record to its partition. It returns false if the record fails a check against stale
// metadata.
func (p *Publisher) routeEntryLocked(t *topic, e entry, txnNum uint32, now time.Time) bool {
	if p.origins[e.origin()].publishTime {
		e.setMillis(now.UnixMilli())
	}
	key, want := e.key(), e.partition()
	reason, err := t.check(key, e.bodySize(), e.millis(), want, now)
	if err == nil {
		part := t.choosePartition(p.opts.partitioner, e.orderingKey(), want, len(e))
		copy(p.reserveLocked(part, txnNum, len(e), e.bodySize(), e.millis()), e)
		return true
	}
	if !t.fresh(now) {
		return false
	}
	part := p.partitionForPoisonLocked(t, e)
	if part.halted != nil { // nothing more is sent from it
		copy(p.reserveLocked(part, txnNum, len(e), e.bodySize(), e.millis()), e)
		return true
	}
	b := &batch{openedAt: now, txnNum: txnNum, sealed: true, blocksTopic: true}
	t.blockers++
	b.addCopy(&p.chunks, e)
	b.poison = p.poisonOfEntryLocked(e, t.name, part.index, reason, err)
	if want != router.AnyPartition {
		b.poison.Partition = want
	}
	p.queuePoisonBatchLocked(part, b)
	return true
}

// partitionForPoisonLocked returns the partition in which a rejected record queues. A record that names a nonexistent
// partition queues in the first: it has to halt some partition, and in such a topic all records name theirs.
func (p *Publisher) partitionForPoisonLocked(t *topic, e entry) *partition {
	want := e.partition()
	if want < router.AnyPartition || int(want) >= len(t.parts) {
		return t.parts[0]
	}
	return t.choosePartition(p.opts.partitioner, e.orderingKey(), want, len(e))
}

// queuePoisonBatchLocked queues a batch of one rejected record in a partition.
func (p *Publisher) queuePoisonBatchLocked(part *partition, b *batch) {
	if b.poison.Partition == router.AnyPartition {
		b.poison.Partition = part.index
	}
	part.enqueue(b)
	part.unsentBytes += b.size
	part.topic.routed += b.count
	if part.halted != nil {
		p.haltedRecords += b.count
		return
	}
	p.advanceLocked(part)
}
