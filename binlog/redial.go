package binlog

import (
	"context"
	"errors"
	"fmt"

	"outbox-relay/internal/mysql/mysqlsession"
)

// maxRedials bounds the connections that are opened to reach one server behind a load balancer.
const maxRedials = 16

var errOtherServer = errors.New("the address now leads to another server")

// redial opens another connection to s. It returns errOtherServer if the address leads only to other servers.
func redial(ctx context.Context, l Login, s *Server) (*Conn, error) {
	return dialUntil(ctx, l, func(c *Conn) error { return c.checkRole(ctx, s, false) })
}

// dialUntil opens connections for as long as check returns errOtherServer.
func dialUntil(ctx context.Context, l Login, check func(*Conn) error) (*Conn, error) {
	var others []*Conn // kept open, or a least-connections balancer would choose the same server each time
	defer func() {
		for _, c := range others {
			c.Close()
		}
	}()
	for range maxRedials {
		c, err := Dial(ctx, l)
		if err != nil && len(others) > 0 { // such as a connection limit
			break
		}
		if err != nil {
			return nil, err
		}
		if err = check(c); err == nil {
			return c, nil
		}
		if others = append(others, c); !errors.Is(err, errOtherServer) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%s: %w", l.At(), errOtherServer)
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
		return fmt.Errorf("%s: %w (%s)", s.Address, errOtherServer, rows[0][0])
	case primary && rows[0][1] != "0":
		return &notPrimaryError{s.Address}
	}
	return nil
}
