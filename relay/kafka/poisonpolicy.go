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

// poisoned is a poison record at the head of its partition, waiting to be resolved.
type poisoned struct {
	part  *partition
	batch *batch // holds only this record, unless batch.parked is set
	err   *PoisonError
	rec   *router.Record // nil without Options.Judge
}

// errParked is the cause for a valid record whose key is parked.
var errParked = errors.New("an earlier record of the key is a dead letter")

// maxReplacements bounds how often a record is replaced, since a replacement may be rejected too.
const maxReplacements = 3

// Refuse queues a record that the caller has found to be poison. It reaches Options.Judge once everything before it in
// its partition is in the log, which keeps a key's dead letters in order. Refuse blocks like Publish.
//
// If there is no order to keep, because the record has no key or no valid topic or nothing waits before it, Refuse
// returns a [*PoisonError] and does not queue it.
func (p *Publisher) Refuse(ctx context.Context, rec *router.Record, seq uint64, reason string, cause error) error {
	s := shapeOf(rec)
	p.mu.Lock()
	defer p.unlock()
	if err := p.waitRoom(ctx, s.size); err != nil {
		return err
	}
	bad := p.poison(reason, cause, rec, s, seq)
	if rec.OrderingKey() == nil || router.CheckTopic([]byte(rec.Topic)) != nil {
		return bad
	}
	return p.keepRefused(rec, s, bad, true)
}

// queueRefused queues a record that failed a check in Publish. It returns bad instead if there is no order to keep.
func (p *Publisher) queueRefused(rec *router.Record, s shape, bad *PoisonError) error {
	if bad.Reason == ReasonInvalidTopic {
		return bad
	}
	reason, _ := checkAlways(rec.Topic, s.size, rec.TimestampMillis, rec.Partition)
	return p.keepRefused(rec, s, bad, reason != "")
}

func (p *Publisher) keepRefused(rec *router.Record, s shape, bad *PoisonError, final bool) error {
	b := &batch{openedAt: time.Now(), txnNum: p.txnNum, sealed: true, final: final, poison: bad}
	s.put(b.add(&p.chunks, s.size, s.body, rec.TimestampMillis), rec, bad.Seq, p.origin(rec))
	t := p.topic(rec.Topic)
	if !t.open() {
		p.refreshIfIdle(t)
		t.wait(b)
		p.count(s.size, b.txnNum)
		p.txn.grew(s.size)
		return nil
	}
	part := p.partitionOf(t, b.first())
	if len(part.queue) == 0 && !p.parks(t, b.first()) {
		b.release(&p.chunks)
		return bad
	}
	p.count(s.size, b.txnNum)
	p.txn.grew(s.size)
	p.append(part, b)
	return nil
}

// queuePoison schedules a partition's poison head to be resolved when the lock is released. While replacements fill the
// buffer, it waits for room.
func (p *Publisher) queuePoison(part *partition) {
	if part.resolving || part.waiting {
		return
	}
	if part.topic.own { // no poison policy may drop a checkpoint: the transaction would commit without it
		p.die(&FatalError{Topic: part.topic.name, Partition: part.index, Err: part.queue[0].poison})
		return
	}
	// A rejected replacement must not wait for room: it would wait for itself.
	if p.replacements > 0 && p.chunks.used > p.o.Window && !part.queue[0].first().isReplacement() {
		part.waiting = true
		p.awaitingRoom = append(p.awaitingRoom, part)
		return
	}
	part.resolving = true
	b := part.queue[0]
	x := poisoned{part: part, batch: b, err: b.poison}
	if p.o.Judge != nil {
		e := b.first()
		if b.parked {
			x.err = p.poisonOf(e, part.topic.name, part.index, ReasonParked, errParked)
		}
		x.rec = e.record(part.topic.name, p.origins[e.origin()])
	}
	p.poisons = append(p.poisons, x)
}

// resolvePoison applies Options.Judge to poison records. The lock is not held, and their partitions send nothing
// meanwhile. Poison records that become heads are handled in the same loop, since a whole backlog may be poison.
func (p *Publisher) resolvePoison(poisons []poisoned) {
	for len(poisons) > 0 {
		x := poisons[0]
		poisons = poisons[1:]
		err := x.err
		for range maxReplacements {
			if p.o.Judge == nil {
				break
			}
			j := p.o.Judge(err, x.rec)
			if !j.Drop && j.Instead == nil {
				break
			}
			var more []poisoned
			if more, err = p.settle(x, j); err == nil {
				poisons = append(poisons, more...)
				break
			}
			if errors.Is(err, ErrParkedKeys) {
				break
			}
			x.rec = j.Instead
		}
		if err != nil {
			poisons = append(poisons, p.halt(x, err)...)
		}
	}
}

// settle drops or replaces a poison record and returns the next ones to resolve. If the replacement is rejected, settle
// returns why and changes nothing.
func (p *Publisher) settle(x poisoned, j Judgement) ([]poisoned, *PoisonError) {
	p.mu.Lock()
	part, b := x.part, x.batch
	if len(part.queue) == 0 || part.queue[0] != b { // the topic was re-created and its records redistributed
		part.resolving = false
		p.kick(part)
		return p.release(), nil
	}
	head := b.first()
	seq := head.seq()
	if k := p.parking; k != nil && !j.Drop {
		if full := k.full(j.Instead); full != nil {
			p.mu.Unlock()
			e := *x.err
			e.Err = fmt.Errorf("%w; %w", e.Err, full)
			return nil, &e
		}
	}
	if !j.Drop {
		if bad := p.replace(part, j.Instead, seq); bad != nil {
			p.mu.Unlock()
			return nil, bad
		}
	}
	if head.isReplacement() {
		p.countLetter(head.record(part.topic.name, p.origins[head.origin()]), head.origin(), -1)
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
		part.pending -= b.shift(&p.chunks)
	} else {
		part.pending -= b.size
		if !replaced {
			part.pop()
		}
		p.forgetReplacements(b)
		part.topic.unblock(b)
		b.release(&p.chunks)
	}
	part.due = part.due || part.pending > 0
	t := part.topic
	p.resumePoison()
	if len(t.unrouted) > 0 || t.grown > 0 {
		p.route(t)
	}
	p.kick(part)
	p.wakePublish()
	p.progress()
	more := p.release()
	if j.Drop {
		if p.txn == nil { // otherwise it counts at the commit
			p.ackMu.Lock()
			p.o.Acked([]uint64{seq})
			p.ackMu.Unlock()
		}
		p.mu.Lock()
		p.countDone(1, b.txnNum) // only now: Drain must not return before Acked is called
		p.progress()
		p.mu.Unlock()
	}
	return more, nil
}

// replace publishes rec in place of a partition's head. For another topic it is queued as usual. For the same topic it
// becomes the head, which keeps the key's order.
func (p *Publisher) replace(part *partition, rec *router.Record, seq uint64) *PoisonError {
	s, t := shapeOf(rec), part.topic
	m := mark{seq, p.origin(rec) | replacementBit, part.queue[0].txnNum}
	if rec.Topic != t.name {
		if bad := p.accept(rec, s, m); bad != nil {
			return bad
		}
		p.replacements++
		p.countDone(1, m.txnNum) // accept counted the replacement, so uncount the original
		p.flushAll()
		p.countLetter(rec, p.origin(rec), 1)
		return nil
	}
	reason, err := checkAlways(t.name, s.size, rec.TimestampMillis, rec.Partition)
	if now := time.Now(); err == nil && t.fresh(now) {
		reason, err = t.check(rec.Key, s.body, rec.TimestampMillis, rec.Partition, now)
	}
	if err != nil {
		return p.poison(reason, err, rec, s, seq)
	}
	b := &batch{openedAt: part.queue[0].openedAt, txnNum: m.txnNum, sealed: true}
	s.put(b.add(&p.chunks, s.size, s.body, rec.TimestampMillis), rec, m.seq, m.from)
	if part.queue[0].count > 1 { // the batch's other records are resolved after it
		part.queue = slices.Insert(part.queue, 0, b)
	} else {
		part.queue[0] = b
	}
	part.pending += b.size
	p.replacements++
	p.countLetter(rec, p.origin(rec), 1)
	return nil
}

// countLetter tracks a replacement that parks its key: n is 1 when it is accepted and -1 when it is withdrawn.
func (p *Publisher) countLetter(rec *router.Record, from uint32, n int) {
	if p.parking != nil && p.origins[from].letters == rec.Topic {
		p.parking.sent(rec, n)
	}
}

// forgetReplacements subtracts the batch's replacement records from p.replacements.
func (p *Publisher) forgetReplacements(b *batch) {
	if p.replacements == 0 {
		return
	}
	for e := range b.entries() {
		if e.isReplacement() {
			p.replacements--
		}
	}
}

// resumePoison kicks the partitions whose poison heads waited for room.
func (p *Publisher) resumePoison() {
	for len(p.awaitingRoom) > 0 && (p.replacements == 0 || p.chunks.used <= p.o.Window) {
		part := p.awaitingRoom[0]
		p.awaitingRoom = p.awaitingRoom[1:]
		part.waiting = false
		p.kick(part)
	}
}

// halt halts a partition at its head and calls Options.Poisoned. It returns the next poison records to resolve.
func (p *Publisher) halt(x poisoned, e *PoisonError) []poisoned {
	p.mu.Lock()
	p.reporting++
	p.haltPart(x.part, e)
	p.route(x.part.topic)
	more := p.release()
	p.o.Logger.Error("partition halted at a poison record", "topic", e.Topic, "partition", e.Partition,
		"position", e.Position, "table", e.Table, "err", e)
	p.o.Poisoned(e)
	p.mu.Lock()
	p.reporting--
	p.progress()
	return append(more, p.release()...)
}
