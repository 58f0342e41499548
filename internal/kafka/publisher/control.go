package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

const (
	// refreshEvery is the interval of the routine refresh of a topic's metadata and limits.
	refreshEvery = 3 * time.Minute
	// refreshIdle is the refresh interval of an unusable topic for which no record waits.
	refreshIdle = 30 * time.Second
	// minRefreshInterval is the minimum time between two refreshes of a topic.
	minRefreshInterval = 100 * time.Millisecond
	// controlReadTimeout bounds the read of one response, and controlCallTimeout a whole request.
	controlReadTimeout = 2 * time.Second
	controlCallTimeout = 2500 * time.Millisecond
	defaultIdle        = 5 * time.Second
	// maxDoublings bounds how often a timeout doubles after failures.
	maxDoublings = 3
	// maxRefreshTopics bounds the topics of one request.
	maxRefreshTopics = 200
)

// control requests metadata, topic limits and producer ids. It has its own connection, because a broker responds in
// order and a produce request may take seconds.
type control struct {
	p    *Publisher
	wake chan struct{}

	// Only the control goroutine uses the remaining fields.
	link          *conn.Link
	addr          string
	rotation      conn.Rotation   // chooses the next address to dial
	failures      int             // consecutive failed rounds
	linkResponded bool            // link has delivered a response
	responded     bool            // a broker has responded in this round
	retryAt       time.Time       // after a failure, no request is sent before this time
	logged        map[string]bool // causes logged since the last successful round

	timeouts       map[string]int // by address: requests that timed out since its last complete round
	callTimeout    time.Duration  // of one request on link
	describeFailed bool           // the last DescribeConfigs request got no response

	surveyAt     time.Time // when the next survey is due
	surveyFailed bool      // the last survey was not confirmed, so surveyWanted does not bring the next one forward
}

func newControl(p *Publisher) *control {
	return &control{p: p, wake: make(chan struct{}, 1), logged: map[string]bool{}, timeouts: map[string]int{}}
}

// notify wakes the goroutine. It does not block.
func (c *control) notify() { async.Notify(c.wake) }

// scheduleRefreshLocked requests a topic's metadata after delay, at most once per minRefreshInterval. It never
// postpones a refresh that is due earlier.
func (p *Publisher) scheduleRefreshLocked(t *topic, delay time.Duration) {
	now := time.Now()
	at := now.Add(delay)
	if earliest := t.askedAt.Add(minRefreshInterval); at.Before(earliest) {
		at = earliest
	}
	if t.refreshAt.IsZero() || at.Before(t.refreshAt) {
		t.refreshAt = at
		p.control.notify()
	}
}

// retryRefreshLocked schedules the next refresh of an unusable topic: with backoff, or after refreshIdle if no record
// waits.
func (p *Publisher) retryRefreshLocked(t *topic) {
	wait := backoff.Delay(t.failures+1, minRefreshInterval, 2*time.Second)
	if t.routed == 0 && len(t.unrouted) == 0 {
		wait = refreshIdle
	}
	t.refreshAt = time.Now().Add(wait)
	t.failures++
}

// refreshIfIdleLocked refreshes an unusable topic that is about to get its first waiting record. Without records, the
// topic's next refresh may be as far away as refreshIdle.
func (p *Publisher) refreshIfIdleLocked(t *topic) {
	if t.routed == 0 && len(t.unrouted) == 0 {
		p.scheduleRefreshLocked(t, 0)
	}
}

// refreshLimitsLocked requests a topic's configuration.
func (p *Publisher) refreshLimitsLocked(t *topic) {
	t.limitsStale = true
	p.scheduleRefreshLocked(t, 0)
}

// run does a round of requests whenever it is woken or something is due, until ctx ends.
func (c *control) run(ctx context.Context) {
	defer c.disconnect()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		case <-c.surveyWanted():
			if !c.surveyFailed {
				c.surveyAt = time.Time{}
			}
		case <-c.p.tails.caughtUp: // the last survey could not be confirmed without that check
			c.surveyAt = time.Time{}
		case <-timer.C:
		}

		// Failing partitions keep waking this goroutine, which must not shorten its backoff.
		if wait := time.Until(c.retryAt); wait > 0 {
			timer.Reset(wait)
			continue
		}

		c.responded = false
		err := c.runRound(ctx)
		// A round can fail although the brokers are reachable, as when a producer id is denied. The survey still runs then.
		if err == nil || c.responded {
			c.survey(ctx)
		}
		if ctx.Err() != nil {
			return
		}

		if err != nil {
			c.backOff(err)
			timer.Reset(time.Until(c.retryAt))
			continue
		}
		if c.responded {
			c.failures = 0
			clear(c.logged)
			delete(c.timeouts, c.addr)
		}
		timer.Reset(time.Until(c.nextAt()))
	}
}

// backOff records a failed round and delays the next one.
func (c *control) backOff(err error) {
	c.failures++
	kind := classOfError(err)
	low, high := backoffBounds(kind)
	c.retryAt = time.Now().Add(backoff.Delay(c.failures+1, low, high))

	p := c.p
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	p.noteErrorLocked(err)
	p.metrics.errors[kind].Inc()
	if cause := conn.Cause(err); !c.logged[cause] {
		c.logged[cause] = true
		p.opts.Logger.Warn("request to broker failed", "broker", c.addr, "err", err)
	}
}

// nextAt returns when the next refresh, ping or survey is due.
func (c *control) nextAt() time.Time {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()

	at := c.p.respondedAt.Add(c.p.opts.Idle)
	if c.p.opts.reportsLosses && c.surveyAt.Before(at) {
		at = c.surveyAt
	}
	for _, t := range c.p.topics {
		if !t.refreshAt.IsZero() && t.refreshAt.Before(at) {
			at = t.refreshAt
		}
	}
	return at
}

// runRound requests a producer id if one is needed, refreshes all topics that are due, and pings a broker if necessary.
func (c *control) runRound(ctx context.Context) error {
	p := c.p
	p.mu.Lock()
	needID := p.producerID == noProducer && p.txn == nil // with transactions, the coordinator provides the id
	p.mu.Unlock()

	// A failure to get an id does not end the round, because the topics still need their metadata.
	var noID error
	if needID {
		noID = c.initProducer(ctx)
	}

	for {
		due := c.takeDueTopics(time.Now())
		if len(due) == 0 {
			if noID != nil && !c.responded {
				return noID // a ping would fail in the same way
			}
			return errors.Join(noID, c.ping(ctx))
		}
		if err := c.refresh(ctx, due); err != nil {
			// takeDueTopics has cleared the schedule of these topics.
			p.mu.Lock()
			for _, name := range due {
				p.scheduleRefreshLocked(p.topics[name], 0)
			}
			p.unlockAndRunCallbacks()
			return err
		}
	}
}

// requestError says what was requested, unless err already explains a failed connection.
func requestError(what string, err error) error {
	if _, ok := errors.AsType[*conn.Error](err); ok {
		return err
	}
	return fmt.Errorf("requesting %s: %w", what, err)
}

// ping contacts a broker if none has responded for Options.Idle, so that an idle publisher notices an outage.
func (c *control) ping(ctx context.Context) error {
	c.p.mu.Lock()
	silence := time.Since(c.p.respondedAt)
	c.p.mu.Unlock()
	if silence < c.p.opts.Idle {
		return nil
	}
	err := c.call(ctx, func(b *sarama.Broker) error {
		_, err := b.ApiVersions(&sarama.ApiVersionsRequest{})
		return err
	})
	if err != nil {
		return requestError("API versions", err)
	}
	return nil
}

// takeDueTopics returns the topics whose refresh is due, and clears their schedule. Unusable topics that have waited
// half their time join them, so that the number of requests does not grow with the number of such topics.
func (c *control) takeDueTopics(now time.Time) []string {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()

	var names, soon []string
	for name, t := range c.p.topics {
		switch {
		case t.refreshAt.IsZero():
		case !t.refreshAt.After(now):
			names = append(names, name)
		case t.failures > 0 && now.Sub(t.askedAt) >= max(t.refreshAt.Sub(now), minRefreshInterval):
			soon = append(soon, name)
		}
	}
	if len(names) > 0 {
		names = append(names, soon...)
	}

	names = names[:min(len(names), maxRefreshTopics)]
	for _, name := range names {
		t := c.p.topics[name]
		t.refreshAt, t.askedAt = time.Time{}, now
	}
	return names
}

// refresh reads metadata and any unknown or stale limits, then routes the records that waited for them.
func (c *control) refresh(ctx context.Context, names []string) error {
	p := c.p
	var resp *sarama.MetadataResponse
	err := c.call(ctx, func(b *sarama.Broker) (err error) {
		resp, err = b.GetMetadata(sarama.NewMetadataRequest(p.opts.version, names))
		return err
	})
	if err != nil {
		return requestError("metadata", err)
	}
	if len(resp.Brokers) == 0 {
		c.disconnect()
		return requestError("metadata", conn.ErrNoBrokers)
	}

	now := time.Now()
	p.applyMetadata(resp, now)
	if err := c.readLimits(ctx, resp, now); err != nil {
		return err
	}

	p.mu.Lock()
	for _, m := range resp.Topics {
		if t := p.topics[m.Name]; t != nil && len(m.Partitions) > 0 && !t.limitsAt.IsZero() {
			p.routeLocked(t)
			if t.checking { // the metadata is already too old to reject a record
				p.scheduleRefreshLocked(t, 0)
			}
		}
	}
	p.unlockAndRunCallbacks()

	return c.create(ctx, resp) // last, so that its failure does not delay the topics that exist
}

// initProducer requests a producer id. It checks both the error code and the id: a starting broker returns code 14 and
// id -1, and batches with id -1 are accepted without idempotence.
func (c *control) initProducer(ctx context.Context) error {
	p := c.p
	var resp *sarama.InitProducerIDResponse
	err := c.call(ctx, func(b *sarama.Broker) (err error) {
		resp, err = b.InitProducerID(p.opts.initRequest())
		return err
	})
	if err == nil && resp.Err != sarama.ErrNoError {
		err = resp.Err
	}
	if err == nil && resp.ProducerID < 0 {
		err = fmt.Errorf("invalid producer id %d in the response", resp.ProducerID)
	}

	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	if err != nil {
		p.producerIDErr = p.opts.explainNoProducerID(c.addr, err)
		return requestError("a producer id", err)
	}

	p.producerIDErr = nil
	p.producerID = resp.ProducerID
	for _, t := range p.topics {
		for _, part := range t.parts {
			p.advanceLocked(part)
		}
	}
	return nil
}

// explainNoProducerID returns the error that explains why there is no producer id.
func (s *settings) explainNoProducerID(addr string, err error) error {
	var connect *conn.Error
	switch {
	case errors.As(err, &connect):
		return connect
	case errors.Is(err, sarama.ErrClusterAuthorizationFailed):
		return problem.Wrap(fmt.Errorf("the Kafka broker at %s denies this user a producer id", addr), s.producerIDSteps()...)
	}
	return problem.Wrap(fmt.Errorf("the Kafka broker at %s returned no producer id: %v", addr, err),
		problem.Do("wait until it has started, or see its log"))
}

// producerIDSteps returns the steps for a user who is denied a producer id. The usual cause is that the user may not
// write to any topic.
func (s *settings) producerIDSteps() problem.Steps {
	commands := s.conn.Commands(s.Brokers)
	needed := commands.Needed()
	if len(needed) == 0 || commands.IAM {
		return problem.Steps{problem.Run(problem.Fix, "allow it with", commands.Allow(admin.ProducerID()))}
	}
	return problem.Steps{
		problem.Run(problem.Fix, "allow it to publish with", commands.Allow(needed[0])),
		problem.Run(problem.Fix, "if that is not enough, as before Kafka 2.8, add", commands.Allow(admin.ProducerID())),
		admin.FindMissing,
	}
}

// initRequest returns an InitProducerId request of the newest version that the configured protocol allows.
func (s *settings) initRequest() *sarama.InitProducerIDRequest {
	req := &sarama.InitProducerIDRequest{Version: 1, ProducerID: -1, ProducerEpoch: -1}
	switch {
	case s.version.IsAtLeast(sarama.V2_7_0_0):
		req.Version = 4
	case s.version.IsAtLeast(sarama.V2_5_0_0):
		req.Version = 3
	case s.version.IsAtLeast(sarama.V2_4_0_0):
		req.Version = 2
	}
	return req
}

// call runs one request on the control connection, dialing it if there is none. After an error the connection is
// dropped and the next call tries another broker. A broker that timed out gets twice as long the next time.
func (c *control) call(ctx context.Context, f func(*sarama.Broker) error) error {
	if err := c.dial(ctx); err != nil {
		return err
	}

	began := time.Now()
	limit := time.AfterFunc(c.callTimeout, c.link.Cut)
	err := f(c.link.Broker)
	limit.Stop() // if it has fired, the next call dials again

	// The request was not sent, and a new login may be accepted. This repeats at most once, because a new connection has
	// not responded yet.
	if c.linkResponded && conn.RenewalRefused(err) {
		c.disconnect()
		return c.call(ctx, f)
	}
	if err != nil {
		if time.Since(began) >= controlReadTimeout {
			c.timeouts[c.addr]++
		}
		// An error on the first request may come from the connection's settings, which Explain can describe.
		if c.linkResponded {
			err = fmt.Errorf("broker %s: %w", c.addr, c.link.Redact(err))
		} else {
			err = c.p.opts.conn.Explain(c.link, c.addr, err)
		}
		c.disconnect()
		return err
	}

	c.responded, c.linkResponded = true, true
	c.p.mu.Lock()
	c.p.respondedAt = time.Now()
	c.p.mu.Unlock()
	return nil
}

// dial connects to the current address of the rotation, unless the connection is still usable.
func (c *control) dial(ctx context.Context) error {
	if c.link != nil && !c.link.Dead() {
		return nil
	}

	c.disconnect()
	c.addr = c.rotation.Current(c.p.addresses())
	doublings := min(c.timeouts[c.addr], maxDoublings)
	l, err := conn.Dial(ctx, &c.p.opts.conn, c.addr, controlReadTimeout<<doublings, nil)
	if err != nil {
		c.rotation.Advance()
		c.checkCluster(ctx, err)
		return err
	}

	c.link = l
	c.linkResponded = false
	c.callTimeout = controlCallTimeout << doublings
	return nil
}

// disconnect closes the connection. The next dial goes to the next address.
func (c *control) disconnect() {
	if l := c.link; l != nil {
		c.link = nil
		c.rotation.Advance()
		l.Cut()
		c.p.spawn(func(context.Context) { l.Close() }) // ends with the last call on the broker
	}
}

// addresses returns the bootstrap addresses, followed by those from metadata.
func (p *Publisher) addresses() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	addrs := append([]string(nil), p.opts.Brokers...)
	for _, n := range p.nodes {
		addrs = append(addrs, n.addr)
	}
	slices.Sort(addrs[len(p.opts.Brokers):]) // a stable order, so that a rotation reaches each
	return addrs
}
