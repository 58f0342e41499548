package mysqlconn

import (
	"context"
	"errors"

	"outbox-relay/internal/mysql/mysqlsession"
)

// moveRounds is how often a server must be out of reach, so that a balancer's choice is not taken for a move.
const moveRounds = 3

// Instance identifies the connection's server. Unlike server_uuid, it tells a server from its copy.
func (c *Conn) Instance(ctx context.Context) (string, error) {
	return c.Query(ctx, DefaultTimeout, "SELECT "+mysqlsession.InstanceSQL(c.GetServerVersion()))
}

// FindInstance looks for a server at the address of l, and returns what it found instead. It usually logs in once.
func FindInstance(ctx context.Context, l Login, instance string) (moved bool, failure *ConnectError) {
	l.dialTo = ""
	check := func(c *Conn) error { return c.expectInstance(ctx, instance) }
	for range moveRounds {
		moved = false
		for _, at := range NewRotation(l, []string{l.Address}).Servers(ctx) {
			c, err := DialUntil(ctx, at, check)
			if err == nil {
				c.Close()
				return false, nil
			}
			if e, ok := errors.AsType[*ConnectError](err); ok && (failure == nil || e.Lasting()) {
				failure = e
			}
			moved = moved || errors.Is(err, ErrOtherServer)
		}
		if !moved {
			break
		}
	}
	return moved, failure
}

// LeadsElsewhere is a quicker FindInstance, for a caller to whom a false move costs little. It reports whether one
// round of logins, or the part of it before the end of ctx, has reached only other servers.
func LeadsElsewhere(ctx context.Context, l Login, instance string) (elsewhere bool) {
	l.dialTo = ""
	check := func(c *Conn) error {
		err := c.expectInstance(ctx, instance)
		elsewhere = elsewhere || errors.Is(err, ErrOtherServer)
		return err
	}

	for _, at := range NewRotation(l, []string{l.Address}).Servers(ctx) {
		if c, err := DialUntil(ctx, at, check); err == nil {
			c.Close()
			return false
		}
	}
	return elsewhere
}

func (c *Conn) expectInstance(ctx context.Context, instance string) error {
	found, err := c.Instance(ctx)
	if err == nil && found != instance {
		return ErrOtherServer
	}
	return err
}
