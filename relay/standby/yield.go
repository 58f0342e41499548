package standby

import (
	"context"
	"errors"
	"time"

	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

// This file decides whether the active instance yields. It does so if all of the following hold for yieldAfter tests in
// a row: it has stopped publishing (isBlocked), a standby offers to take over, and reasonToYield finds a fault that the
// standby has been tested for. A new reason to yield needs such a test, or both instances would yield in turn.

const (
	// yieldAfter is how many tests in a row must favor the standby.
	yieldAfter = 2
	// staleOfferHeartbeats is how long a standby's offer can outlast a fault: one heartbeat until its next probe, and
	// about one more until that probe times out.
	staleOfferHeartbeats = 2
)

// isBlocked reports whether the active instance has stopped for a reason that the standby might not share. A halt
// counts only if this instance's own setup is at fault, because a standby would halt at the same row or transaction. A
// paused instance is never blocked.
func (m *Monitor) isBlocked() bool {
	switch m.opts.Relay.Cause() {
	case status.CauseSource, status.CauseKafka, status.CauseTopic, status.CauseStuck, status.CauseCheckpoint:
		return true
	case status.CauseHalted:
		return m.lacksLeadersFile() || m.check.obstacle().Misconfigured
	}
	return false
}

func (m *Monitor) isOffered(ctx context.Context) bool {
	return m.registry != nil && m.registry.Offered(ctx)
}

// reasonToYield returns an error if this instance is the leader and cannot publish, while a standby offers to take
// over. It may run the probe and the check to find that out, and so blocks for the network.
func (m *Monitor) reasonToYield(ctx context.Context, lease lease.State) error {
	if !lease.Held {
		return nil
	}

	m.check.resetAsLeader()
	if m.ProbeFailure() != nil { // it took over while unhealthy
		m.recordProbe(ctx, m.probe(ctx))
	}

	if !m.isBlocked() || !m.isOffered(ctx) {
		return nil
	}
	if m.opts.Relay.Cause() == status.CauseHalted && m.lacksLeadersFile() {
		return errors.New("this instance does not have the checkpoint")
	}

	err := m.probe(ctx)
	// An instance that was misconfigured as a standby yields if it still is. The exception is that it has the only copy
	// of waiting rows, whose binlog the standby could not read.
	if err == nil && m.check.obstacle().Misconfigured && !m.opts.Relay.HasOnlyCopy() {
		m.check.refresh(ctx)
		if found := m.check.obstacle(); found.Misconfigured {
			err = errors.New(found.Reason)
		}
	}
	return err
}

// mayShareDenial reports whether err is a denial that the standby may not have tested for since firstStrike. Both
// instances usually have the same Kafka user.
func (m *Monitor) mayShareDenial(err error, firstStrike time.Time) bool {
	denial, ok := errors.AsType[DeniedError](err)
	return ok && time.Since(firstStrike) < denial.TestedEvery+staleOfferHeartbeats*m.opts.Heartbeat
}

// confirmYield makes the final decision. The standby's offer may date from before a fault that both instances share, so
// it first waits until the standby must have tested the brokers again since firstStrike.
func (m *Monitor) confirmYield(ctx context.Context, firstStrike time.Time) bool {
	current := firstStrike.Add(staleOfferHeartbeats * m.opts.Heartbeat)
	if backoff.Sleep(ctx, time.Until(current)) != nil {
		return false
	}
	return m.opts.Relay.CanRestart(ctx) == nil && m.isOffered(ctx) && m.isBlocked()
}
