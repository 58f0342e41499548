package relay

import (
	"context"

	"outbox-relay/internal/status"
	"outbox-relay/relay/standby"
)

// Only the instance that holds the leader lease may publish. The lease itself is in internal/mysql/lease, and package
// standby has what an instance does while it waits. This file connects that package to the relay.

func newStandbyMonitor(r *Relay) *standby.Monitor {
	o := &r.opts
	return standby.New(standby.Options{
		Setup: o.Standby, Relay: monitoredRelay{r}, Lease: o.Lease, Memory: &r.history.others,
		Heartbeat: o.Heartbeat, Flags: o.Commands.Flags, Logger: r.log,
	})
}

// monitorFitness runs the standby.Monitor until ctx ends, or until it has called yield.
func (r *Relay) monitorFitness(ctx context.Context, yield func()) {
	if !r.opts.NoStandby {
		r.standby.Run(ctx, yield)
	}
}

// monitoredRelay implements standby.Relay.
type monitoredRelay struct{ r *Relay }

func (m monitoredRelay) Cause() status.Cause {
	if recent := m.r.restingCause.Load(); recent != nil {
		return *recent
	}
	return m.r.Status().Cause
}
func (m monitoredRelay) Active() bool        { return m.r.active() }
func (m monitoredRelay) Paused() bool        { return !m.r.pause.pausedSince().IsZero() }
func (m monitoredRelay) HasCheckpoint() bool { return m.r.history.last.Load() != nil }
func (m monitoredRelay) HasOnlyCopy() bool   { return m.r.purgedRowsError() != nil }

func (m monitoredRelay) CanRestart(ctx context.Context) error { return m.r.CanRestart(ctx) }
func (m monitoredRelay) Unwatched(tables []string) []string   { return m.r.opts.unwatched(tables) }
