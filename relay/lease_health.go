package relay

import (
	"context"
	"errors"
	"sync"
	"time"

	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/wiring"
)

// standbyRegistry is implemented by a Lease through which standbys can tell the active instance that they are healthy.
type standbyRegistry interface {
	// Offer announces a healthy standby until ctx ends.
	Offer(ctx context.Context)
	// Offered reports whether any instance is doing so.
	Offered(ctx context.Context) bool
}

// healthMonitor runs Options.Probe and Options.Check. A standby that passes both offers to take over. An active
// instance that cannot publish yields only if it fails a test that such a standby passes. An outage that affects both
// instances therefore does not move the lease.
type healthMonitor struct {
	relay    *Relay
	registry standbyRegistry // nil if the lease does not implement it
	wake     chan struct{}   // signalled when the relay's waitReason changes
	check    takeoverCheck

	passedAt time.Time // when a probe as a standby last succeeded; used by run only

	// mu guards the two fields below, which Status reads.
	mu           sync.Mutex
	err          error     // of the last probe as a standby; cleared once the instance works
	failingSince time.Time // when the first of the consecutive failed probes began, or zero
}

const (
	probeTimeout = 30 * time.Second
	// yieldAfter is how many tests in a row must favor the standby.
	yieldAfter = 2
	// staleOfferHeartbeats is how long a standby's offer can outlast a fault: one heartbeat until its next probe, and
	// about one more until that probe times out.
	staleOfferHeartbeats = 2
	// looksPerHeartbeat is how often an active instance looks at its own status, which needs no I/O.
	looksPerHeartbeat = 5
	// electionTime is how long a standby stays ready although a broker does not respond. Kafka moves the partitions of
	// a dead broker after 9 seconds (18 with ZooKeeper), and later if that broker was also the controller.
	electionTime = 30 * time.Second
)

var errNotProbed = errors.New("starting: checking that this standby could publish")

func newHealthMonitor(r *Relay) *healthMonitor {
	m := &healthMonitor{relay: r, wake: make(chan struct{}, 1), check: takeoverCheck{opts: &r.opts}}
	m.registry, _ = r.opts.Lease.(standbyRegistry)
	if r.opts.Probe != nil {
		m.err = errNotProbed
	}
	return m
}

// run checks at every heartbeat and every change of role, until ctx ends or it has called yield.
func (m *healthMonitor) run(ctx context.Context, yield func()) {
	r := m.relay
	if r.opts.Probe == nil || r.opts.NoStandby {
		return
	}
	offer := offering{registry: m.registry}
	defer offer.set(ctx, false)

	var strikes []time.Time // when each of the consecutive tests that favored the standby began
	for ctx.Err() == nil {
		began, changed := time.Now(), r.opts.Lease.Changed()
		lease, waiting := r.opts.Lease.State(), r.waitReason()
		if lease.Other || waiting != notWaiting {
			m.testAsStandby(ctx, &offer, waiting)
		} else {
			offer.set(ctx, false)
		}

		interval := r.opts.Heartbeat
		if lease.Held && !m.isBlocked() && m.probeFailure() == nil {
			interval /= looksPerHeartbeat // a takeover should not wait for the next heartbeat
		}

		// One failed test may be a brief fault, so only several in a row lead to a yield.
		err := m.reasonToYield(ctx, lease)
		strikes = append(strikes, began)
		if err == nil {
			strikes = nil
		}
		if len(strikes) >= yieldAfter && !m.mayShareDenial(err, strikes[0]) && m.confirmYield(ctx, strikes[0]) {
			r.log.Warn("cannot publish; yielding to a standby that can", "err", status.Sentence(err))
			m.recordProbe(ctx, err)
			yield()
			return
		}

		select {
		case <-ctx.Done():
		case <-changed:
		case <-m.wake:
		case <-time.After(time.Until(began.Add(interval))):
		}
	}
}

// testAsStandby finds out whether this standby could publish, and offers to take over only if so.
func (m *healthMonitor) testAsStandby(ctx context.Context, offer *offering, waiting waitReason) {
	r := m.relay
	// A standby with a checkpoint of its own would start elsewhere, and could skip rows.
	cause, _ := r.whyNoPosition()
	sameFile := waiting == waitingForStore && r.hasCheckpoint(ctx)
	sameStore := r.opts.SharedStore && cause != status.CauseCheckpoint && !r.history.storeUnshared.Load()

	failedBefore := m.probeFailure() != nil
	err := m.probe(ctx)
	if err != nil {
		offer.set(ctx, false) // now, because the check may be slow
	} else {
		m.passedAt = time.Now()
	}

	// A broker that has died keeps its partitions for some seconds. The standby could do no better than the active
	// instance meanwhile, so it withdraws its offer. But nothing is wrong with the standby, so it stays ready.
	if errors.As(err, new(wiring.SomeBrokersError)) && time.Since(m.passedAt) < electionTime {
		return
	}

	passed := m.recordProbe(ctx, err)
	// The outage that has just ended may have caused the check's obstacle, so repeat the check at once.
	if passed && failedBefore && m.check.obstacle().Reason != "" {
		m.check.expire()
	}
	m.check.refresh(ctx)

	wouldPublish := passed && !m.check.obstacle().Misconfigured && r.pause.pausedSince().IsZero()
	offer.set(ctx, wouldPublish && (sameFile || sameStore) && !r.opts.Lease.State().Held)
}

// isBlocked reports whether the active instance has stopped for a reason that the standby might not share. A halt
// counts only if this instance's own setup is at fault, because a standby would halt at the same row or transaction. A
// paused instance is never blocked.
func (m *healthMonitor) isBlocked() bool {
	switch m.relay.Status().Cause {
	case status.CauseSource, status.CauseKafka, status.CauseTopic, status.CauseStuck, status.CauseCheckpoint:
		return true
	case status.CauseHalted:
		return m.relay.lacksLeadersFile() || m.check.obstacle().Misconfigured
	}
	return false
}

func (m *healthMonitor) isOffered(ctx context.Context) bool {
	return m.registry != nil && m.registry.Offered(ctx)
}

// reasonToYield returns an error if this instance is the leader and cannot publish, while a standby offers to take
// over. It may run the probe and the check to find that out, and so blocks for the network.
func (m *healthMonitor) reasonToYield(ctx context.Context, lease lease.State) error {
	if !lease.Held {
		return nil
	}

	m.check.resetAsLeader()
	if m.probeFailure() != nil { // it took over while unhealthy
		m.recordProbe(ctx, m.probe(ctx))
	}

	if !m.isBlocked() || !m.isOffered(ctx) {
		return nil
	}
	if m.relay.Status().Cause == status.CauseHalted && m.relay.lacksLeadersFile() {
		return errors.New("this instance does not have the checkpoint")
	}

	err := m.probe(ctx)
	// An instance that was misconfigured as a standby yields if it still is. The exception is that it has the only copy
	// of waiting rows, whose binlog the standby could not read.
	if err == nil && m.check.obstacle().Misconfigured && m.relay.purgedRowsError() == nil {
		m.check.refresh(ctx)
		if found := m.check.obstacle(); found.Misconfigured {
			err = errors.New(found.Reason)
		}
	}
	return err
}

// mayShareDenial reports whether err is a denial that the standby may not have tested for since firstStrike. Both
// instances usually have the same Kafka user.
func (m *healthMonitor) mayShareDenial(err error, firstStrike time.Time) bool {
	denial, ok := errors.AsType[wiring.DeniedError](err)
	return ok && time.Since(firstStrike) < denial.TestedEvery+staleOfferHeartbeats*m.relay.opts.Heartbeat
}

// confirmYield makes the final decision. The standby's offer may date from before a fault that both instances share, so
// it first waits until the standby must have tested the brokers again since firstStrike.
func (m *healthMonitor) confirmYield(ctx context.Context, firstStrike time.Time) bool {
	current := firstStrike.Add(staleOfferHeartbeats * m.relay.opts.Heartbeat)
	if backoff.Sleep(ctx, time.Until(current)) != nil {
		return false
	}
	return m.relay.CanRestart(ctx) == nil && m.isOffered(ctx) && m.isBlocked()
}

// probe runs Options.Probe. It updates failingSince, but leaves the result to recordProbe.
func (m *healthMonitor) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	began := time.Now()
	err := m.relay.opts.Probe(ctx)

	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.failingSince = time.Time{}
	} else if m.failingSince.IsZero() {
		m.failingSince = began
	}
	return err
}

// failureBegan returns when the probes began to fail, or zero.
func (m *healthMonitor) failureBegan() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failingSince
}

// recordProbe keeps the result of a probe, unless the end of ctx has cut the probe short. It reports whether err is
// nil.
func (m *healthMonitor) recordProbe(ctx context.Context, err error) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ctx.Err() == nil {
		m.err = err
	}
	return err == nil
}

// probeResult returns the recorded result, or errNotProbed.
func (m *healthMonitor) probeResult() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

// probeFailure returns the recorded result if a probe has failed.
func (m *healthMonitor) probeFailure() error {
	if err := m.probeResult(); !errors.Is(err, errNotProbed) {
		return err
	}
	return nil
}

// offering switches a standby's offer on and off.
type offering struct {
	registry standbyRegistry // may be nil
	stop     func()          // nil while off
}

func (o *offering) set(ctx context.Context, on bool) {
	switch {
	case on && o.stop == nil && o.registry != nil:
		o.stop = background(ctx, o.registry.Offer)
	case !on && o.stop != nil:
		o.stop()
		o.stop = nil
	}
}
