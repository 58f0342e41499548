package mysqlconn

import (
	"context"
	"time"

	"outbox-relay/internal/mysql/mysqlsession"
)

// maxQueryLimit is the most that ExtendQueryLimit allows. Callers that scan tables wait 30 s for a response.
const maxQueryLimit = 25 * time.Second

// SetDeadline sets when the client gives up the statements that follow.
func (c *Conn) SetDeadline(t time.Time) error {
	c.deadline = t
	return c.net.SetDeadline(t)
}

// LimitLockWaits makes each statement fail once it has waited d for a lock. d is in whole seconds. Without it, a
// statement is sent again whenever the server ends its wait, for as long as its timeout allows.
func (c *Conn) LimitLockWaits(ctx context.Context, d time.Duration) error {
	c.waitsOnce = true
	_, err := c.Rows(ctx, DefaultTimeout, mysqlsession.LimitLockWaits(d))
	return err
}

// FailingTimeouts calls work, whose statements fail when the server ends them for taking too long. It is for a caller
// that can make them smaller. Other statements are sent again with a longer limit, as far as their timeouts allow.
func (c *Conn) FailingTimeouts(work func() error) error {
	before := c.failsTimeouts
	c.failsTimeouts = true
	defer func() { c.failsTimeouts = before }()
	return work()
}

// triesAgain reports whether a statement that failed with err is sent again. The server must be able to end it before
// the deadline, or it would go on after the client has gone.
func (c *Conn) triesAgain(err error) bool {
	if err == nil {
		return false
	}
	left := time.Until(c.deadline) - time.Second
	if TimedOut(err) {
		return !c.failsTimeouts && c.extendQueryLimit(left)
	}
	return HasCode(err, CodeLockWaitTimeout) && !c.waitsOnce && left > mysqlsession.LockWait
}

// ExtendQueryLimit doubles the time that the server allows each SELECT of the session. It is for a statement that timed
// out and cannot be made smaller. It reports false if the limit cannot grow any further.
func (c *Conn) ExtendQueryLimit() bool {
	return c.SetDeadline(time.Now().Add(DefaultTimeout)) == nil && c.extendQueryLimit(maxQueryLimit)
}

func (c *Conn) extendQueryLimit(most time.Duration) bool {
	limit := min(2*c.queryLimit, most.Truncate(time.Second), maxQueryLimit)
	if limit <= c.queryLimit {
		return false
	}
	c.queryLimit = limit
	_, err := c.Execute(mysqlsession.LimitQueries(limit))
	return err == nil
}
