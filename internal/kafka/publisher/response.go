package publisher

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// This file decides what becomes of a batch after its request: the batch is acknowledged, resent, or split to find a
// poison record.
//
// The hazard is a batch that is in the log although the publisher saw an error. Such a batch must be resent unchanged,
// so that the broker recognizes it by its sequence numbers. batch.maybeAppended records that possibility.

// errTimedOut is the error of a connection that the clock has closed, because a response took too long.
var errTimedOut = errors.New("the broker did not respond in time")

// errOmitted is the error of a partition that is missing from a response.
var errOmitted = errors.New("the broker's response omits the partition")

// handleResponse handles a request's response or error. It runs in the connection's reader, or in the sender if the
// connection has ended, so it must not block.
func (p *Publisher) handleResponse(r *request, resp *sarama.ProduceResponse, err error) {
	err = r.link.Redact(err)
	p.mu.Lock()
	if err != nil && r.timedOut {
		err = errTimedOut // err says only that the connection was closed, and not why
	}

	s := r.sender
	// A closed connection fails its requests in order, so the first one to fail on a connection was its oldest.
	oldest := s.failedLink != r.link
	if i := slices.Index(s.requests, r); i >= 0 {
		s.requests = slices.Delete(s.requests, i, i+1)
	}

	if resp != nil {
		p.respondedAt = time.Now()
		s.respondedAt = p.respondedAt
		s.timeouts = 0
		if r.link == s.link { // the estimate describes only the current connection
			s.responseTime.record(p.respondedAt.Sub(r.sentAt))
		}
		if resp.ThrottleTime > 0 {
			p.throttleLocked(s, r.link, resp.ThrottleTime)
		}
	}
	if err != nil {
		p.dropConnectionLocked(s, r.link, err)
		s.failedLink = r.link
		// Unless a timeout, a stop or a refused login explains the error, the broker may have closed the connection because
		// of this request.
		if oldest && !r.timedOut && !p.closed && !conn.RenewalRefused(err) {
			p.countCloseLocked(r)
		}
	}

	// Each partition has its own result, so one request can both acknowledge some batches and retry others.
	var acked []*batch
	for i, part := range r.parts {
		part.inFlight = nil
		var result *sarama.ProduceResponseBlock
		if resp != nil {
			result = resp.Blocks[r.topicKey(i)][part.index]
		}
		switch {
		case result == nil:
			p.retryUnknownLocked(part, err)
		case result.Err == sarama.ErrRequestTimedOut && r.timeout == shortTimeout:
			p.retryAfterShortTimeoutLocked(part)
		default:
			if p.handleResultLocked(part, result, resp) {
				acked = append(acked, r.batches[i])
			}
		}
		p.advanceLocked(part)
	}

	// A broker that accepts nothing may not be the broker that the sender meant to reach.
	if resp != nil && len(acked) == 0 {
		p.reconnectIfMisdirectedLocked(r)
	}
	if len(s.ready) > 0 {
		s.notify() // the ready partitions may have been waiting for this response
	}
	if len(acked) == 0 {
		// wakePublishLocked may have let Publish sleep because it expected this response to free more memory.
		p.wakePublishLocked()
	}

	// Losses are reported first, before an acknowledgement can move the checkpoint past the lost rows. Poison records come
	// last, so that the batches before them have been reported as acknowledged.
	poisons := p.unlockAndTakePoisons()
	if len(acked) > 0 {
		p.acknowledge(acked, r)
	}
	p.resolvePoison(poisons)
}

// dropConnectionLocked drops a connection after an error. It cannot be reused, because a request may be partly written.
func (p *Publisher) dropConnectionLocked(s *sender, l *conn.Link, err error) {
	l.Cut()
	// A refused re-authentication is not reported, because a login on a new connection may still be accepted.
	if conn.RenewalRefused(err) {
		s.notify()
		return
	}

	p.noteErrorLocked(err)
	p.metrics.errors[classTransient].Inc()
	if s.link == l && s.lastErr == nil && !p.closed {
		s.lastErr = err
		p.opts.Logger.Warn("connection to broker lost", "broker", s.node.addr, "err", err)
	}
	s.notify()
}

// reconnectIfMisdirectedLocked closes a connection whose broker keeps denying that it leads a partition, although
// metadata says that it does. Stale DNS, a reused address or a load balancer may have led to another broker of the
// cluster.
//
// It must be called only if the response to r acknowledged nothing. It interrupts no other request, and leaves a new
// connection alone, so that a slow election does not cause a login at every retry.
func (p *Publisher) reconnectIfMisdirectedLocked(r *request) {
	s := r.sender
	deniesLeading := func(part *partition) bool { return part.stall == StallNoLeader && part.sender == s }
	if len(s.requests) > 0 || time.Since(s.dialedAt) < stallAfter || !slices.ContainsFunc(r.parts, deniesLeading) {
		return
	}

	p.opts.Logger.Debug("reconnecting to a broker that denies being the leader", "broker", s.node.addr)
	r.link.Cut()
}

// retryUnknownLocked schedules a resend of a head for which there is no result. The head keeps its records and numbers,
// so the broker ignores the resend if it has appended the batch. err is nil if the response omits the partition.
func (p *Publisher) retryUnknownLocked(part *partition, err error) {
	if err == nil {
		p.noteErrorLocked(errOmitted)
	}
	part.queue[0].maybeAppended = true
	p.retryLaterLocked(part, classTransient)
	p.scheduleRefreshLocked(part.topic, 0) // the broker may be down, and the partition may have a new leader
}

// retryLaterLocked counts a head that was in flight as unsent again, and sets the backoff before its resend.
func (p *Publisher) retryLaterLocked(part *partition, c class) {
	b := part.queue[0]
	low, high := backoffBounds(c)
	part.unsentBytes += b.size
	now := time.Now()
	part.notBefore = now.Add(backoff.Delay(part.failures+1, low, high))
	p.countFailureLocked(part, now)
}

// freeSequenceLocked frees the sequence numbers of a head whose last attempt was not appended, so that its records can
// be split or replaced. maybeAppended says that an earlier attempt may be in the log. Different records with the same
// numbers would then be acknowledged as duplicates and lost, so the partition needs a new epoch.
func (p *Publisher) freeSequenceLocked(part *partition, maybeAppended bool) {
	if maybeAppended && p.txn != nil {
		// All partitions of a transaction share one epoch, which only the coordinator can raise.
		p.failTxnLocked(errUnknownOutcome)
		return
	}
	if maybeAppended {
		p.abandonSequenceLocked(part, keepProducerID)
		return
	}
	part.unnumber(part.queue[0])
}

// handleResultLocked handles the broker's result for a partition's head and reports whether it was acknowledged.
func (p *Publisher) handleResultLocked(
	part *partition, result *sarama.ProduceResponseBlock, resp *sarama.ProduceResponse,
) bool {
	info, known := classify(result.Err)
	b := part.queue[0]

	if info.class == classOK {
		// Even a success does not count if its offset suggests that the topic was re-created, because the batch may then be
		// in the wrong partition for its keys. The batch stays queued until new metadata settles that. In a transaction, an
		// offset that went back causes an abort instead.
		if !p.acceptOffsetLocked(part, b, result.Offset) {
			b.maybeAppended = true
			p.retryLaterLocked(part, classTransient)
			return false
		}

		b.offset = result.Offset
		part.ackedAt = p.respondedAt
		p.noteAgeLocked(part.topic, b, p.respondedAt)
		part.pop()
		part.failures = 0
		part.notBefore = time.Time{}
		p.markRecoveredLocked(part)
		return true
	}

	p.metrics.errors[info.class].Inc()
	err := p.responseErrorLocked(result, b)
	p.noteErrorLocked(fmt.Errorf("%s partition %d: %w", part.topic.name, part.index, err))
	if !known {
		p.opts.Logger.Error("unknown error code from broker; retrying",
			"topic", part.topic.name, "partition", part.index, "err", err)
	}
	if info.refresh {
		p.followLeaderHintLocked(part, result, resp)
		p.scheduleRefreshLocked(part.topic, 0)
	}

	// maybeAppended accumulates over the attempts: a rejection says nothing about an earlier attempt that got no response.
	unknownBefore := b.maybeAppended
	b.maybeAppended = b.maybeAppended || info.maybeAppended
	now := time.Now()

	switch info.class {
	case classTransient:
		// A request that waits for replicas delays its whole connection, so the resends move to the slowConn.
		if info.awaitsReplicas && !part.awaitsReplicas {
			part.awaitsReplicas = true
			p.assignSenderLocked(part)
		}
		if info.stall != "" && now.Sub(b.openedAt) > stallAfter {
			p.stallPartitionLocked(part, info.stall, now)
		}
		p.retryLaterLocked(part, info.class)
	case classConfiguration:
		// Waiting does not resolve these errors, so the partition stalls at once. The exception is a missing topic, because
		// brokers briefly report a new topic as missing.
		topicMayBeNew := now.Sub(b.openedAt) <= stallAfter || part.topic.beingCreated(now)
		if info.stall != StallMissing || !topicMayBeNew {
			p.stallPartitionLocked(part, info.stall, now)
		}
		p.retryLaterLocked(part, info.class)
	case classProducerState:
		// The batch follows an acknowledged one, so a leader that rejects its sequence may have lost that batch.
		if result.Err == sarama.ErrOutOfOrderSequenceNumber && b.sequence > 0 && part.nextOffset > 0 {
			part.sequenceGap = true
			p.scheduleRefreshLocked(part.topic, 0)
		}
		// Only the coordinator can raise a transaction's epoch, so the batch cannot be resent under a new one.
		if p.txn != nil {
			part.unsentBytes += b.size
			p.failTxnLocked(err)
			break
		}
		p.resendInNewEpochLocked(part, info.newID, err)
	case classPoison:
		p.isolatePoisonLocked(part, info, result, unknownBefore, err)
	case classFatal:
		part.unsentBytes += b.size
		// The abort asks the coordinator whether another instance has really taken over.
		if p.txn != nil && result.Err == sarama.ErrProducerFenced {
			p.failTxnLocked(err)
			break
		}
		p.stopWithErrorLocked(&FatalError{Topic: part.topic.name, Partition: part.index, Err: err})
	}
	return false
}

// responseErrorLocked returns a batch's error code, with the broker's message and the setting that probably caused it.
func (p *Publisher) responseErrorLocked(result *sarama.ProduceResponseBlock, b *batch) error {
	var err error = conn.CodeError(result.Err)
	message := result.ErrorMessage
	// The message about a record is more specific than the one about its batch.
	if e := result.RecordErrors; b.count == 1 && len(e) > 0 && e[0].BatchIndexErrorMessage != nil {
		message = e[0].BatchIndexErrorMessage
	}
	if message != nil && *message != "" {
		err = fmt.Errorf("%w (%s)", err, quote.Terminal(*message))
	}

	switch result.Err {
	case sarama.ErrMessageSizeTooLarge:
		return admin.TopicLimitError{Err: fmt.Errorf("%w (the topic's max.message.bytes)", err)}
	case sarama.ErrMessageSetSizeTooLarge:
		return fmt.Errorf("%w (the topic's segment.bytes)", err)
	case sarama.ErrPolicyViolation:
		return fmt.Errorf("%w; retrying from %s; check the cluster's quotas and policies", err, p.firstRowLocked(b))
	case sarama.ErrUnsupportedCompressionType, sarama.ErrUnsupportedForMessageFormat, sarama.ErrInvalidRequest:
		if p.opts.codec != sarama.CompressionNone {
			return fmt.Errorf("%w; kafka.compression is %s: set it to none or to a codec that the cluster accepts",
				err, p.opts.Compression)
		}
	}
	return err
}

// resendInNewEpochLocked resends the head under a new epoch after the broker rejected its sequence. If an earlier
// attempt had an unknown outcome, that may duplicate the records: the broker does not deduplicate across epochs.
func (p *Publisher) resendInNewEpochLocked(part *partition, newID bool, err error) {
	b := part.queue[0]
	p.abandonSequenceLocked(part, newID)
	p.retryLaterLocked(part, classTransient)
	p.opts.Logger.Warn("new producer epoch", "topic", part.topic.name, "partition", part.index,
		"possible_duplicates", b.maybeAppended, "err", err)
}

// abandonSequenceLocked starts a new epoch for a partition. If the head may be in the log, its records are counted as
// possible duplicates.
func (p *Publisher) abandonSequenceLocked(part *partition, newID bool) {
	b := part.queue[0]
	if b.maybeAppended {
		p.metrics.duplicates.Add(float64(b.count))
		b.maybeAppended = false
	}
	p.metrics.epochs.Inc()
	p.newEpochLocked(part, newID)
}

// newEpochLocked starts a new epoch for a partition. If the partition has to drop its producer id instead, the
// publisher drops that id too. Otherwise the partition would adopt the same id again.
func (p *Publisher) newEpochLocked(part *partition, newID bool) {
	old := part.producerID
	if !part.nextEpoch(newID) && old != noProducer {
		if p.producerID == old {
			p.producerID = noProducer
		}
		p.control.notify()
	}
}

// isolatePoisonLocked handles a head that was rejected because of one of its records. It splits the head, whose parts
// are resent one by one, until a single record is rejected. maybeAppended refers to the earlier attempts.
func (p *Publisher) isolatePoisonLocked(
	part *partition, info codeInfo, result *sarama.ProduceResponseBlock, maybeAppended bool, err error,
) {
	b := part.queue[0]
	part.unsentBytes += b.size
	p.freeSequenceLocked(part, maybeAppended)
	p.refreshLimitsLocked(part.topic) // the limits may have changed since the record was checked

	switch {
	case b.count > 1:
		p.splitHeadLocked(part, splitPoints(b.count, result.RecordErrors))
	case info.reason == ReasonInvalidTimestamp && p.learnAgeLimitLocked(part.topic, b, time.Now()):
		// The record is sent again with the current time.
	default:
		p.markHeadPoisonLocked(part, info.reason, err)
	}
}

// splitPoints returns where to split a rejected batch of n records: around the first record that the broker names, or
// else in the middle. The named record is resent alone, so a record becomes poison only by a response to it alone.
//
// For example, if the broker names record 3 of 10, the points are 3 and 4, and the parts have the records 0-2, 3 and
// 4-9.
func splitPoints(n int, named []sarama.ProduceResponseRecordError) []int {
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

// splitHeadLocked splits the head. The parts are numbered when they are sent.
func (p *Publisher) splitHeadLocked(part *partition, at []int) {
	b := part.queue[0]
	part.unsentBytes -= b.size
	parts := b.split(&p.chunks, at)
	for _, b := range parts {
		part.unsentBytes += b.size
	}
	part.replaceHead(parts)
}

// markHeadPoisonLocked marks the head's only record as poison.
func (p *Publisher) markHeadPoisonLocked(part *partition, reason string, err error) {
	b := part.queue[0]
	b.poison = p.poisonOfEntryLocked(b.first(), part.topic.name, part.index, reason, err)
}

// acknowledge reports acknowledged batches to the caller and frees their memory. The batches have left their
// partitions, so it reads them without the lock.
func (p *Publisher) acknowledge(acked []*batch, r *request) {
	if p.opts.Observer != nil {
		p.observe(acked, r)
	}
	replacements := p.reportAcked(acked)

	// The records count as done only after Acked has returned, so that Drain cannot return before that.
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	p.replacements -= replacements
	r.sender.spareSeqs = append(r.sender.spareSeqs, r.seqs[:0])
	for _, b := range acked {
		part := r.parts[slices.Index(r.batches, b)]
		t := part.topic
		// A parked key is released when a redrive has passed its dead letters, so parking needs their offsets.
		if replacements > 0 && p.parking != nil {
			p.noteAckedLettersLocked(part, b)
		}
		p.countDoneLocked(b.count, b.txnNum)
		t.routed -= b.count
		t.countAcked(b, p.txn != nil)
		p.txn.countAckedLocked(b)
		b.release(&p.chunks)
		// The old partitions are empty, so the topic can start to use its new ones.
		if t.routed == 0 && t.grownTo > 0 {
			p.routeLocked(t)
		}
	}

	// Other partitions may be stuck while these are acknowledged, and the freed memory lets whatever waited continue.
	p.stallLeftBehindLocked(p.respondedAt)
	p.resumePoisonLocked()
	p.wakePublishLocked()
	p.signalProgressLocked()
}

// reportAcked calls Hooks.Acked, except in a transaction, whose records count at the commit. It returns the number of
// replacement records in the batches.
func (p *Publisher) reportAcked(acked []*batch) (replacements int) {
	p.ackMu.Lock()
	defer p.ackMu.Unlock()

	p.ackedSeqs = p.ackedSeqs[:0]
	for _, b := range acked {
		p.ackedSeqs = append(p.ackedSeqs, b.seqs...)
		replacements += b.replacements
	}

	if p.txn != nil {
		p.opts.Step(StepAcknowledged)
		return replacements
	}
	p.opts.Acked(p.ackedSeqs)
	return replacements
}
