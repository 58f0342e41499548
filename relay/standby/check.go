package standby

import (
	"context"
	"log/slog"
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
	// checkInterval is how often a ready standby repeats the check.
	checkInterval = 5 * time.Minute
	checkTimeout  = 2 * time.Minute
	// maxCheckRetry is the most heartbeats between two checks that fail.
	maxCheckRetry = 6
)

// takeoverCheck runs Checker.Check, and keeps the result. The zero value, which has no checker, finds no obstacle. Only
// obstacle is safe for concurrent use. The goroutine of Monitor.Run calls the other methods.
type takeoverCheck struct {
	checker   Checker
	heartbeat time.Duration
	log       *slog.Logger

	found atomic.Pointer[Obstacle] // nil until a check has ended

	due      time.Time // when the next check runs
	failures int       // the checks in a row that have found an obstacle
}

// obstacle returns what the last check found.
func (c *takeoverCheck) obstacle() Obstacle {
	switch found := c.found.Load(); {
	case found != nil:
		return *found
	case c.checker != nil:
		return Obstacle{Cause: status.CauseStarting, Reason: ErrNotProbed.Error()}
	}
	return Obstacle{}
}

// refresh runs the check if it is due.
func (c *takeoverCheck) refresh(ctx context.Context) {
	if time.Now().Before(c.due) {
		return
	}

	bounded, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	found := c.checker.Check(bounded)
	if ctx.Err() != nil {
		return
	}

	before := c.obstacle()
	c.found.Store(&found)
	if found.Reason == "" {
		if c.failures > 0 {
			c.log.Info("this standby can take over now")
		}
		c.failures = 0
		c.due = time.Now().Add(checkInterval)
		return
	}

	if found.Cause != before.Cause || found.Misconfigured != before.Misconfigured {
		c.log.Warn("this standby could not publish after a takeover", "reason", found.Reason)
	}
	c.failures++
	c.due = time.Now().Add(time.Duration(min(c.failures, maxCheckRetry)) * c.heartbeat)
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
