package binlog

import (
	"context"
	"errors"
	"fmt"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
)

// redial opens another connection to s. It returns mysqlconn.ErrOtherServer if the address leads only to other servers.
func redial(ctx context.Context, l Login, s *Server) (*Conn, error) {
	c, err := mysqlconn.DialUntil(ctx, l, func(c *mysqlconn.Conn) error { return (*Conn)(c).checkRole(ctx, s, false) })
	return (*Conn)(c), err
}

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
