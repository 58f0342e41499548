package binlog

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Tour is the address rotation of all MySQL connections. It goes through the servers of an address list in order,
// round after round. A host name is resolved once per round, and each of its IP addresses counts as a server.
// Not for concurrent use.
type Tour struct {
	login     Login
	addresses []string

	round  []Login // servers of the current round
	at     int     // how many of them Next has returned
	tried  int     // servers returned since the start
	rounds int     // completed rounds

	open      bool         // this round had a success or a transient error
	absent    bool         // in this round, one of a name's several IP addresses was unreachable
	permanent error        // this round's first permanent error
	transient error        // the last error that set open or absent
	refusal   *SourceError // this round's first permanent error of a writable server
	refusedAt time.Time    // since when every round has ended with a refusal
}

// refusalPatience is how long a writable server's permanent error is withheld while other servers may recover.
const refusalPatience = 5 * time.Second

// firstTimeout bounds a connect in the first round if there are several servers, so that a dead one does not hold up
// the next. It doubles with each round, so that a slow one gets more time.
const firstTimeout = 3 * time.Second

// NewTour returns a Tour of the addresses, each of which replaces login.Address in turn.
func NewTour(login Login, addresses []string) *Tour {
	return &Tour{login: login, addresses: addresses}
}

// Next returns the login for the next server. At the start of a round it may block up to 2 s for each host name.
func (t *Tour) Next(ctx context.Context) Login {
	if t.at == len(t.round) {
		if t.at > 0 {
			t.rounds++
		}
		t.round, t.at = t.Servers(ctx), 0
		t.open, t.absent, t.permanent, t.refusal = false, false, nil, nil
	}
	l := t.round[t.at]
	t.at++
	t.tried++
	if len(t.round) > 1 && l.Timeout == 0 {
		l.Timeout = min(firstTimeout<<min(t.rounds, 10), defaultConnectTimeout)
	}
	return l
}

// Try starts a new round and calls use for each server until one call returns nil. If none does, it returns all the
// errors, joined. It returns ctx.Err() once ctx ends.
func (t *Tour) Try(ctx context.Context, use func(Login) error) error {
	t.at = len(t.round)
	var errs []error
	for {
		err := use(t.Next(ctx))
		switch {
		case err == nil:
			t.Restart()
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		if errs = append(errs, err); t.at == len(t.round) {
			return errors.Join(errs...)
		}
	}
}

// Fresh reports whether the next server starts a round, and how many rounds are complete by then.
func (t *Tour) Fresh() (fresh bool, rounds int) {
	if t.at == len(t.round) && t.at > 0 {
		return true, t.rounds + 1
	}
	return t.at == 0, t.rounds
}

// Restart returns to the first address.
func (t *Tour) Restart() {
	t.round, t.at, t.tried, t.rounds, t.refusedAt = nil, 0, 0, 0, time.Time{}
}

// All reports whether Next has returned every server.
func (t *Tour) All() bool { return t.tried >= len(t.round) }

// Worked records that the server that Next last returned is usable.
func (t *Tour) Worked() { t.open, t.refusal, t.refusedAt = true, nil, time.Time{} }

// Failed records why the server that Next last returned is unusable, and whether that is permanent. At the end of a
// round with only permanent errors it returns the first of them. If a writable server keeps failing permanently while
// others may yet recover, it returns that error as a *SourceError with Unconfirmed. Otherwise it returns nil.
func (t *Tour) Failed(err error, permanent bool) error {
	if e, ok := errors.AsType[*SourceError](err); ok && e.writable && t.refusal == nil {
		t.refusal = e
	}
	switch l := t.round[t.at-1]; {
	case permanent && t.permanent == nil:
		t.permanent = err
	case permanent:
	case l.dialTo == "" || !isAbsent(err):
		t.open, t.transient = true, err
	case !strings.HasPrefix(l.Address, "localhost:"): // its IPv4 and IPv6 addresses are one server
		t.absent, t.transient = true, err
	}
	// A name often has an address where nothing listens. That is no reason to retry a wrong password forever, but a server
	// that is down may have what another one has purged or lost.
	switch {
	case t.at < len(t.round):
		return nil
	case t.open || t.permanent == nil || t.absent && !errors.As(t.permanent, new(*ConnectError)):
		return t.unconfirmed()
	}
	return t.permanent
}

// unconfirmed ends a round that had a transient error. A primary that is gone for good would keep every round open.
func (t *Tour) unconfirmed() error {
	switch {
	case t.refusal == nil || t.transient == nil:
		t.refusedAt = time.Time{}
	case t.refusedAt.IsZero():
		t.refusedAt = time.Now()
	case time.Since(t.refusedAt) >= refusalPatience:
		e := *t.refusal
		e.Retry, e.Unconfirmed = true, true
		otherwise := e.Hint
		if e.Reason == ReasonPurged {
			otherwise = "remove that address from source.address and restart, because no snapshot is taken while " +
				"it is listed; if the relay halts again, " + e.Hint
		}
		e.Hint = fmt.Sprintf("wait if another address will recover (%v); otherwise %s", t.transient, otherwise)
		if replica, ok := errors.AsType[*notPrimaryError](t.transient); ok && e.Reason == ReasonPurged {
			e.Hint = "if the read-only server at " + replica.address + " still has them, set source.read_from to any and " +
				"restart, and undo that once the relay has caught up; otherwise " + otherwise
		}
		return &e
	}
	return nil
}

// isAbsent reports whether err means that nothing is reachable at an address.
func isAbsent(err error) bool {
	codes := []error{syscall.ECONNREFUSED, syscall.ENETUNREACH, syscall.EHOSTUNREACH, syscall.EADDRNOTAVAIL}
	return slices.ContainsFunc(codes, func(code error) bool { return errors.Is(err, code) })
}

// resolveTimeout bounds one DNS lookup.
const resolveTimeout = 2 * time.Second

// Servers returns one login for each server of a round, without advancing the rotation. A name that does not resolve
// is returned as it is, so that connecting reports the error.
func (t *Tour) Servers(ctx context.Context) []Login {
	lookup := t.login.Lookup
	if lookup == nil && t.login.Dial == nil {
		lookup = net.DefaultResolver.LookupHost
	}
	if t.login.dialTo != "" { // pinned to the server of another connection
		return []Login{t.login}
	}
	var logins []Login
	for _, address := range t.addresses {
		l := t.login
		l.Address = address
		logins = append(logins, l)
		host, port, err := net.SplitHostPort(address)
		if err != nil || network(address) == "unix" || lookup == nil || net.ParseIP(host) != nil {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, resolveTimeout)
		ips, err := lookup(limited, host)
		cancel()
		if err != nil || len(ips) < 2 {
			continue
		}
		logins = logins[:len(logins)-1]
		for _, ip := range ips {
			l.dialTo = net.JoinHostPort(ip, port)
			logins = append(logins, l)
		}
	}
	return logins
}
