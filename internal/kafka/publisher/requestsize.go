package publisher

import (
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/support/quote"
)

// A broker closes the connection on a request above its socket.request.max.bytes, and returns no error code. Resending
// that request would never end. This file keeps requests within the configured limit, and stalls a partition whose
// requests keep closing the connection all the same.

const (
	// defaultMaxRequestSize is the default of a broker's socket.request.max.bytes.
	defaultMaxRequestSize = 100 << 20
	minMaxRequestSize     = 64 << 10
	// sharedRequestSize bounds a request with several batches. It is below the 1,046,528 bytes of Azure Event Hubs.
	sharedRequestSize = 1_040_000

	// requestFraming and batchFraming are upper bounds of the bytes around batches, without ids and topic names.
	requestFraming = 40
	batchFraming   = 16
	maxTopicName   = 249

	// closesBeforeStall is how often the connection may close on one batch before its partition counts as stalled.
	closesBeforeStall = 3
)

// framing returns an upper bound of the size of a request without batches.
func (s *settings) framing() int {
	n := requestFraming + len(s.ClientID)
	if s.Coordinator != nil {
		n += len(s.Coordinator.ID())
	}
	return n
}

// headSize returns an upper bound of what the partition's first batch adds to a request.
func (part *partition) headSize() int {
	return part.queue[0].size + batchFraming + max(len(part.topic.name), len(part.topic.id))
}

// withdrawOversized takes back an encoded request that cannot be accepted, and reports whether it did. A broker closes
// the connection on a request above its limit without saying why, so the decision cannot be left to the broker. A
// request of up to sharedRequest bytes is always sent, and the broker applies max.message.bytes itself.
func (s *sender) withdrawOversized(r *request) bool {
	p, n := s.p, r.encoded
	if n <= p.opts.sharedRequest {
		return false
	}

	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	part, b := r.parts[0], r.batches[0] // a request of this size has one batch
	t := part.topic
	var err error
	// max.message.bytes applies to the batch alone, without the bytes that the request adds around it.
	switch framing := r.size - b.size; {
	case t.limits.known && t.fresh(time.Now()) && n-framing > t.limits.maxMessage:
		err = t.limits.errTooLarge()
	case n > p.opts.MaxRequestSize:
		err = fmt.Errorf("it needs a request of %d bytes and kafka.max_request_size allows %d "+
			"(increase it together with the brokers' socket.request.max.bytes)", n, p.opts.MaxRequestSize)
	default:
		return false
	}

	// Continue as if the broker had rejected the batch.
	s.requests = slices.DeleteFunc(s.requests, func(other *request) bool { return other == r })
	part.inFlight = nil
	part.unsentBytes += b.size
	p.freeSequenceLocked(part, b.maybeAppended)
	if b.count == 1 {
		p.markHeadPoisonLocked(part, ReasonTooLarge, err)
	} else {
		p.splitHeadLocked(part, splitPoints(b.count, nil))
	}
	p.advanceLocked(part)
	p.wakePublishLocked()
	return true
}

// countCloseLocked counts, for each batch of r, that the connection closed while r was its oldest request. If that
// repeats, the request is probably above the broker's limit. It could also be a network failure, so the partitions
// stall and nothing becomes poison.
func (p *Publisher) countCloseLocked(r *request) {
	for _, part := range r.parts {
		b := part.queue[0]
		b.closes++
		if b.closes < closesBeforeStall {
			continue
		}
		p.noteErrorLocked(fmt.Errorf("broker %s keeps closing the connection on a request of %d bytes with %s; "+
			"if that exceeds its socket.request.max.bytes, increase that limit or set kafka.max_request_size to it",
			r.sender.node.addr, r.encoded, p.firstRowLocked(b)))
		p.stallPartitionLocked(part, StallUnreachable, time.Now())
		p.refreshLimitsLocked(part.topic) // for withdrawOversized
	}
}

// firstRowLocked names the first record of a batch for a message.
func (p *Publisher) firstRowLocked(b *batch) string {
	e := b.first()
	table := p.origins[e.origin()].table
	if table == "" {
		return "a record that belongs to no table"
	}
	id, position := e.idAndPosition()
	return quote.Terminal(fmt.Sprintf("row %q of %s at %s", id, table, position))
}
