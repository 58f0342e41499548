package publisher

import (
	"slices"
	"time"

	"outbox-relay/router"
)

// This file takes a record from Publish to a sender: it queues the record in a partition, lets more records gather, and
// then makes the partition ready.
//
// A record's partition cannot always be chosen at once, for example before the topic's first metadata. The record then
// waits in topic.unrouted. All later records of the topic wait there too, because they must not overtake it.

// queueUnroutedLocked queues a record for a topic that is not routable. routeLocked chooses its partition later.
func (p *Publisher) queueUnroutedLocked(t *topic, rec *router.Record, layout entryLayout, tag entryTag) {
	p.refreshIfIdleLocked(t)

	var b *batch
	if n := len(t.unrouted); n > 0 {
		b = t.unrouted[n-1]
	}
	// Routing copies the records and then frees their batch. Small batches keep the memory for both copies small.
	if b == nil || b.size > maxGrownChunk || b.sealed || b.txnNum != tag.txnNum {
		b = &batch{openedAt: time.Now(), txnNum: tag.txnNum}
		t.addUnrouted(b)
	}
	layout.put(b.add(&p.chunks, layout.size, layout.bodySize, rec.TimestampMillis), rec, tag.seq, tag.origin)
	p.countAcceptedLocked(layout.size, tag.txnNum)
}

// reserveLocked returns n bytes at the end of a partition's queue. The caller must write the entry into them before it
// releases the lock, because the partition's sender may already have been woken.
func (p *Publisher) reserveLocked(part *partition, txnNum uint32, n, bodySize int, millis int64) []byte {
	// A batch belongs to one transaction. Its size is limited before compression, so it fits however badly it compresses.
	b := part.openBatch()
	if b == nil || b.txnNum != txnNum || !b.fits(bodySize, millis, min(part.topic.limits.maxMessage, p.opts.MaxBatch)) {
		b = &batch{openedAt: time.Now(), txnNum: txnNum, plainUpTo: min(smallBatch, part.topic.limits.maxMessage)}
		part.enqueue(b)
	}
	if part.sender == nil { // only new metadata can show the partition's leader
		p.refreshIfIdleLocked(part.topic)
	}

	before := b.size
	dst := b.add(&p.chunks, n, bodySize, millis)
	part.unsentBytes += b.size - before
	part.topic.routed++

	// A halted partition sends nothing more. Its records are counted separately, so that Drain does not wait for them.
	if part.halted != nil {
		p.haltedRecords++
		return dst
	}

	// The record waits for more records until a flush, or until the partition has enough bytes to be sent without one.
	if !part.gathering {
		p.startGatheringLocked(part)
	}
	if part.unsentBytes >= sendThreshold {
		justCrossed := part.unsentBytes-(b.size-before) < sendThreshold
		if part.scheduled && justCrossed {
			// The sender may have left this ready partition waiting for a response, because the request would have been small.
			// advanceLocked does not wake the sender for a partition that is already scheduled.
			part.sender.notify()
		}
		p.advanceLocked(part)
	}
	return dst
}

// startGatheringLocked adds a partition to those that the next flush sends.
func (p *Publisher) startGatheringLocked(part *partition) {
	part.gathering = true
	p.gathering = append(p.gathering, gatheringPartition{part: part, at: p.acceptedBytes})
}

// flushOverdueLocked flushes the partitions that have been gathering while more than maxGatherBytes were accepted. The
// caller may never call Flush during a busy stream, and a rarely used partition must not wait for the stream to pause.
func (p *Publisher) flushOverdueLocked() {
	for p.gatheringHead < len(p.gathering) && p.acceptedBytes-p.gathering[p.gatheringHead].at > maxGatherBytes {
		p.flushOldestLocked()
	}
}

// flushAllLocked flushes all gathering partitions.
func (p *Publisher) flushAllLocked() {
	for p.gatheringHead < len(p.gathering) {
		p.flushOldestLocked()
	}
}

// flushOldestLocked lets the partition that has been gathering longest be sent, however few bytes it has.
func (p *Publisher) flushOldestLocked() {
	part := p.gathering[p.gatheringHead].part
	p.gathering[p.gatheringHead].part = nil
	p.gatheringHead++

	// The slice is a queue whose array is reused, so that Publish does not allocate. In a busy stream the queue may never
	// become empty, so it is also moved to the front once more than half of it has been flushed.
	if p.gatheringHead == len(p.gathering) {
		p.gathering, p.gatheringHead = p.gathering[:0], 0
	}
	if p.gatheringHead > 256 && p.gatheringHead*2 > len(p.gathering) {
		p.gathering, p.gatheringHead = slices.Delete(p.gathering, 0, p.gatheringHead), 0
	}

	part.gathering = false
	if part.unsentBytes > 0 { // the records may have been sent without a flush
		part.due = true
		p.advanceLocked(part)
	}
}

// advanceLocked takes the next step for a partition's head, if any is possible. Usually that is to hand the partition
// to its sender. A needless call is harmless, so any code that may have removed an obstacle calls it.
func (p *Publisher) advanceLocked(part *partition) {
	// A partition has at most one batch in flight, so that a resend can never land after a later batch.
	if len(part.queue) == 0 || part.inFlight != nil || part.halted != nil {
		return
	}

	if part.queue[0].txnNum != p.sendingTxn {
		return // Commit advances the partition when the head's transaction begins
	}
	if part.queue[0].poison != nil {
		p.schedulePoisonLocked(part)
		return
	}
	// Kafka requires a partition to be added to a transaction before its first batch. Without transactions, both numbers
	// are 0.
	if part.joinedTxn != p.sendingTxn {
		p.joinTxnLocked(part)
		return
	}

	// Whatever removes one of these obstacles, such as new metadata or a flush, calls advanceLocked again.
	if part.sender == nil || part.scheduled || part.pausedByParking || !part.sendable() {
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

// delayLocked makes the clock advance a partition at its notBefore.
func (p *Publisher) delayLocked(part *partition) {
	if !part.delayed {
		part.delayed = true
		p.delayed = append(p.delayed, part)
	}
	p.clock.arm(part.notBefore)
}

// routeLocked moves a topic's unrouted records to their partitions, in order, as far as the topic's state allows.
func (p *Publisher) routeLocked(t *topic) {
	if len(t.parts) == 0 || t.limitsAt.IsZero() { // no record can be checked yet
		return
	}

	// More partitions map a key to a different partition. The key's new records could overtake those that wait in its old
	// partition, so the new count is used only when all routed records have been acknowledged.
	if t.grownTo > 0 {
		if t.routed > 0 {
			return
		}
		p.addPartitionsLocked(t, t.grownTo)
		t.grownTo = 0
	}

	// A record that failed a check on stale metadata is checked again only once the refresh has arrived.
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

	// These records have waited already, and the caller's Flush may have come while they were unrouted.
	for _, part := range t.parts {
		if part.unsentBytes > 0 {
			part.due = true
			p.advanceLocked(part)
		}
	}
	p.wakePublishLocked()
}

// routeBatchLocked moves the records of b to their partitions, and takes ownership of b. It returns the records that
// must keep waiting, or nil. If a record fails a check against stale metadata, that record and the later ones wait for
// a refresh. If the metadata is fresh, the later ones wait until the poison record is resolved.
func (p *Publisher) routeBatchLocked(t *topic, b *batch, now time.Time) (rest *batch) {
	if b.alwaysPoison {
		p.queuePoisonBatchLocked(p.partitionForPoisonLocked(t, b.first()), b)
		return nil
	}

	// Once one record has to stay, all later ones go to rest too, which keeps their order.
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

	// No poison record blocks the topic, so routing stopped because the metadata is stale.
	if rest != nil && t.blockers == 0 {
		t.checking = true
		p.scheduleRefreshLocked(t, 0)
	}
	return rest
}

// routeEntryLocked moves one record to its partition. It returns false if the record fails a check against stale
// metadata.
func (p *Publisher) routeEntryLocked(t *topic, e entry, txnNum uint32, now time.Time) bool {
	key, want := e.key(), e.partition()
	millis := t.timestampToSend(p.origins[e.origin()].stamping, e.millis(), now)
	reason, err := t.check(key, e.bodySize(), millis, want, now)
	if err == nil {
		part := t.choosePartition(p.opts.partitioner, e.orderingKey(), want, len(e))
		copy(p.reserveLocked(part, txnNum, len(e), e.bodySize(), e.millis()), e)
		return true
	}
	if !t.fresh(now) {
		return false
	}

	// The record is poison. It still queues in its partition, so that it is resolved after the earlier records of its key.
	part := p.partitionForPoisonLocked(t, e)
	if part.halted != nil { // the record will never be resolved, so it must not block the topic
		copy(p.reserveLocked(part, txnNum, len(e), e.bodySize(), e.millis()), e)
		return true
	}

	b := &batch{openedAt: now, txnNum: txnNum, sealed: true, blocksTopic: true}
	t.blockers++
	b.addCopy(&p.chunks, e)
	b.poison = p.poisonOfEntryLocked(e, t.name, part.index, reason, err)
	if want != router.AnyPartition {
		b.poison.Partition = want // report the partition that the record names, even if that does not exist
	}
	p.queuePoisonBatchLocked(part, b)
	return true
}

// partitionForPoisonLocked returns the partition in which a rejected record queues. A record that names a nonexistent
// partition needs some partition that it can halt, and gets partition 0. The records of such a topic name their
// partitions, so its key does not point to a better one.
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
