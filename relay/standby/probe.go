package standby

import (
	"context"
	"errors"
	"time"
)

// Checker tests whether this instance could publish. It writes and fences nothing. Calls do not overlap.
type Checker interface {
	// Probe tests the connections to the servers. It runs at every heartbeat, so it must be cheap. A standby is ready only
	// while Probe succeeds, and an active instance whose probe fails yields to such a standby. leads is true if this
	// instance holds the lease.
	Probe(ctx context.Context, leads bool) error
	// Check compares the configuration with the servers and the stored checkpoint. A standby is ready only while Check
	// finds no obstacle. It runs every checkInterval, and sooner after a failure.
	Check(ctx context.Context) Obstacle
}

const probeTimeout = 30 * time.Second

// ErrNotProbed is the result of the probe until one has ended.
var ErrNotProbed = errors.New("starting: checking that this standby could publish")

// SomeBrokersError is an error of Checker.Probe which means that Kafka responds, but that a broker which the relay
// needs does not. Either that broker has just failed, or only this host cannot reach it.
type SomeBrokersError struct{ Err error }

func (e SomeBrokersError) Error() string { return e.Err.Error() }
func (e SomeBrokersError) Unwrap() error { return e.Err }

// DeniedError is an error of Checker.Probe which means that the brokers respond, but refuse what the relay needs. A
// standby does not test that at every heartbeat, so its offer to take over can outlast a denial that affects it too.
type DeniedError struct {
	Err error
	// TestedEvery is the time between two of a standby's tests.
	TestedEvery time.Duration
}

func (e DeniedError) Error() string { return e.Err.Error() }
func (e DeniedError) Unwrap() error { return e.Err }

// probe runs Checker.Probe. It updates failingSince, but leaves the result to recordProbe.
func (m *Monitor) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	began := time.Now()
	err := m.opts.Checker.Probe(ctx, m.opts.Lease.State().Held)

	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.failingSince = time.Time{}
	} else if m.failingSince.IsZero() {
		m.failingSince = began
	}
	return err
}

// FailingSince returns when the probes began to fail, or zero.
func (m *Monitor) FailingSince() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failingSince
}

// recordProbe keeps the result of a probe, unless the end of ctx has cut the probe short. It reports whether err is
// nil.
func (m *Monitor) recordProbe(ctx context.Context, err error) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ctx.Err() == nil {
		m.err = err
	}
	return err == nil
}

// ProbeResult returns the recorded result, or ErrNotProbed.
func (m *Monitor) ProbeResult() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

// ProbeFailure returns the recorded result if a probe has failed.
func (m *Monitor) ProbeFailure() error {
	if err := m.ProbeResult(); !errors.Is(err, ErrNotProbed) {
		return err
	}
	return nil
}
