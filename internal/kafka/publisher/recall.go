package publisher

import (
	"slices"

	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

// A stalled partition would fill the buffer, and Publish would then block for all topics. So the relay recalls the
// partition's records and keeps them elsewhere. The methods of isolator are documented in [sink.Isolator].

// Isolator returns the view of p through which a relay isolates stalled topics. Under transactions, Recall must not be
// called.
func (p *Publisher) Isolator() sink.Isolator { return isolator{p} }

type isolator struct{ p *Publisher }

func (i isolator) Stalling() <-chan struct{} { return i.p.stalling }

func (i isolator) PartitionOf(rec *router.Record, n int32) int32 { return i.p.opts.PartitionOf(rec, n) }

func (i isolator) Stalls() (stalls []sink.StalledTopic) {
	p := i.p
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, t := range p.topics {
		if s := p.describeStallLocked(t); s.Records > 0 && !t.isCheckpoint {
			stalls = append(stalls, s)
		}
	}
	return stalls
}

func (i isolator) Unacknowledged(visit func(*router.Record)) {
	p := i.p
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, t := range p.topics {
		var batches []*batch
		for _, part := range t.parts {
			batches = append(batches, part.queue...)
		}
		for _, b := range append(batches, t.unrouted...) {
			for e := range b.entries() {
				visit(e.record(t.name, p.origins[e.origin()]))
			}
		}
	}
}

// hasStalledRecords reports whether a partition has records that wait because it or its topic is stalled.
func (part *partition) hasStalledRecords() bool {
	return len(part.queue) > 0 && part.halted == nil && (part.stall != "" || part.topic.stall != "")
}

// describeStallLocked describes a topic's stall. If nothing of the topic is stalled, Records is 0.
func (p *Publisher) describeStallLocked(t *topic) sink.StalledTopic {
	s := sink.StalledTopic{Name: t.name, Count: int32(len(t.parts)), Denied: t.stall != "" && t.stall != StallFailing}
	// A stall is isolated if a broker has responded since it began. Otherwise all of Kafka may be down.
	topicIsolated := t.stall != "" && !p.respondedAt.Before(t.stalledSince)
	s.Isolated = s.Denied || topicIsolated // a denial is a response

	var oldest *batch
	count := func(queue []*batch) {
		for _, b := range queue {
			s.Records += b.count
			if s.Oldest.IsZero() || b.openedAt.Before(s.Oldest) {
				s.Oldest, oldest = b.openedAt, b
			}
		}
	}
	for _, part := range t.parts {
		s.Accepted = s.Accepted || !part.ackedAt.IsZero()
		if part.hasStalledRecords() {
			count(part.queue)
			s.Partitions = append(s.Partitions, part.index)
			partIsolated := part.stall != "" && p.respondedAt.After(part.stalledSince)
			s.Isolated = s.Isolated || partIsolated
			s.Denied = s.Denied || part.stall == StallNotAuthorized || part.stall == StallMissing
		}
	}
	if t.stall == "" && s.Partitions == nil {
		return s
	}

	count(t.unrouted)
	// Recall leaves the first record of each queue here, so no record in the spool is older than this one.
	if oldest != nil && len(oldest.chunks) > 0 {
		first := oldest.first()
		s.OldestRow.Table = p.origins[first.origin()].table
		s.OldestRow.ID, _ = first.idAndPosition()
	}

	all := t.stall != "" || len(s.Partitions) == len(t.parts)
	s.Rejected = s.Denied || all
	if all || !t.routable() { // nil means all partitions: unrouted records can belong to any of them
		s.Partitions = nil
	}
	return s
}

func (i isolator) Recall(name string, take bool, keep func(*router.Record, uint64) uint64) []sink.RecalledRecord {
	p := i.p
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	t := p.topics[name]
	if t == nil {
		return nil
	}

	// One record of each stalled partition stays as a probe: its acknowledgement shows that the stall has ended.
	r := recall{p: p, topic: t, take: take, keep: keep}
	probed := slices.ContainsFunc(t.parts, (*partition).hasStalledRecords)
	for _, part := range t.parts {
		if part.hasStalledRecords() && part.queue[0].poison == nil { // a poison head is about to be resolved
			r.fromPartition(part)
		}
	}

	// The unrouted records are later than those of the partitions, so they must be recalled too. One of them stays only if
	// no partition has a probe.
	switch {
	case probed && take:
		for _, b := range t.unrouted {
			r.remove(b, 0)
		}
		t.unrouted = nil
	case probed || t.stall != "":
		const sending = false
		t.unrouted = r.fromQueue(t.unrouted, sending)
	}

	p.wakePublishLocked()
	p.signalProgressLocked()
	return r.records
}

// recall is one call of Recall. All its methods need Publisher.mu.
type recall struct {
	p       *Publisher
	topic   *topic
	take    bool // remove records, instead of only giving them new sequence numbers
	keep    func(*router.Record, uint64) uint64
	records []sink.RecalledRecord
}

// fromPartition recalls the records of a stalled partition.
func (r *recall) fromPartition(part *partition) {
	head, sending := part.queue[0], part.inFlight != nil
	// The head cannot be in the log, so its numbers can be freed, and fromQueue can reduce it to one record.
	if r.take && head.count > 1 && !sending && !head.maybeAppended {
		part.unnumber(head)
	}
	if head.maybeAppended { // only an unchanged resend adds no duplicates
		head.stopCounting(&r.p.chunks)
	}

	// fromQueue may remove and replace batches. So the old queue is subtracted from the totals, and the new one is added.
	account := func(sign int) {
		for _, b := range part.queue {
			part.unsentBytes += sign * b.size
			r.topic.routed += sign * b.count
		}
	}
	account(-1)
	part.queue = r.fromQueue(part.queue, sending)
	account(1)
}

// fromQueue recalls all but the first record of a queue, and returns what stays. sending says that the head is in
// flight. Such a head stays whole, and so does a head that may be in the log.
func (r *recall) fromQueue(queue []*batch, sending bool) []*batch {
	if r.take && len(queue) > 0 {
		head := queue[0]
		staysWhole := sending || head.maybeAppended || head.numbered
		alreadyProbe := head.count == 1 && head.resequenced > 0 // from an earlier Recall
		if !staysWhole && !alreadyProbe {
			// The probe gets a chunk of its own size, so that a thousand stalled partitions do not fill the buffer.
			first := head.first()
			probe := &batch{openedAt: head.openedAt, sealed: true, poison: head.poison, alwaysPoison: head.alwaysPoison}
			probe.chunks = [][]byte{r.p.chunks.exact(len(first))}
			probe.resequenced = min(head.resequenced, 1)
			probe.addCopy(&r.p.chunks, first)
			r.remove(head, 1)
			queue[0] = probe
		}
		for _, b := range queue[1:] {
			r.remove(b, 0)
		}
		queue = slices.Delete(queue, 1, len(queue))
	}

	// The sender reads the caller's sequence numbers when it encodes a batch, so a batch in flight keeps them.
	for i, b := range queue {
		if i > 0 || !sending {
			r.resequence(b)
		}
	}
	return queue
}

// remove adds the records of b to the result, except for the first skip records, and releases b.
func (r *recall) remove(b *batch, skip int) {
	p := r.p
	p.countDoneLocked(b.count-skip, b.txnNum)
	for e := range b.entries() {
		skip--
		if skip < 0 {
			rec := sink.RecalledRecord{Record: e.record(r.topic.name, p.origins[e.origin()]), Seq: e.seq()}
			if b.alwaysPoison { // any other check is made again when the record returns
				rec.Refusal = b.poison.Err
			}
			r.records = append(r.records, rec)
		}
	}
	r.topic.unblock(b)
	b.release(&p.chunks)
}

// resequence gives the records of b the sequence numbers that keep returns. Each record is passed to keep only once,
// however often Recall is called.
func (r *recall) resequence(b *batch) {
	if b.resequenced >= b.count {
		return
	}
	i := 0
	for e := range b.entries() {
		i++
		if i > b.resequenced {
			e.setSeq(r.keep(e.record(r.topic.name, r.p.origins[e.origin()]), e.seq()))
		}
	}
	b.resequenced = b.count
}
