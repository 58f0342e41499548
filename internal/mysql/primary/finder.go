package primary

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
)

// Finder finds the server that the application writes to.
type Finder struct {
	Login     mysqlconn.Login
	Addresses []string
	// MayReplicate accepts a writable server that also replicates from another one, if there is no better one. Otherwise
	// it counts as a replica, on which a write would be an errant transaction.
	MayReplicate bool
	// MayBePromoted accepts a writable server whose replication channels are all stopped, if the addresses name no other
	// server. A promotion often leaves such a channel behind.
	MayBePromoted bool

	first  []mysqlconn.Login // tried before the addresses
	rowsAt string            // see ForRowsOf
}

// Preferring returns a Finder that tries one server before the addresses.
func (p Finder) Preferring(server mysqlconn.Login) Finder {
	p.first = []mysqlconn.Login{server}
	return p
}

// ForRowsOf returns the Finder for rows that the relay has read on a server. MayReplicate then accepts only that one:
// a successor that is already writable may not have the rows yet.
func (p Finder) ForRowsOf(server mysqlconn.Login) Finder {
	p.rowsAt = server.At()
	return p.Preferring(server)
}

// find returns a session that is not set up yet.
func (p Finder) find(ctx context.Context) (*Session, error) {
	var reasons error
	var fallback *Session
	listed := mysqlconn.NewRotation(p.Login, p.Addresses).Servers(ctx)
	sole := func(l mysqlconn.Login) bool { return len(listed) == 1 && listed[0].At() == l.At() }
	servers := slices.DeleteFunc(slices.Clone(listed), func(l mysqlconn.Login) bool {
		return len(p.first) > 0 && l.At() == p.first[0].At()
	})
	for _, login := range slices.Concat(p.first, servers) {
		s, err := dialRole(ctx, login)
		switch {
		case err != nil:
		case s.Role >= mysqlsession.Writable:
			fallback.Close()
			return s, nil
		case s.Role == mysqlsession.Replica && p.MayReplicate && fallback == nil &&
			(p.rowsAt == "" || p.rowsAt == login.At()):
			fallback = s
			continue
		case s.Role == mysqlsession.Replica && p.MayBePromoted && sole(login) && s.channelsStopped():
			s.promoted = true
			return s, nil
		default:
			s.Close()
			err = notPrimary(login, s.Role)
		}
		if reasons != nil && reasons.Error() != err.Error() {
			err = fmt.Errorf("%w; %w", reasons, err)
		}
		reasons = err
	}
	if fallback == nil {
		return nil, fmt.Errorf("source.address must include a reachable primary: %w", reasons)
	}
	return fallback, nil
}

// Writable returns the reachable servers that are not read-only, in the order of the addresses.
func (p Finder) Writable(ctx context.Context) (servers []mysqlconn.Login) {
	for _, login := range mysqlconn.NewRotation(p.Login, p.Addresses).Servers(ctx) {
		if s, err := dialRole(ctx, login); err == nil {
			s.Close()
			if s.Role != mysqlsession.ReadOnly {
				servers = append(servers, login)
			}
		}
	}
	return servers
}

// Doubt returns why the server of a session may be a replica after all, with the remedy; "" if there is no reason.
func (p Finder) Doubt(ctx context.Context, s *Session) string {
	switch {
	case s.promoted:
		return s.Warning()
	case s.Role == mysqlsession.Replica:
		return s.Login.At() + " replicates from another server, and is treated as the primary only because of " +
			"source.read_from; remove that setting unless the application writes to this server"
	case s.Role == mysqlsession.Writable && len(p.Addresses) > 1 && len(p.Writable(ctx)) > 1:
		return "several servers are writable, and the relay's user is not allowed to check which of them is a replica; " +
			"set read_only on the replicas, or grant REPLICATION CLIENT (on MariaDB, SLAVE MONITOR)"
	}
	return ""
}

func dialRole(ctx context.Context, login mysqlconn.Login) (*Session, error) {
	c, err := mysqlconn.Dial(ctx, login)
	if err != nil {
		return nil, err
	}
	role, err := RoleOf(ctx, c)
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("asking %s for its role: %w", login.At(), err)
	}
	return &Session{Conn: c, Login: login, Role: role}, nil
}

// RoleOf returns the present role of a connection's server.
func RoleOf(ctx context.Context, c *mysqlconn.Conn) (mysqlsession.Role, error) {
	return mysqlsession.AskRole(c.GetServerVersion(), counter(ctx, c))
}

func counter(ctx context.Context, c *mysqlconn.Conn) mysqlsession.Counter {
	return func(statement string) (int, uint16, error) {
		rows, err := c.Rows(ctx, statementTimeout, statement)
		return len(rows), mysqlconn.Code(err), err
	}
}

func notPrimary(server mysqlconn.Login, role mysqlsession.Role) error {
	if role == mysqlsession.ReadOnly {
		return fmt.Errorf("%s is read-only", server.At())
	}
	return fmt.Errorf("%s is a replica (if the application writes to it, set source.read_from to primary)", server.At())
}
