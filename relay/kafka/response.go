package kafka

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// errLate is the error of a connection that was cut because a response was overdue.
var errLate = errors.New("the broker did not respond in time")

// errOmitted is the error of a partition that is missing from a response.
var errOmitted = errors.New("the broker's response omits the partition")

// complete handles a request's response or error. It runs in the connection's reader, or in the sender if the
// connection has ended, so it must not block.
func (p *Publisher) complete(r *request, resp *sarama.ProduceResponse, err error) {
	err = r.link.Redact(err)
	p.mu.Lock()
	if err != nil && r.late {
		err = errLate
	}
	s := r.sender
	oldest := s.closed != r.link // a closed connection fails its requests in order
	if i := slices.Index(s.requests, r); i >= 0 {
		s.requests = slices.Delete(s.requests, i, i+1)
	}
	if resp != nil {
		p.respondedAt = time.Now()
		s.responded, s.late = p.respondedAt, 0
		if r.link == s.link {
			s.responseTime.record(p.respondedAt.Sub(r.sentAt))
		}
		if resp.ThrottleTime > 0 {
			p.throttle(s, r.link, resp.ThrottleTime)
		}
	}
	if err != nil {
		p.lost(s, r.link, err)
		s.closed = r.link
		if oldest && !r.late && !p.closed && !conn.RenewalRefused(err) {
			p.closedOn(r)
		}
	}
	var acked []*batch
	for i, part := range r.parts {
		part.inFlight = nil
		var result *sarama.ProduceResponseBlock
		if resp != nil {
			result = resp.Blocks[r.topicKey(i)][part.index]
		}
		switch {
		case result == nil:
			p.retryUnknown(part, err)
		case result.Err == sarama.ErrRequestTimedOut && r.timeout == shortTimeout:
			p.retryAfterShortTimeout(part)
		case p.handleResult(part, result, resp):
			acked = append(acked, r.batches[i])
		}
		p.kick(part)
	}
	if resp != nil && len(acked) == 0 {
		p.reconnectIfMisdirected(r)
	}
	if len(s.ready) > 0 {
		s.notify()
	}
	if len(acked) == 0 {
		p.wakePublish() // Publish may have been waiting for this request to free memory
	}
	poisons := p.release()
	if len(acked) > 0 {
		p.acknowledge(acked, r)
	}
	p.resolvePoison(poisons)
}

// lost drops a connection after an error. It cannot be reused, because a request may be partly written.
func (p *Publisher) lost(s *sender, l *conn.Link, err error) {
	l.Cut()
	if conn.RenewalRefused(err) { // if the next login is refused too, that is reported
		s.notify()
		return
	}
	p.failed(err)
	p.metrics.errors[classTransient].Inc()
	if s.link == l && s.lastErr == nil && !p.closed {
		s.lastErr = err
		p.o.Logger.Warn("connection to broker lost", "broker", s.node.addr, "err", err)
	}
	s.notify()
}

// reconnectIfMisdirected closes a connection whose broker keeps denying that it leads a partition, although metadata
// says that it does. Stale DNS, a reused address or a load balancer may have led to another broker of the cluster.
//
// It must be called only if the response to r acknowledged nothing. It interrupts no other request, and leaves a new
// connection alone, so that a slow election does not cause a login at every retry.
func (p *Publisher) reconnectIfMisdirected(r *request) {
	s := r.sender
	deniesLeading := func(part *partition) bool { return part.stall == StallNoLeader && part.sender == s }
	if len(s.requests) > 0 || time.Since(s.openingAt) < stallAfter || !slices.ContainsFunc(r.parts, deniesLeading) {
		return
	}

	p.o.Logger.Debug("reconnecting to a broker that denies being the leader", "broker", s.node.addr)
	r.link.Cut()
}

// retryUnknown schedules an unchanged resend of a head whose outcome is unknown.
func (p *Publisher) retryUnknown(part *partition, err error) {
	if err == nil {
		p.failed(errOmitted)
	}
	part.queue[0].unknown = true
	p.retryLater(part, classTransient)
	p.scheduleRefresh(part.topic, 0)
}

// retryLater schedules a resend of the head after a backoff.
func (p *Publisher) retryLater(part *partition, c class) {
	b := part.queue[0]
	low, high := retryPace(c)
	part.pending += b.size
	now := time.Now()
	part.notBefore = now.Add(backoff.Delay(part.failures+1, low, high))
	p.failedAgain(part, now)
}

// freeSequence frees the sequence numbers of a head whose last attempt was not appended. If unknown is set, an earlier
// attempt may have been, so the numbers cannot be reused.
func (p *Publisher) freeSequence(part *partition, unknown bool) {
	if unknown && p.txn != nil {
		p.failTxn(errUnknownOutcome)
		return
	}
	if unknown {
		p.bump(part, false)
		return
	}
	part.unnumber(part.queue[0])
}

// handleResult handles the broker's result for a partition's head and reports whether it was acknowledged.
func (p *Publisher) handleResult(part *partition, a *sarama.ProduceResponseBlock, resp *sarama.ProduceResponse) bool {
	v, known := classify(a.Err)
	b := part.queue[0]
	if v.class == classOK {
		if !p.acceptOffset(part, b, a.Offset) {
			b.unknown = true
			p.retryLater(part, classTransient)
			return false
		}
		b.offset, part.ackedAt = a.Offset, p.respondedAt
		p.noteAge(part.topic, b, p.respondedAt)
		part.pop()
		part.failures = 0
		part.notBefore = time.Time{}
		p.recovered(part)
		return true
	}
	p.metrics.errors[v.class].Inc()
	err := p.responseError(a, b)
	p.failed(fmt.Errorf("%s partition %d: %w", part.topic.name, part.index, err))
	if !known {
		p.o.Logger.Error("unknown error code from broker; retrying",
			"topic", part.topic.name, "partition", part.index, "err", err)
	}
	if v.refresh {
		p.lead(part, a, resp)
		p.scheduleRefresh(part.topic, 0)
	}
	unknownBefore := b.unknown
	b.unknown = b.unknown || v.maybeAppended
	now := time.Now()
	switch v.class {
	case classTransient:
		if v.aside && !part.aside {
			part.aside = true
			p.assignSender(part)
		}
		if v.stall != "" && now.Sub(b.openedAt) > stallAfter {
			p.stallPart(part, v.stall, now)
		}
		p.retryLater(part, v.class)
	case classConfiguration:
		// A new topic is briefly reported missing.
		if v.stall != StallMissing || now.Sub(b.openedAt) > stallAfter && !part.topic.beingCreated(now) {
			p.stallPart(part, v.stall, now)
		}
		p.retryLater(part, v.class)
	case classProducerState:
		if a.Err == sarama.ErrOutOfOrderSequenceNumber && b.sequence > 0 && part.nextOffset > 0 {
			part.gap = true
			p.scheduleRefresh(part.topic, 0)
		}
		if p.txn != nil {
			part.pending += b.size
			p.failTxn(err)
			break
		}
		p.renew(part, v.newID, err)
	case classPoison:
		p.refused(part, v, a, unknownBefore, err)
	case classFatal:
		part.pending += b.size
		if p.txn != nil && a.Err == sarama.ErrProducerFenced {
			p.failTxn(err)
			break
		}
		p.die(&FatalError{Topic: part.topic.name, Partition: part.index, Err: err})
	}
	return false
}

// responseError returns a batch's error code, with the broker's message and the setting that probably caused it.
func (p *Publisher) responseError(a *sarama.ProduceResponseBlock, b *batch) error {
	var err error = conn.CodeError(a.Err)
	message := a.ErrorMessage
	if e := a.RecordErrors; b.count == 1 && len(e) > 0 && e[0].BatchIndexErrorMessage != nil {
		message = e[0].BatchIndexErrorMessage
	}
	if message != nil && *message != "" {
		err = fmt.Errorf("%w (%s)", err, quote.Terminal(*message))
	}
	switch a.Err {
	case sarama.ErrMessageSizeTooLarge:
		return admin.TopicLimitError{Err: fmt.Errorf("%w (the topic's max.message.bytes)", err)}
	case sarama.ErrMessageSetSizeTooLarge:
		return fmt.Errorf("%w (the topic's segment.bytes)", err)
	case sarama.ErrPolicyViolation:
		return fmt.Errorf("%w; retrying from %s; check the cluster's quotas and policies", err, p.firstRow(b))
	case sarama.ErrUnsupportedCompressionType, sarama.ErrUnsupportedForMessageFormat, sarama.ErrInvalidRequest:
		if p.o.codec != sarama.CompressionNone {
			return fmt.Errorf("%w; kafka.compression is %s: set it to none or to a codec that the cluster accepts",
				err, p.o.Compression)
		}
	}
	return err
}

// renew resends the head under a new epoch after the broker rejected its sequence. If an earlier attempt had an unknown
// outcome, that may duplicate the records: the broker does not deduplicate across epochs.
func (p *Publisher) renew(part *partition, newID bool, err error) {
	b := part.queue[0]
	p.bump(part, newID)
	p.retryLater(part, classTransient)
	p.o.Logger.Warn("new producer epoch", "topic", part.topic.name, "partition", part.index,
		"possible_duplicates", b.unknown, "err", err)
}

// bump is newEpoch that also counts the new epoch and any possible duplicates.
func (p *Publisher) bump(part *partition, newID bool) {
	b := part.queue[0]
	if b.unknown {
		p.metrics.duplicates.Add(float64(b.count))
		b.unknown = false
	}
	p.metrics.epochs.Inc()
	p.newEpoch(part, newID)
}

// newEpoch starts a new epoch for a partition. If that needs a new producer id, other partitions must not adopt the old
// one either.
func (p *Publisher) newEpoch(part *partition, newID bool) {
	old := part.pid
	if !part.bump(newID) && old != noProducer {
		if p.producer == old {
			p.producer = noProducer
		}
		p.control.notify()
	}
}

// refused handles a batch that was rejected because of one of its records. This attempt was not appended.
func (p *Publisher) refused(part *partition, v codeInfo, a *sarama.ProduceResponseBlock, unknown bool, err error) {
	b := part.queue[0]
	part.pending += b.size
	p.freeSequence(part, unknown)
	p.refreshLimits(part.topic) // they may have changed
	if b.count == 1 {
		p.refuse(part, v.reason, err)
		return
	}
	p.divide(part, cuts(b.count, a.RecordErrors))
}

// cuts returns where to split a rejected batch: around the first record that the broker names, or else in the middle.
// The named record is resent alone, so a record becomes poison only by a response to it alone.
func cuts(n int, named []sarama.ProduceResponseRecordError) []int {
	first := n
	for _, e := range named {
		if i := int(e.BatchIndex); i >= 0 {
			first = min(first, i)
		}
	}
	if first >= n {
		return []int{n / 2}
	}
	var at []int
	for _, i := range []int{first, first + 1} {
		if i > 0 && i < n {
			at = append(at, i)
		}
	}
	return at
}

// divide splits the head. The parts are numbered when they are sent.
func (p *Publisher) divide(part *partition, at []int) {
	b := part.queue[0]
	part.pending -= b.size
	parts := b.split(&p.chunks, at)
	for _, b := range parts {
		part.pending += b.size
	}
	part.replaceHead(parts)
}

// refuse marks the head's only record as poison.
func (p *Publisher) refuse(part *partition, reason string, err error) {
	b := part.queue[0]
	b.poison = p.poisonOf(b.first(), part.topic.name, part.index, reason, err)
}

// die ends Run.
func (p *Publisher) die(err error) {
	if p.fatal == nil {
		p.fatal = err
	}
	p.stop()
}

// recovered ends a partition's stall and its use of the second connection.
func (p *Publisher) recovered(part *partition) {
	if part.aside {
		part.aside = false
		p.assignSender(part)
	}
	if part.stall != "" {
		part.stall = ""
		if part.topic.stalledParts("") == 0 {
			p.o.Logger.Info("topic is no longer stalled", "topic", part.topic.name)
		}
	}
	part.topic.stall = ""
}

// acknowledge reports acknowledged batches and frees their memory.
func (p *Publisher) acknowledge(acked []*batch, r *request) {
	if p.o.Observer != nil {
		p.observe(acked, r)
	}
	replacements := p.reportAcked(acked)
	p.mu.Lock()
	defer p.unlock()
	p.replacements -= replacements
	r.sender.seqs = append(r.sender.seqs, r.seqs[:0])
	for _, b := range acked {
		part := r.parts[slices.Index(r.batches, b)]
		t := part.topic
		if replacements > 0 && p.parking != nil {
			p.ackedLetters(part, b)
		}
		p.countDone(b.count, b.txnNum)
		t.routed -= b.count
		t.count(b, p.txn != nil)
		p.txn.acknowledged(b)
		b.release(&p.chunks)
		if t.routed == 0 && t.grown > 0 {
			p.route(t)
		}
	}
	p.sweep(p.respondedAt)
	p.resumePoison()
	p.wakePublish()
	p.progress()
}

// reportAcked calls Options.Acked, except in a transaction, whose records count at the commit. It returns the number of
// replacement records in the batches.
func (p *Publisher) reportAcked(acked []*batch) (replacements int) {
	p.ackMu.Lock()
	defer p.ackMu.Unlock()
	p.seqs = p.seqs[:0]
	for _, b := range acked {
		p.seqs = append(p.seqs, b.seqs...)
		replacements += b.replacements
	}
	if p.txn != nil {
		p.o.Step(StepAcknowledged)
		return replacements
	}
	p.o.Acked(p.seqs)
	return replacements
}

// failed records an error for [Stats].
func (p *Publisher) failed(err error) {
	p.lastErr, p.lastErrAt = err, time.Now()
	if e, ok := errors.AsType[*conn.Error](err); ok {
		p.unusable[e.Addr] = failedBroker{e, p.lastErrAt}
	}
}

// stallPart marks a partition as stalled by the latest error.
func (p *Publisher) stallPart(part *partition, reason string, now time.Time) {
	part.stallErr = p.lastErr
	async.Notify(p.stalling)
	if part.stall == reason || part.stall == StallPoison {
		return
	}
	if part.stall == "" {
		part.since = now
	}
	part.stall = reason
	if part.topic.stalledParts(reason) == 1 { // log only the first partition with this reason
		p.o.Logger.Warn("partition stalled",
			"topic", part.topic.name, "partition", part.index, "reason", reason, "err", p.lastErr)
	}
}

// lead follows a broker's hint about the new leader without waiting for metadata (KIP-951).
func (p *Publisher) lead(part *partition, a *sarama.ProduceResponseBlock, resp *sarama.ProduceResponse) {
	hint := a.CurrentLeader
	if hint == nil || hint.LeaderID < 0 || hint.LeaderEpoch <= part.leaderEpoch {
		return
	}
	for _, e := range resp.NodeEndpoints {
		if e.NodeID == hint.LeaderID {
			p.node(e.NodeID, hostPort(e.Host, e.Port))
		}
	}
	if p.nodes[hint.LeaderID] == nil {
		return
	}
	part.leader, part.leaderEpoch = hint.LeaderID, hint.LeaderEpoch
	p.assignSender(part)
}
