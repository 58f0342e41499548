package relay

import (
	"context"
	"sync/atomic"
	"time"

	"outbox-relay/internal/problem"
)

// Obstacle is why a standby would not publish after a takeover. The zero value means that it would.
type Obstacle struct {
	Cause  Cause
	Reason string
	// Misconfigured is false if the standby only waits for a server.
	Misconfigured bool
	// Problem has the parts of Reason, with the flags of the run. It may be nil.
	Problem *problem.Problem
}

const (
	checkTimeout = 2 * time.Minute
	// maxCheckRetry is the most heartbeats between two checks that fail.
	maxCheckRetry = 6
)

// ability keeps the result of Options.Check. Only obstacle is safe for concurrent use.
type ability struct {
	o     *Options
	found atomic.Pointer[Obstacle] // nil until a check has ended

	due      time.Time
	failures int
}

// obstacle returns what the last check found.
func (a *ability) obstacle() Obstacle {
	switch found := a.found.Load(); {
	case found != nil:
		return *found
	case a.o.Check != nil:
		return Obstacle{Cause: CauseStarting, Reason: errNotProbed.Error()}
	}
	return Obstacle{}
}

// refresh runs the check if it is due.
func (a *ability) refresh(ctx context.Context) {
	if a.o.Check == nil || time.Now().Before(a.due) {
		return
	}
	bounded, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	found := a.o.Check(bounded)
	if ctx.Err() != nil {
		return
	}
	before := a.obstacle()
	a.found.Store(&found)
	if found.Reason == "" {
		if a.failures > 0 {
			a.o.Logger.Info("this standby can take over now")
		}
		a.failures = 0
		a.due = time.Now().Add(a.o.CheckInterval)
		return
	}
	if found.Cause != before.Cause || found.Misconfigured != before.Misconfigured {
		a.o.Logger.Warn("this standby could not publish after a takeover", "reason", found.Reason)
	}
	a.failures++
	a.due = time.Now().Add(time.Duration(min(a.failures, maxCheckRetry)) * a.o.Heartbeat)
}

// expire makes the next check due.
func (a *ability) expire() { a.due = time.Time{} }

// tookOver forgets the result, unless it may become a reason to yield.
func (a *ability) tookOver() {
	a.expire()
	if !a.obstacle().Misconfigured {
		a.found.Store(nil)
	}
}
