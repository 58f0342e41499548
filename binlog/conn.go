package binlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
)

// queryTimeout bounds one small statement.
const queryTimeout = mysqlconn.DefaultTimeout

// Conn is an authenticated MySQL connection that can also examine the server's binlog. It is not safe for concurrent
// use.
type Conn mysqlconn.Conn

// Dial connects, authenticates and pins the session settings. It blocks for at most l.Timeout (10 s by default), also
// if the server hangs, and returns early when ctx ends. The connection is closed when ctx ends.
func Dial(ctx context.Context, l mysqlconn.Login) (*Conn, error) {
	c, err := mysqlconn.Dial(ctx, l)
	return (*Conn)(c), err
}

func (c *Conn) base() *mysqlconn.Conn  { return (*mysqlconn.Conn)(c) }
func (c *Conn) login() mysqlconn.Login { return c.base().Login() }
func (c *Conn) mariaDB() bool          { return c.base().MariaDB() }
func (c *Conn) mysql57() bool          { return c.base().MySQL57() }

// Close closes the socket immediately, which unblocks any call that waits on it.
func (c *Conn) Close() error { return c.base().Abort() }

// logOut is like Close, but between commands the server counts no aborted client.
func (c *Conn) logOut() { c.base().Close() }

// Instance identifies the connection's server. Unlike Server.UUID, it tells a server from its copy.
func (c *Conn) Instance(ctx context.Context) (string, error) { return c.base().Instance(ctx) }

// Rows runs a statement and returns all its rows as text, with "" for NULL. It waits at most timeout. The whole result
// is held in memory, so it should be small.
func (c *Conn) Rows(ctx context.Context, timeout time.Duration, statement string) ([][]string, error) {
	return c.base().Rows(ctx, timeout, statement)
}

// Query is like Rows, but returns only the first column of the first row, or "" if there is none.
func (c *Conn) Query(ctx context.Context, timeout time.Duration, statement string) (string, error) {
	return c.base().Query(ctx, timeout, statement)
}

// MatchingTables returns the tables that match a pattern now, sorted by name. It finds only tables on which the user
// has a privilege. With fold, case is ignored. It blocks up to timeout.
func (c *Conn) MatchingTables(
	ctx context.Context, timeout time.Duration, pattern catalog.TableName, fold bool,
) ([]catalog.TableName, error) {
	return catalog.MatchingTables(ctx, c.base(), timeout, pattern, fold)
}

// redial opens another connection to s. It returns mysqlconn.ErrOtherServer if the address leads only to other servers.
func redial(ctx context.Context, l mysqlconn.Login, s *Server) (*Conn, error) {
	c, err := mysqlconn.DialUntil(ctx, l, func(c *mysqlconn.Conn) error { return (*Conn)(c).checkRole(ctx, s, anyRole) })
	return (*Conn)(c), err
}

// anyRole makes a check accept a read-only server too. It is the opposite of Options.Primary.
const anyRole = false

// checkRole verifies that the connection reaches s, and with primary that s is writable.
func (c *Conn) checkRole(ctx context.Context, s *Server, primary bool) error {
	rows, err := c.Rows(ctx, queryTimeout, "SELECT "+c.identitySQL()+", "+mysqlsession.ReadOnlySQL)
	switch {
	case err != nil:
		return err
	case len(rows) != 1 || len(rows[0]) != 2:
		return errors.New("the server did not report its role")
	case rows[0][0] != s.UUID.String():
		return fmt.Errorf("%s: %w (%s)", s.Address, mysqlconn.ErrOtherServer, rows[0][0])
	case primary && rows[0][1] != "0":
		return &notPrimaryError{s.Address}
	}
	return nil
}
