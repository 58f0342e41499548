package poll

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/table/rowscan"
)

const statementTimeout = 30 * time.Second

// conn is a session on the primary. It is closed when the context with which it was opened ends.
type conn struct {
	*primary.Session

	skipLocked     bool // the server supports SKIP LOCKED
	shortLockWaits bool // see adaptLockWait
	types          rowscan.TypeConn
}

// connect opens a session for writing.
func (o *Options) connect(ctx context.Context) (*conn, error) { return connectTo(ctx, o.Primary) }

func connectTo(ctx context.Context, primary primary.Finder) (*conn, error) {
	s, err := primary.Open(ctx)
	if err != nil {
		return nil, err
	}

	// Keys arrive in their columns' character sets, as rowscan expects.
	err = s.Exec(ctx, fmt.Sprintf("SET lock_wait_timeout = %d, net_write_timeout = 10, character_set_results = NULL",
		mysqlsession.LockWait/time.Second))
	if err != nil {
		s.Close()
		return nil, err
	}
	return &conn{Session: s, skipLocked: !mysqlsession.IsMySQL57(s.GetServerVersion())}, nil
}

// connectReader opens a session that can also read whole rows.
func (o *Options) connectReader(ctx context.Context) (*conn, error) {
	c, err := o.connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := rowscan.Prepare(ctx, c.Conn); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// close closes the session. It may be called on nil.
func (c *conn) close() {
	if c != nil {
		c.Close()
		c.types.Close()
	}
}

// pause is Session.Pause, and may be called on nil.
func (c *conn) pause(ctx context.Context) {
	if c != nil {
		c.Pause(ctx)
	}
}

// resume is Session.Resume, and may be called on nil.
func (c *conn) resume() {
	if c != nil {
		c.Resume()
	}
}

// eachRow runs a query and calls visit for each row. The values are valid only during that call.
func (c *conn) eachRow(ctx context.Context, query string, visit func(values [][]byte) error) error {
	result, err := c.Select(ctx, statementTimeout, statementTimeout, query)
	if err != nil {
		return c.closeUnlessRefused(err)
	}

	values := make([][]byte, result.Columns())
	for {
		ok, err := result.Next(values)
		if ok {
			err = visit(values)
		}
		if !ok || err != nil {
			return c.closeUnlessRefused(err)
		}
	}
}

// closeUnlessRefused closes the connection after any error that the server did not send, because such an error may have
// left a result half read. It returns err.
func (c *conn) closeUnlessRefused(err error) error {
	if err != nil && !mysqlconn.Refused(err) {
		c.close()
	}
	return err
}

// adaptLockWait limits each wait for a lock to one second once the connection serves several tables, because all the
// tables wait while one of them is locked.
func (c *conn) adaptLockWait(ctx context.Context, tables int) error {
	if c.shortLockWaits || tables < 2 {
		return nil
	}
	c.shortLockWaits = true
	return c.LimitLockWaits(ctx, time.Second)
}
