package app

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/app/check"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/standby"
)

// PodProbe decides whether a process may replace another, as in a rollout or an eviction. It passes if no source shows
// that the process could not publish, and at least one shows that it could.
type PodProbe struct {
	mu      sync.Mutex // serializes Ready
	sources []*probedSource
}

// NewPodProbe returns the probe of the sources that were added to r.
func NewPodProbe(r *Reloader) *PodProbe {
	p := new(PodProbe)
	for _, runner := range r.runners {
		p.sources = append(p.sources, &probedSource{runner: runner, wake: make(chan struct{}, 1)})
	}
	return p
}

// Run makes the checks that Ready asks for, until ctx ends.
func (p *PodProbe) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, s := range p.sources {
		wg.Go(func() { s.runChecks(ctx) })
	}
	wg.Wait()
}

// Ready takes the sources' statuses, in the order of Reloader.Add. Its error names no row. It does no I/O.
func (p *PodProbe) Ready(statuses []status.Status) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var problems []error
	anyAble := false
	for i, s := range p.sources {
		st := &statuses[i]
		s.last = s.classify(st, s.runner.reach())
		switch s.last {
		case sourceUndecided:
			problems = append(problems, fmt.Errorf("this pod has not shown yet that it could publish %s", st.Name))
		case sourceUnable:
			problems = append(problems, fmt.Errorf("this pod could not publish %s; run: outbox-relay check", st.Name))
		case sourceCutOff:
			problems = append(problems,
				fmt.Errorf("another instance reaches %s, but this pod does not; check its address", st.Name))
		case sourceAble:
			anyAble = true
		case sourceExcused:
		}
	}
	if len(problems) == 0 && !anyAble {
		return errors.New("this pod can publish none of its sources")
	}
	return errors.Join(problems...)
}

// sourceState is what one source shows about its process.
type sourceState uint8

const (
	sourceUndecided sourceState = iota
	sourceUnable                // the process could not publish it
	sourceCutOff                // only other processes reach it
	sourceExcused               // no other process would do better
	sourceAble                  // the process publishes it, or will when it is resumed or back
)

// probedSource is one source of a PodProbe.
type probedSource struct {
	runner *Runner

	wake  chan struct{}                    // asks for a check
	found atomic.Pointer[standby.Obstacle] // by the last check since the source was ready; may be nil

	worked bool // it has been ready, so its addresses are right
	last   sourceState
}

func (s *probedSource) classify(st *status.Status, reach lease.Reach) sourceState {
	s.worked = s.worked || st.Ready || !st.LastAckedAt.IsZero()
	switch {
	case st.Ready:
		s.found.Store(nil)
		return sourceAble
	case reach == lease.Denied, st.Cause == status.CauseFrozen:
		return sourceUnable
	case reach.Unreachable():
		return s.classifyUnreachable(reach)
	case st.Misconfigured, st.Cause == status.CauseKafka, st.Cause == status.CauseFailed:
		return sourceUnable
	case st.Cause == status.CauseStarting: // also during a takeover or a reload, and when a server is back
		return s.last
	case st.LeaseHeld:
		return s.classifyLeader(st)
	case s.worked:
		return sourceAble
	case st.Cause == status.CauseSource: // such as read-only; the leader holds the lease on the same server
		return sourceExcused
	}
	return sourceUnable
}

func (s *probedSource) classifyUnreachable(reach lease.Reach) sourceState {
	switch {
	case s.worked:
		return sourceAble
	case reach == lease.Down:
		return sourceExcused
	case reach == lease.HeldElsewhere:
		return sourceCutOff
	}
	return s.last
}

// classifyLeader applies a standby's checks to a leader that is not publishing.
func (s *probedSource) classifyLeader(st *status.Status) sourceState {
	async.Notify(s.wake)
	found := s.found.Load()
	switch {
	case found == nil:
		return s.last
	case found.Misconfigured, found.Cause == status.CauseKafka:
		return sourceUnable
	case st.Cause == status.CausePaused:
		return sourceAble
	case s.worked, s.last == sourceExcused: // after a takeover, the last leader's announcement can linger
		return sourceExcused
	}
	// An address that leads to a replica looks like a primary that is read-only for a while.
	switch s.runner.flags.Member.Holders() {
	case lease.OneHolder:
		return sourceExcused
	case lease.SeveralHolders:
		return sourceCutOff
	default:
		return s.last
	}
}

const (
	leaderCheckTimeout = 2 * time.Minute
	// leaderCheckPause is the least number of heartbeats between two checks of a leader.
	leaderCheckPause = 6
)

func (s *probedSource) runChecks(ctx context.Context) {
	for async.Wait(ctx, s.wake) == nil {
		s.check(ctx)
		_ = backoff.Sleep(ctx, leaderCheckPause*s.runner.config().Source.Heartbeat) // Wait sees ctx end
	}
}

func (s *probedSource) check(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaderCheckTimeout)
	defer cancel()
	report, _, err := check.Requirements(ctx, s.runner.config(), s.runner.flags)
	switch {
	case ctx.Err() != nil:
	case err != nil:
		s.found.Store(&standby.Obstacle{Cause: status.CauseConfig, Reason: err.Error(), Misconfigured: true})
	default:
		s.found.Store(new(obstacleOf(report)))
	}
}
