package publisher

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher/produce"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

const (
	// A node has up to two connections, each with its own sender. A broker handles the requests of a connection one at a
	// time, so partitions that wait for replicas move to the slowConn, where they delay no healthy partition.
	mainConn     = 0
	slowConn     = 1
	connsPerNode = 2

	// hugeRequest is the size above which a request is encoded only after a garbage collection. Such a request has a
	// single record. Encoding makes one or two copies of it, and the row's unused buffers would add two more.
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

	allowedPoll = 20 * time.Millisecond // while Hooks.Allowed returns false
)

// node is a broker that is listed in metadata. Publisher.mu guards it, and its methods need that lock.
type node struct {
	id      int32
	addr    string
	senders [connsPerNode]*sender // indexed by mainConn and slowConn; created on demand
}

// sender owns one connection to a node, and sends the requests on it from its own goroutine.
type sender struct {
	p            *Publisher
	node         *node
	wake         chan struct{}
	earlyTimer   *time.Timer   // wakes the sender when an early request is due
	extraTimeout time.Duration // settings.extraTimeout

	// Publisher.mu guards the fields from here to responseTime.
	retired     bool         // metadata does not list the node any more, so run ends
	ready       []*partition // the partitions to send, in this order; some may have moved to another sender
	requests    []*request   // in flight, oldest first
	spareSeqs   [][]uint64   // the request.seqs of acknowledged requests, for reuse
	link        *conn.Link   // nil without a connection
	failedLink  *conn.Link   // the last connection on which a request failed
	respondedAt time.Time    // when the last response arrived
	timeouts    int          // connections that have timed out since then, at most maxDoublings
	dialing     *conn.Link   // the connection being dialed
	dialedAt    time.Time    // when the last dial began
	failures    int          // failed dials since the last successful one
	lastErr     error
	pausedUntil time.Time  // nothing is sent before this time
	ignoredLink *conn.Link // a connection that the broker will ignore even after pausedUntil

	responseTime responseTime // of link

	// Only the sender's goroutine uses the pipe of link and the encoder.
	pipe    *produce.Pipe
	encoder produce.Encoder
}

// request is a produce request. It has the heads of some partitions of one node: batches[i] is the head of parts[i].
type request struct {
	sender   *sender
	link     *conn.Link
	parts    []*partition
	batches  []*batch
	size     int // an upper bound of the size, from the batches before compression
	encoded  int // the actual size, as a broker counts it
	pipe     *produce.Pipe
	version  int16
	seqs     []uint64      // the caller's sequence numbers of all records
	sentAt   time.Time     // zero until the request is about to be written
	timeout  time.Duration // how long the broker may wait for replicas
	timedOut bool          // the clock has closed its connection, because a response took too long
}

// senderOfLocked returns the sender of a node's mainConn or slowConn, and starts the sender on first use.
func (p *Publisher) senderOfLocked(n *node, awaitsReplicas bool) *sender {
	i := mainConn
	if awaitsReplicas {
		i = slowConn
	}

	if n.senders[i] == nil {
		s := &sender{node: n, wake: make(chan struct{}, 1), extraTimeout: p.opts.extraTimeout, p: p}
		s.earlyTimer = time.AfterFunc(time.Hour, s.notify)
		s.earlyTimer.Stop() // shouldSend sets the real time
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

		// One wake-up may stand for many notifications, so the sender continues until nothing is ready.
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
	if rest := s.throttleWait(); rest > 0 { // pause before taking any batch, so that the batches can still grow
		return backoff.Sleep(ctx, rest) == nil
	}

	// Connect before taking any batch. If the broker is unreachable, its partitions then have nothing in flight, and can
	// move to a new leader at once.
	l, err := s.connect(ctx)
	if err != nil {
		return s.backOffAfterDial(ctx, err)
	}

	r := s.buildRequest(l)
	if r == nil {
		return false
	}

	// Encoding and compression run without the lock. Nothing else changes the records of a batch that is in flight.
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
	// Send does not wait for the response, so the sender can build the next request meanwhile.
	s.pipe.Send(frame, func(resp *sarama.ProduceResponse, err error) { s.p.handleResponse(r, resp, err) })
	s.encoder.Forget()
	return true
}

// awaitTurn waits until the login is valid, Hooks.Allowed returns true and the broker's throttling has ended. It then
// marks the request as sent. It returns false if ctx ends.
func (s *sender) awaitTurn(ctx context.Context, r *request) bool {
	for {
		// The relay can lose its leader lease during any wait. So Allowed is called after the login has been renewed, and
		// again after each pause.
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
	s.p.startWatchLocked(r.sentAt) // the pipe has no deadlines, so the clock has to notice a missing response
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

	// The timeouts double after each failed dial, because the broker may only be slow.
	s.disconnect()
	l, err := conn.Dial(ctx, &p.opts.conn, addr, responseTimeout<<doublings, func(l *conn.Link) {
		// An unresponsive broker can block the dial for seconds. Recording the dial lets the clock look for new leaders
		// meanwhile, and lets updateNodeLocked close the connection if the broker's address changes.
		p.mu.Lock()
		s.dialing, s.dialedAt = l, time.Now()
		p.startWatchLocked(s.dialedAt)
		p.mu.Unlock()
	})
	var measured responseTime
	if err == nil {
		measured, err = s.openPipe(l, openTimeout<<doublings)
	}

	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	s.dialing = nil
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

	// The ApiVersions request that finds the newest version of Produce also measures the round trip.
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
		// Close can block for seconds, until sarama's last call on the connection has returned.
		s.p.spawn(func(context.Context) { l.Close() })
	}
}

// backOffAfterDial reports a failed connection attempt and waits before the next one. It returns false if ctx ends.
func (s *sender) backOffAfterDial(ctx context.Context, err error) bool {
	p := s.p
	if ctx.Err() != nil {
		return false
	}

	p.mu.Lock()
	if s.lastErr == nil || conn.Cause(s.lastErr) != conn.Cause(err) { // log each cause once, not each attempt
		p.opts.Logger.Warn("cannot connect to broker", "broker", s.node.addr, "err", err)
	}
	s.lastErr = err
	s.failures++
	kind := classOfError(err)
	low, high := backoffBounds(kind)
	wait := backoff.Delay(s.failures+1, low, high)
	p.noteErrorLocked(err)
	p.metrics.errors[kind].Inc()

	// A broker that is down cannot say that its partitions have a new leader, so only metadata can show that.
	now := time.Now()
	for _, part := range s.ready {
		if part.sender == s {
			p.scheduleRefreshLocked(part.topic, 0)
			if part.waitedTooLong(now) {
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
	i, now := 0, time.Now()
	for ; i < len(s.ready); i++ {
		part := s.ready[i]
		if part.sender == s && part.sendable() && part.queue[0].poison == nil {
			// New timestamps can change the size of the batch, so they are set before it is measured.
			p.restampLocked(part, now)
			if !r.fitsLocked(part) {
				break // this partition and the later ones stay ready for the next request
			}
		}

		// The partition may have changed since it became ready. If it cannot be sent, it only leaves the list.
		part.scheduled = false
		if part.sender != s {
			p.advanceLocked(part)
			continue
		}
		// Parked keys are looked for at this last moment, because a key can be parked while its records wait.
		if part.sendable() && part.queue[0].poison == nil && !p.divertParkedLocked(part) {
			p.addHeadLocked(part, r)
		}
	}

	// Only the partitions that did not fit stay in the list.
	s.ready = slices.Delete(s.ready, 0, i)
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

// nameTopicsLocked decides whether the request names its topics by id or by name. Ids are safer: a re-created topic
// then rejects the records, whose partitions were chosen for the old topic. A request cannot mix the two, so one topic
// without an id makes it use an older version.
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

// fitsLocked reports whether a partition's head may join the request. An empty request takes a batch of any size.
func (r *request) fitsLocked(part *partition) bool {
	return len(r.batches) == 0 || r.size+part.headSize() <= r.sender.p.opts.sharedRequest
}

// addHeadLocked adds a partition's head to a request, unless there is no producer id yet.
func (p *Publisher) addHeadLocked(part *partition, r *request) {
	b := part.queue[0]
	if !part.number(b, p.producerID, p.epoch) {
		p.control.notify() // initProducer advances the partition once there is an id
		return
	}

	p.metrics.attempts.Add(float64(b.count))
	b.sealed = true // a resend must have exactly the same records
	part.inFlight = r
	part.unsentBytes -= b.size
	if len(part.queue) == 1 {
		// Everything that was flushed is in flight. New records gather again.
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

	// The protocol lists each topic once, followed by the batches of its partitions.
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

// encodeBatch encodes a batch and collects the caller's sequence numbers. The records are in the CPU cache at this
// point, and will not be when the response arrives.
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

// awaitAllowed waits until Hooks.Allowed returns true. It returns false if ctx ends.
func (s *sender) awaitAllowed(ctx context.Context) bool {
	for !s.p.opts.Allowed() {
		if backoff.Sleep(ctx, allowedPoll) != nil {
			return false
		}
	}
	return ctx.Err() == nil
}
