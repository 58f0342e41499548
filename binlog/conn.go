package binlog

import (
	"context"
	"errors"
	"fmt"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
)

// queryTimeout bounds one small statement.
const queryTimeout = mysqlconn.DefaultTimeout

// Conn is an authenticated MySQL connection that can also examine the server's binlog. It is not safe for concurrent
// use.
type Conn struct{ *mysqlconn.Conn }

// Dial connects, authenticates and pins the session settings. It blocks for at most l.Timeout (10 s by default), also
// if the server hangs, and returns early when ctx ends. The connection is closed when ctx ends.
func Dial(ctx context.Context, l mysqlconn.Login) (*Conn, error) {
	return wrap(mysqlconn.Dial(ctx, l))
}

func wrap(c *mysqlconn.Conn, err error) (*Conn, error) {
	if err != nil {
		return nil, err
	}
	return &Conn{c}, nil
}

// redial opens another connection to s. It returns mysqlconn.ErrOtherServer if the address leads only to other servers.
func redial(ctx context.Context, l mysqlconn.Login, s *Server) (*Conn, error) {
	isServer := func(c *mysqlconn.Conn) error { return (&Conn{c}).checkRole(ctx, s, anyRole) }
	return wrap(mysqlconn.DialUntil(ctx, l, isServer))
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
