package mysqlconn

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// MoveInterval is how often an AddressWatch usually logs in.
const MoveInterval = 30 * time.Second

// moveRounds is how often a server must be out of reach, so that a balancer's choice is not taken for a move.
const moveRounds = 3

// AddressWatch notices that an address no longer leads to the server of a lasting connection. A connection that was
// open when a name or a proxy was switched keeps working, and its server may pass every check. It is safe for
// concurrent use.
type AddressWatch struct {
	stop    func()
	moved   atomic.Bool
	failure atomic.Pointer[ConnectError]
}

// WatchAddress logs in at each interval until ctx ends or Stop is called. instance is the lasting connection's.
func WatchAddress(ctx context.Context, l Login, instance string, interval time.Duration) *AddressWatch {
	w := &AddressWatch{}
	w.stop = async.Start(ctx, func(ctx context.Context) {
		for failedBefore := false; backoff.Sleep(ctx, interval) == nil; {
			moved, failure := FindInstance(ctx, l, instance)
			w.moved.Store(moved)
			if failure == nil || failedBefore { // a rotated secret may take a moment to arrive
				w.failure.Store(failure)
			}
			failedBefore = failure != nil
		}
	})
	return w
}

// Stop ends the logins, and waits for that.
func (w *AddressWatch) Stop() { w.stop() }

// Moved reports whether the address leads only to other servers. One that cannot be reached has not moved.
func (w *AddressWatch) Moved() bool { return w.moved.Load() }

// Warning says that logins keep failing, which would hide a move. It is empty otherwise.
func (w *AddressWatch) Warning() string {
	if e := w.failure.Load(); e != nil {
		return "new connections fail, so the address may lead to another server than the relay's: " + e.Error()
	}
	return ""
}

// Instance identifies the connection's server. Unlike server_uuid, it tells a server from its copy.
func (c *Conn) Instance(ctx context.Context) (string, error) {
	return c.Query(ctx, DefaultTimeout, "SELECT "+mysqlsession.InstanceSQL(c.GetServerVersion()))
}

// FindInstance looks for a server at the address of l, and returns what it found instead. It usually logs in once.
func FindInstance(ctx context.Context, l Login, instance string) (moved bool, failure *ConnectError) {
	l.dialTo = ""
	check := func(c *Conn) error {
		found, err := c.Instance(ctx)
		if err == nil && found != instance {
			return ErrOtherServer
		}
		return err
	}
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
