package kafka

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/kafka/produce"
)

const (
	mainConn     = 0
	slowConn     = 1 // for partitions that wait for replicas
	connsPerNode = 2

	// hugeRequest is the size above which a request, then of one record, is encoded only after a garbage collection.
	// Encoding makes one or two copies, and the row's dead buffers would add two more.
	hugeRequest = 4 << 20

	// produceTimeout is how long a broker may wait for replicas before it returns code 7. A broker serves a connection's
	// requests one at a time, so this bounds how long a partition that lacks replicas delays the others.
	produceTimeout = 2500 * time.Millisecond
	// responseTimeout is how long a connection's oldest request may wait for its response.
	responseTimeout = produceTimeout + 3*time.Second

	// eventHubsTimeout replaces produceTimeout for Azure Event Hubs, which asks for more than 20 s.
	eventHubsTimeout = 30 * time.Second

	// openTimeout bounds each ApiVersions request on a new connection.
	openTimeout = 2500 * time.Millisecond

	produceKey = 0 // Produce's API key

	allowedPoll = 20 * time.Millisecond // while Options.Allowed returns false
)

// node is a broker listed in metadata.
type node struct {
	id      int32
	addr    string
	senders [connsPerNode]*sender // created on demand
}

// sender owns one connection to a node and sends its requests. The Publisher's lock guards the fields after p, except
// for the last group, which the sender's goroutine owns.
type sender struct {
	node *node
	wake chan struct{}

	earlyTimer *time.Timer // wakes the sender when an early request is due

	extraTimeout time.Duration // settings.extraTimeout

	p           *Publisher
	retired     bool         // its node is forgotten, so no partition uses it again
	ready       []*partition // to be sent, in this order
	requests    []*request   // in flight
	spareSeqs   [][]uint64   // buffers of acknowledged requests, for reuse
	link        *conn.Link   // nil without a connection
	failedLink  *conn.Link   // the last connection on which a request failed
	respondedAt time.Time    // time of the last response
	timeouts    int          // connections cut since then for a timeout, at most maxDoublings
	opening     *conn.Link   // the connection being dialed
	openingAt   time.Time
	failures    int
	lastErr     error
	pausedUntil time.Time  // nothing is sent before this time
	muted       *conn.Link // a connection that the broker throttles for even longer

	responseTime responseTime // of link

	pipe    *produce.Pipe // of link
	encoder produce.Encoder
}

// request is a produce request: the heads of some partitions of one node.
type request struct {
	sender  *sender
	link    *conn.Link
	parts   []*partition
	batches []*batch
	size    int // upper bound of its bytes, by the batches before compression
	encoded int // its size as a broker counts it
	pipe    *produce.Pipe
	version int16
	seqs    []uint64 // of the records
	sentAt  time.Time
	timeout time.Duration // how long the broker may wait for replicas
	late    bool          // its connection was cut because a response was overdue
}

// senderOfLocked returns the sender for one of a node's lanes, starting it on first use.
func (p *Publisher) senderOfLocked(n *node, awaitsReplicas bool) *sender {
	i := mainConn
	if awaitsReplicas {
		i = slowConn
	}
	if n.senders[i] == nil {
		s := &sender{node: n, wake: make(chan struct{}, 1), extraTimeout: p.opts.extraTimeout, p: p}
		s.earlyTimer = time.AfterFunc(time.Hour, s.notify)
		s.earlyTimer.Stop()
		n.senders[i] = s
		if !p.closed {
			p.spawn(s.run)
		}
	}
	return n.senders[i]
}

// notify wakes the sender. It does not block.
func (s *sender) notify() { async.Notify(s.wake) }

// run sends what is ready until ctx ends or the sender is retired.
func (s *sender) run(ctx context.Context) {
	defer s.disconnect()
	for retired := false; !retired; {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		for s.sendOne(ctx) {
		}
		s.p.mu.Lock()
		retired = s.retired
		s.p.mu.Unlock()
	}
}

// sendOne sends at most one request. It returns false if there is nothing to do or ctx has ended.
func (s *sender) sendOne(ctx context.Context) bool {
	if !s.shouldSend() {
		return false
	}
	if rest := s.throttleWait(); rest > 0 {
		return backoff.Sleep(ctx, rest) == nil
	}
	l, err := s.connect(ctx)
	if err != nil {
		return s.backOffAfterDial(ctx, err)
	}
	r := s.buildRequest(l)
	if r == nil {
		return false
	}
	if r.size > hugeRequest {
		runtime.GC() // tens of milliseconds, while the request takes hundreds
	}
	frame := s.encode(r)
	r.encoded = len(frame) - 4 // without the length prefix
	if s.withdrawOversized(r) {
		s.encoder.Forget()
		return true
	}
	if !s.awaitTurn(ctx, r) {
		return false
	}
	s.pipe.Send(frame, func(resp *sarama.ProduceResponse, err error) { s.p.handleResponse(r, resp, err) })
	s.encoder.Forget()
	return true
}

// awaitTurn waits until the request may be sent. It returns false if ctx ends.
func (s *sender) awaitTurn(ctx context.Context, r *request) bool {
	for {
		s.pipe.Renew()
		if !s.awaitAllowed(ctx) {
			return false
		}
		rest := s.throttleWait()
		if rest == 0 {
			break
		}
		if backoff.Sleep(ctx, rest) != nil {
			return false
		}
	}
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	r.sentAt = time.Now()
	s.p.startWatchLocked(r.sentAt)
	return true
}

// connect returns a usable connection, dialing if needed.
func (s *sender) connect(ctx context.Context) (*conn.Link, error) {
	p := s.p
	p.mu.Lock()
	l, addr, doublings := s.link, s.node.addr, min(s.failures, maxDoublings)
	p.mu.Unlock()
	if l != nil && !l.Dead() {
		return l, nil
	}
	s.disconnect()
	l, err := conn.Dial(ctx, &p.opts.conn, addr, responseTimeout<<doublings, func(l *conn.Link) {
		p.mu.Lock()
		s.opening, s.openingAt = l, time.Now()
		p.startWatchLocked(s.openingAt)
		p.mu.Unlock()
	})
	var measured responseTime
	if err == nil {
		measured, err = s.openPipe(l, openTimeout<<doublings)
	}
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	s.opening = nil
	if err != nil {
		return nil, err
	}
	if s.lastErr != nil {
		p.opts.Logger.Info("connected to broker again", "broker", addr)
	}
	s.link, s.responseTime = l, measured
	s.failures, s.lastErr = 0, nil
	delete(p.failedBrokers, addr)
	return l, nil
}

// openPipe creates the pipe for a new connection, and measures its round trip.
func (s *sender) openPipe(l *conn.Link, timeout time.Duration) (responseTime, error) {
	limit := time.AfterFunc(timeout, l.Cut)
	defer limit.Stop()
	var newest int16
	measured, err := measureResponseTime(func() (err error) {
		limit.Reset(timeout)
		newest, err = l.Newest(produceKey)
		return err
	}, time.Now)
	version, ok := produce.VersionFor(min(newest, s.p.opts.produceVersion()))
	if s.p.opts.byTopicID && newest >= produce.VersionByID {
		version = produce.VersionByID
	}
	if err == nil && !ok {
		err = fmt.Errorf("it supports Produce only up to version %d (Kafka before 0.11)", newest)
	}
	var pipe *produce.Pipe
	if err == nil {
		pipe, err = produce.NewPipe(l.Conn(), version, l, l.Cut)
	}
	if err != nil {
		s.p.spawn(func(context.Context) { l.Close() }) // ends with the last call on the broker
		return responseTime{}, s.p.opts.conn.Explain(l, s.node.addr, err)
	}
	s.pipe = pipe
	s.p.spawn(func(context.Context) { pipe.Run() }) // ends with the connection
	return measured, nil
}

// disconnect drops the connection, which fails its requests.
func (s *sender) disconnect() {
	s.p.mu.Lock()
	l := s.link
	s.link = nil
	s.p.mu.Unlock()
	if l != nil {
		s.p.spawn(func(context.Context) { l.Close() }) // ends with the last call on the broker
	}
}

// backOffAfterDial backs off after a failed connect. The partitions may move to another sender meanwhile.
func (s *sender) backOffAfterDial(ctx context.Context, err error) bool {
	p := s.p
	if ctx.Err() != nil {
		return false
	}
	p.mu.Lock()
	if s.lastErr == nil || conn.Cause(s.lastErr) != conn.Cause(err) {
		p.opts.Logger.Warn("cannot connect to broker", "broker", s.node.addr, "err", err)
	}
	s.lastErr = err
	s.failures++
	kind := classOfError(err)
	low, high := backoffBounds(kind)
	wait := backoff.Delay(s.failures+1, low, high)
	p.noteErrorLocked(err)
	p.metrics.errors[kind].Inc()
	now := time.Now()
	for _, part := range s.ready {
		if part.sender == s {
			p.scheduleRefreshLocked(part.topic, 0)
			if part.overdue(now) {
				p.stallPartitionLocked(part, StallUnreachable, now)
			}
		}
	}
	p.unlockAndRunCallbacks()
	return backoff.Sleep(ctx, wait) == nil
}

// buildRequest builds a request from the heads of the ready partitions. It returns nil if there are none.
func (s *sender) buildRequest(l *conn.Link) *request {
	p := s.p
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	r := &request{sender: s, link: l, pipe: s.pipe, size: p.opts.framing()}
	i := 0
	for ; i < len(s.ready); i++ {
		part := s.ready[i]
		if part.sender == s && part.sendable() && part.queue[0].poison == nil {
			if p.opts.PublishTime != nil {
				p.restampLocked(part)
			}
			if !r.fitsLocked(part) {
				break
			}
		}
		part.scheduled = false
		if part.sender != s {
			p.advanceLocked(part)
			continue
		}
		if part.sendable() && part.queue[0].poison == nil && !p.divertParkedLocked(part) {
			p.addHeadLocked(part, r)
		}
	}
	n := copy(s.ready, s.ready[i:])
	clear(s.ready[n:])
	s.ready = s.ready[:n]
	if len(r.batches) == 0 {
		return nil
	}
	r.nameTopicsLocked()
	r.timeout = s.responseTime.timeoutFor(r)
	if n := len(s.spareSeqs); n > 0 {
		r.seqs, s.spareSeqs = s.spareSeqs[n-1], s.spareSeqs[:n-1]
	}
	s.requests = append(s.requests, r)
	return r
}

// nameTopicsLocked decides how the request names its topics. By id, a re-created topic rejects the records, which may
// have been assigned to partitions that it does not have.
func (r *request) nameTopicsLocked() {
	r.version = r.pipe.Version()
	noID := func(part *partition) bool { return part.topic.id == "" }
	if r.version >= produce.VersionByID && slices.ContainsFunc(r.parts, noID) {
		r.version, _ = produce.VersionFor(r.version)
	}
	for i, b := range r.batches {
		b.topicID = ""
		if r.version >= produce.VersionByID {
			b.topicID = r.parts[i].topic.id
		}
	}
}

// topicKey returns the id or name by which the request and its response refer to the topic of batch i.
func (r *request) topicKey(i int) string { return cmp.Or(r.batches[i].topicID, r.parts[i].topic.name) }

// fitsLocked reports whether the first batch of a partition may join the request.
func (r *request) fitsLocked(part *partition) bool {
	return len(r.batches) == 0 || r.size+part.headSize() <= r.sender.p.opts.sharedRequest
}

// addHeadLocked adds a partition's head to a request.
func (p *Publisher) addHeadLocked(part *partition, r *request) {
	b := part.queue[0]
	if !part.number(b, p.producerID, p.epoch) {
		p.control.notify() // it kicks the partition once there is a producer id
		return
	}
	p.metrics.attempts.Add(float64(b.count))
	b.sealed = true
	part.inFlight = r
	part.unsentBytes -= b.size
	if len(part.queue) == 1 {
		part.due = false
	}
	r.parts = append(r.parts, part)
	r.batches = append(r.batches, b)
	r.size += part.headSize()
}

// encode returns the request's bytes, which are valid until the next call.
func (s *sender) encode(r *request) []byte {
	order, topics := r.byTopic()
	head := produce.Head{
		Version: r.version, ClientID: s.p.opts.ClientID, Topics: topics,
		TimeoutMillis: int32((r.timeout + s.extraTimeout).Milliseconds()),
	}
	if t := s.p.txn; t != nil {
		head.TransactionalID = &t.id
	}
	e := &s.encoder
	e.Begin(head)
	for i := 0; i < len(order); {
		t, n := r.parts[order[i]].topic, 1
		for i+n < len(order) && r.parts[order[i+n]].topic == t {
			n++
		}
		e.Topic(r.topicKey(order[i]), n, i == 0)
		for _, k := range order[i : i+n] {
			s.encodeBatch(r, r.parts[k].index, r.batches[k])
		}
		i += n
	}
	return e.End()
}

// byTopic returns the indexes of the batches grouped by topic, and the number of topics.
func (r *request) byTopic() (order []int, topics int) {
	order = make([]int, len(r.parts))
	seen := make(map[*topic]int, 1)
	for i, part := range r.parts {
		order[i] = i
		if _, ok := seen[part.topic]; !ok {
			seen[part.topic] = len(seen)
		}
	}
	if len(seen) > 1 {
		slices.SortStableFunc(order, func(a, b int) int { return seen[r.parts[a].topic] - seen[r.parts[b].topic] })
	}
	return order, len(seen)
}

// encodeBatch encodes a batch and collects its sequence numbers. The records are in the CPU cache now, and will not be
// when the response arrives.
func (s *sender) encodeBatch(r *request, partition int32, b *batch) {
	codec := s.p.opts.codec
	if b.size <= b.plainUpTo {
		codec = sarama.CompressionNone
	}

	e := &s.encoder
	e.BeginBatch(produce.Batch{
		Partition: partition, Codec: codec, Count: b.count, Base: b.baseMillis, Latest: b.latestMillis, Size: b.size,
		ProducerID: b.producerID, Epoch: b.epoch, Sequence: b.sequence, Transactional: s.p.txn != nil,
	})
	from := len(r.seqs)
	b.replacements, b.traced = 0, nil
	for _, chunk := range b.chunks {
		for len(chunk) > 0 {
			var rec entry
			rec, chunk = firstEntry(chunk)
			e.Record(rec.millis()-b.baseMillis, rec.wire())
			if rec.isTraced() {
				b.traced = append(b.traced, tracedEntry{rec, int64(len(r.seqs) - from)})
			}
			r.seqs = append(r.seqs, rec.seq())
			if rec.isReplacement() {
				b.replacements++
			}
		}
	}
	e.EndBatch()
	b.seqs = r.seqs[from:len(r.seqs):len(r.seqs)]
}

// awaitAllowed waits until Options.Allowed returns true. It returns false if ctx ends.
func (s *sender) awaitAllowed(ctx context.Context) bool {
	for !s.p.opts.Allowed() {
		if backoff.Sleep(ctx, allowedPoll) != nil {
			return false
		}
	}
	return ctx.Err() == nil
}

// produceVersion returns the newest version of Produce that the configured protocol allows. Version 8 adds record
// errors (KIP-467), and version 10 the new leader (KIP-951).
func (s *settings) produceVersion() int16 {
	switch {
	case s.version.IsAtLeast(sarama.V3_7_0_0):
		return 10
	case s.version.IsAtLeast(sarama.V2_4_0_0):
		return 8
	default:
		return 7
	}
}
