package relay

import (
	"context"
	"sync/atomic"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

// Obstacle is why a standby would not publish after a takeover. The zero value means that it would.
type Obstacle struct {
	Cause  status.Cause
	Reason string
	// Misconfigured is false if the standby only waits for a server.
	Misconfigured bool
	// Problem is the structured form of Reason, with the relay's flags in its commands. It may be nil.
	Problem *problem.Problem
}

const (
	checkTimeout = 2 * time.Minute
	// maxCheckRetry is the most heartbeats between two checks that fail.
	maxCheckRetry = 6
)

// takeoverCheck runs Options.Check, which finds out whether a standby could publish with its configuration, and keeps
// the result. Only obstacle is safe for concurrent use. The health monitor's goroutine calls the other methods.
type takeoverCheck struct {
	opts  *Options
	found atomic.Pointer[Obstacle] // nil until a check has ended

	due      time.Time // when the next check runs
	failures int       // the checks in a row that have found an obstacle
}

// obstacle returns what the last check found.
func (c *takeoverCheck) obstacle() Obstacle {
	switch found := c.found.Load(); {
	case found != nil:
		return *found
	case c.opts.Check != nil:
		return Obstacle{Cause: status.CauseStarting, Reason: errNotProbed.Error()}
	}
	return Obstacle{}
}

// refresh runs the check if it is due.
func (c *takeoverCheck) refresh(ctx context.Context) {
	if c.opts.Check == nil || time.Now().Before(c.due) {
		return
	}

	bounded, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	found := c.opts.Check(bounded)
	if ctx.Err() != nil {
		return
	}

	before := c.obstacle()
	c.found.Store(&found)
	if found.Reason == "" {
		if c.failures > 0 {
			c.opts.Logger.Info("this standby can take over now")
		}
		c.failures = 0
		c.due = time.Now().Add(c.opts.CheckInterval)
		return
	}

	if found.Cause != before.Cause || found.Misconfigured != before.Misconfigured {
		c.opts.Logger.Warn("this standby could not publish after a takeover", "reason", found.Reason)
	}
	c.failures++
	c.due = time.Now().Add(time.Duration(min(c.failures, maxCheckRetry)) * c.opts.Heartbeat)
}

// expire makes the next check due.
func (c *takeoverCheck) expire() { c.due = time.Time{} }

// resetAsLeader is called repeatedly while this instance holds the lease. It forgets the result, except for a
// misconfiguration, which may become a reason to yield.
func (c *takeoverCheck) resetAsLeader() {
	c.expire()
	if !c.obstacle().Misconfigured {
		c.found.Store(nil)
	}
}
