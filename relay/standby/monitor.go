// Package standby finds out whether an instance could publish after a takeover, and decides when the active instance
// should yield, that is, leave the leader lease to a standby.
//
// A standby that passes the tests of its [Checker] offers to take over. An active instance that cannot publish yields
// only if it fails a test that such a standby passes. An outage that affects both instances therefore does not move the
// lease. yield.go has that decision, and leader.go compares a standby with the active instance's checkpoint.
package standby

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
)

// Setup describes what a standby can observe. It comes from the configuration.
type Setup struct {
	// Checker tests the servers. Without one, a standby is always ready, and the active instance never yields.
	Checker Checker
	// Store reads the checkpoint. It may be nil if WithoutCheckpoint is Continues.
	Store Store
	// SharedStore says that instances on all hosts use the same checkpoint. Otherwise the active instance yields only
	// to a standby that is waiting for its store.
	SharedStore       bool
	WithoutCheckpoint Fallback
}

// Options configure a Monitor. Only Setup and Flags may have their zero values.
type Options struct {
	Setup

	Relay     Relay
	Lease     lease.Lease
	Memory    *Memory
	Heartbeat time.Duration
	Flags     problem.Flags // for the commands in problems
	Logger    *slog.Logger
}

// Relay is all that a Monitor may ask of its instance. The methods are safe for concurrent use, and only CanRestart
// blocks.
type Relay interface {
	// Cause returns why the instance is not ready, or "".
	Cause() status.Cause
	Active() bool
	Paused() bool
	// HasCheckpoint reports whether this process has loaded or saved a checkpoint.
	HasCheckpoint() bool
	// HasOnlyCopy reports whether the session has waiting rows whose binlog was last known to be purged.
	HasOnlyCopy() bool
	// CanRestart asks the source again, and returns an error if ending the session would lose such rows.
	CanRestart(ctx context.Context) error
	// Unwatched returns those of a checkpoint's tables that this process would not publish.
	Unwatched(tables []string) []string
}

// registry is implemented by a lease through which standbys can tell the active instance that they are healthy.
type registry interface {
	// Offer announces a healthy standby until ctx ends.
	Offer(ctx context.Context)
	// Offered reports whether any instance is doing so.
	Offered(ctx context.Context) bool
}

// WaitReason is why an instance is not asking for the lease.
type WaitReason uint8

const (
	NotWaiting           WaitReason = iota
	WaitingForStore                 // another process on this host has the checkpoint file
	WaitingAfterFailover            // this instance has just yielded, or was fenced
)

// Monitor watches one relay's fitness to publish. Its methods are safe for concurrent use, but calls of Run must not
// overlap.
type Monitor struct {
	opts     Options
	registry registry      // nil if the lease does not implement it
	wake     chan struct{} // signalled when waiting changes
	check    takeoverCheck

	passedAt time.Time // when a probe as a standby last succeeded; used by Run only

	// mu guards the fields below, which the status reads.
	mu           sync.Mutex
	err          error     // of the last probe as a standby; cleared once the instance works
	failingSince time.Time // when the first of the consecutive failed probes began, or zero
	waiting      WaitReason
	unwatched    []string // tables of the active instance's checkpoint that this standby has no rule for
}

const (
	// looksPerHeartbeat is how often an active instance looks at its own status, which needs no I/O.
	looksPerHeartbeat = 5
	// electionTime is how long a standby stays ready although a broker does not respond. Kafka moves the partitions of
	// a dead broker after 9 seconds (18 with ZooKeeper), and later if that broker was also the controller.
	electionTime = 30 * time.Second
)

// New returns a Monitor. It starts nothing.
func New(o Options) *Monitor {
	m := &Monitor{opts: o, wake: make(chan struct{}, 1)}
	m.registry, _ = o.Lease.(registry)
	if o.isTested() {
		m.err = ErrNotProbed
		m.check = takeoverCheck{checker: o.Checker, heartbeat: o.Heartbeat, log: o.Logger}
	}
	return m
}

func (s *Setup) isTested() bool { return s.Checker != nil }

// SetWaiting records why the relay is not asking for the lease, and wakes Run, whose tests depend on that.
func (m *Monitor) SetWaiting(reason WaitReason) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.waiting = reason
	async.Notify(m.wake)
}

// Waiting returns the last argument of SetWaiting.
func (m *Monitor) Waiting() WaitReason {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.waiting
}

// Run tests at every heartbeat and every change of role, until ctx ends or it has called yield.
func (m *Monitor) Run(ctx context.Context, yield func()) {
	if !m.opts.isTested() {
		return
	}
	offer := offering{registry: m.registry}
	defer offer.set(ctx, false)

	var strikes []time.Time // when each of the consecutive tests that favored the standby began
	for ctx.Err() == nil {
		began, changed := time.Now(), m.opts.Lease.Changed()
		lease, waiting := m.opts.Lease.State(), m.Waiting()
		if lease.Other || waiting != NotWaiting {
			m.testAsStandby(ctx, &offer, waiting)
		} else {
			offer.set(ctx, false)
		}

		interval := m.opts.Heartbeat
		if lease.Held && !m.isBlocked() && m.ProbeFailure() == nil {
			interval /= looksPerHeartbeat // a takeover should not wait for the next heartbeat
		}

		// One failed test may be a brief fault, so only several in a row lead to a yield.
		err := m.reasonToYield(ctx, lease)
		strikes = append(strikes, began)
		if err == nil {
			strikes = nil
		}
		if len(strikes) >= yieldAfter && !m.mayShareDenial(err, strikes[0]) && m.confirmYield(ctx, strikes[0]) {
			m.opts.Logger.Warn("cannot publish; yielding to a standby that can", "err", status.Sentence(err))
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
func (m *Monitor) testAsStandby(ctx context.Context, offer *offering, waiting WaitReason) {
	// A standby with a checkpoint of its own would start elsewhere, and could skip rows.
	cause, _ := m.whyNoPosition()
	sameFile := waiting == WaitingForStore && m.canTakeOverSafely(ctx)
	sameStore := m.opts.SharedStore && cause != status.CauseCheckpoint && !m.opts.Memory.storeUnshared.Load()

	failedBefore := m.ProbeFailure() != nil
	err := m.probe(ctx)
	if err != nil {
		offer.set(ctx, false) // now, because the check may be slow
	} else {
		m.passedAt = time.Now()
	}

	// A broker that has died keeps its partitions for some seconds. The standby could do no better than the active
	// instance meanwhile, so it withdraws its offer. But nothing is wrong with the standby, so it stays ready.
	if errors.As(err, new(SomeBrokersError)) && time.Since(m.passedAt) < electionTime {
		return
	}

	passed := m.recordProbe(ctx, err)
	// The outage that has just ended may have caused the check's obstacle, so repeat the check at once.
	if passed && failedBefore && m.check.obstacle().Reason != "" {
		m.check.expire()
	}
	m.check.refresh(ctx)

	wouldPublish := passed && !m.check.obstacle().Misconfigured && !m.opts.Relay.Paused()
	offer.set(ctx, wouldPublish && (sameFile || sameStore) && !m.opts.Lease.State().Held)
}

// offering switches a standby's offer on and off.
type offering struct {
	registry registry // may be nil
	stop     func()   // nil while off
}

func (o *offering) set(ctx context.Context, on bool) {
	switch {
	case on && o.stop == nil && o.registry != nil:
		o.stop = async.Start(context.WithoutCancel(ctx), o.registry.Offer)
	case !on && o.stop != nil:
		o.stop()
		o.stop = nil
	}
}
