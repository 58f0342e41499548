package relay

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// standbyRegistry is implemented by a Lease through which standbys can tell the active instance that they are healthy.
type standbyRegistry interface {
	// Offer announces a healthy standby until ctx ends.
	Offer(ctx context.Context)
	// Offered reports whether any instance is doing so.
	Offered(ctx context.Context) bool
}

// healthMonitor runs Options.Probe and Options.Check. A standby that passes them offers to take over. An active
// instance that cannot publish yields only if it fails what such a standby passes, so an outage of both moves nothing.
type healthMonitor struct {
	relay    *Relay
	registry standbyRegistry // nil if the lease is none
	wake     chan struct{}   // signalled when the relay's waitReason changes
	ability  ability

	mu  sync.Mutex
	err error // of the last probe as a standby; cleared once the instance works
}

const (
	probeTimeout = 30 * time.Second
	// yieldAfter is how many checks in a row must favor the standby. Its offer may be one heartbeat out of date.
	yieldAfter = 2
)

var errNotProbed = errors.New("starting: checking that this standby could publish")

func newHealthMonitor(r *Relay) *healthMonitor {
	m := &healthMonitor{relay: r, wake: make(chan struct{}, 1), ability: ability{o: &r.o}}
	m.registry, _ = r.o.Lease.(standbyRegistry)
	if r.o.Probe != nil {
		m.err = errNotProbed
	}
	return m
}

// run checks at every heartbeat and every change of role, until ctx ends or it has called yield.
func (m *healthMonitor) run(ctx context.Context, yield func()) {
	r := m.relay
	if r.o.Probe == nil || r.o.NoStandby {
		return
	}
	offer := offering{registry: m.registry}
	defer offer.set(ctx, false)
	for strikes := 0; ctx.Err() == nil; {
		changed := r.o.Lease.Changed()
		lease, waiting := r.o.Lease.State(), r.waitReason()
		if lease.Other || waiting != notWaiting {
			// A standby with a checkpoint of its own would start elsewhere, and could skip rows.
			cause, _ := r.takeoverReason()
			sameFile := waiting == waitingForStore && r.hasCheckpoint(ctx)
			sameStore := r.o.SharedStore && cause != CauseCheckpoint && !r.history.unshared.Load()
			shared := sameFile || sameStore
			failed := m.failure() != nil
			passed := m.record(ctx, m.probe(ctx))
			if !passed {
				offer.set(ctx, false) // now, because the check may be slow
			} else if failed && m.ability.obstacle().Reason != "" {
				m.ability.expire()
			}
			m.ability.refresh(ctx)
			offer.set(ctx, passed && shared && !m.ability.obstacle().Misconfigured && !r.o.Lease.State().Held)
		} else {
			offer.set(ctx, false)
		}
		if err := m.reasonToYield(ctx, lease); err == nil {
			strikes = 0
		} else if strikes++; strikes == yieldAfter {
			r.log.Warn("cannot publish; yielding to a standby that can", "err", Sentence(err))
			m.record(ctx, err)
			yield()
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-m.wake:
		case <-time.After(r.o.Heartbeat):
		}
	}
}

// reasonToYield returns an error if this instance is the leader and cannot publish while a standby can. A
// standby cannot publish rows whose binlog is purged.
func (m *healthMonitor) reasonToYield(ctx context.Context, lease LeaseState) error {
	if !lease.Held {
		return nil
	}
	m.ability.tookOver()
	if m.failure() != nil { // it took over while unhealthy
		m.record(ctx, m.probe(ctx))
	}
	misconfigured := m.ability.obstacle().Misconfigured // as a standby
	cause := m.relay.Status().Cause
	if cause == CauseHalted && m.relay.lacksLeadersFile() && m.registry != nil && m.registry.Offered(ctx) {
		return errors.New("this instance does not have the checkpoint")
	}
	blocked := slices.Contains([]Cause{CauseSource, CauseKafka, CauseTopic, CauseStuck, CauseCheckpoint}, cause) ||
		misconfigured && cause == CauseHalted
	if !blocked || m.registry == nil || !m.registry.Offered(ctx) {
		return nil
	}
	err := m.probe(ctx)
	if err == nil && misconfigured && m.relay.purgedRowsError() == nil {
		m.ability.refresh(ctx)
		if found := m.ability.obstacle(); found.Misconfigured {
			err = errors.New(found.Reason)
		}
	}
	if err != nil && m.relay.CanRestart(ctx) == nil && m.registry.Offered(ctx) {
		return err
	}
	return nil
}

func (m *healthMonitor) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return m.relay.o.Probe(ctx)
}

// record keeps the result of a probe that ctx did not cut short, and reports whether it succeeded.
func (m *healthMonitor) record(ctx context.Context, err error) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ctx.Err() == nil {
		m.err = err
	}
	return err == nil
}

// result returns the recorded result, or errNotProbed.
func (m *healthMonitor) result() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

// failure returns the recorded result if a probe has failed.
func (m *healthMonitor) failure() error {
	if err := m.result(); !errors.Is(err, errNotProbed) {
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
