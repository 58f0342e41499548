package lease

import (
	"context"
	"errors"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/backoff"
)

// A lock on a server that its address has left excludes nobody who connects later. So the lease follows the address,
// and the holder goes first:
//
//  1. The holder's watch finds the move. It frees the lock on the former server, and requests it on the new one.
//  2. That grants the former lock to the standby, which logs in to see where the address leads, and does not use it.
//  3. The standby lets the holder arrive, and then queues on the new server.
//
// A standby has no watch. If it went first, it would find the new lock free, and both instances would be active.

var errMoved = errors.New("the address now leads to another server")

const (
	// grantCheck bounds the logins of step 2, which delay every takeover.
	grantCheck = 2 * time.Second
	// headStart is the wait of step 3. It spares a takeover, and the rows that one would repeat.
	headStart = 2 * time.Second
)

// grantIsStale reports whether the address has moved while this instance waited for the lock.
func (l *Lock) grantIsStale(ctx context.Context, login mysqlconn.Login, instance string) bool {
	if !l.followsAddress {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, grantCheck)
	defer cancel()
	return mysqlconn.LeadsElsewhere(ctx, login, instance)
}

// watchAddress watches for the holder until stop is called.
func (l *Lock) watchAddress(
	ctx context.Context, login mysqlconn.Login, instance string,
) (moved func() bool, stop func()) {
	if !l.followsAddress {
		return func() bool { return false }, func() {}
	}

	watch := mysqlconn.WatchUntilMoved(ctx, login, instance)
	return watch.Moved, watch.Stop
}

// follow returns the login with which to request the lock after a move. The former one may name an IP address.
func (l *Lock) follow(ctx context.Context, former mysqlconn.Login, held bool) mysqlconn.Login {
	l.log.Info("the leader lease follows its address to another server", "address", former.Address)

	if !held {
		_ = backoff.Sleep(ctx, headStart) // the next attempt sees ctx end
	}

	l.rotation.Restart()
	return l.rotation.Next(ctx)
}
