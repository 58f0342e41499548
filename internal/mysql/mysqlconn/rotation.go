package mysqlconn

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Rotation is the address rotation of all MySQL connections. It goes through the servers of an address list in order,
// round after round. A host name is resolved once per round, and each of its IP addresses counts as a server.
// Not for concurrent use.
type Rotation struct {
	login     Login
	addresses []string

	round  []Login // servers of the current round
	at     int     // how many of them Next has returned
	tried  int     // servers returned since the start
	rounds int     // completed rounds

	open      bool  // this round had a success or a transient error
	absent    bool  // in this round, one of a name's several IP addresses was unreachable
	permanent error // this round's first permanent error
	transient error // the last error that set open or absent
}

// firstTimeout bounds a connect in the first round if there are several servers, so that a dead one does not hold up
// the next. It doubles with each round, so that a slow one gets more time.
const firstTimeout = 3 * time.Second

// NewRotation returns a Rotation of the addresses, each of which replaces login.Address in turn.
func NewRotation(login Login, addresses []string) *Rotation {
	return &Rotation{login: login, addresses: addresses}
}

// Next returns the login for the next server. At the start of a round it may block up to 2 s for each host name.
func (r *Rotation) Next(ctx context.Context) Login {
	if r.at == len(r.round) {
		if r.at > 0 {
			r.rounds++
		}
		r.round, r.at = r.Servers(ctx), 0
		r.open = false
		r.absent = false
		r.permanent = nil
	}
	l := r.round[r.at]
	r.at++
	r.tried++
	if len(r.round) > 1 && l.Timeout == 0 {
		l.Timeout = min(firstTimeout<<min(r.rounds, 10), DefaultTimeout)
	}
	return l
}

// Try starts a new round and calls use for each server until one call returns nil. If none does, it returns all the
// errors, joined. It returns ctx.Err() once ctx ends.
func (r *Rotation) Try(ctx context.Context, use func(Login) error) error {
	r.at = len(r.round)
	var errs []error
	for {
		err := use(r.Next(ctx))
		switch {
		case err == nil:
			r.Restart()
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		errs = append(errs, err)
		if r.at == len(r.round) {
			return errors.Join(errs...)
		}
	}
}

// First is like Try, but calls use with a connection to each server, as With does.
func (r *Rotation) First(ctx context.Context, use func(*Conn) error) error {
	return r.Try(ctx, func(l Login) error { return With(ctx, l, use) })
}

// Fresh reports whether the next server starts a round, and how many rounds are complete by then.
func (r *Rotation) Fresh() (fresh bool, rounds int) {
	if r.at == len(r.round) && r.at > 0 {
		return true, r.rounds + 1
	}
	return r.at == 0, r.rounds
}

// Restart returns to the first address.
func (r *Rotation) Restart() {
	r.round = nil
	r.at = 0
	r.tried = 0
	r.rounds = 0
}

// Has reports whether the current round has a server of that name. See Login.At.
func (r *Rotation) Has(name string) bool {
	return slices.ContainsFunc(r.round, func(l Login) bool { return l.At() == name })
}

// All reports whether Next has returned every server.
func (r *Rotation) All() bool { return r.tried >= len(r.round) }

// Worked records that the server that Next last returned is usable.
func (r *Rotation) Worked() { r.open = true }

// Transient returns the last transient error that Failed has recorded, or nil.
func (r *Rotation) Transient() error { return r.transient }

// Failed records why the server that Next last returned is unusable, and whether that is permanent. At the end of a
// round with only permanent errors it returns the first of them. Otherwise it returns nil.
func (r *Rotation) Failed(err error, permanent bool) error {
	switch l := r.round[r.at-1]; {
	case permanent && r.permanent == nil:
		r.permanent = err
	case permanent:
	case l.dialTo == "" || !Unreachable(err):
		r.open, r.transient = true, err
	case !strings.HasPrefix(l.Address, "localhost:"): // its IPv4 and IPv6 addresses are one server
		r.absent, r.transient = true, err
	}
	// A name often has an address where nothing listens. That is no reason to retry a wrong password forever, but a server
	// that is down may have what another one has purged or lost.
	switch {
	case r.at < len(r.round):
		return nil
	case r.open || r.permanent == nil || r.absent && !errors.As(r.permanent, new(*ConnectError)):
		return nil
	}
	return r.permanent
}

// Unreachable reports whether err means that nothing is reachable at an address.
func Unreachable(err error) bool {
	codes := []error{syscall.ECONNREFUSED, syscall.ENETUNREACH, syscall.EHOSTUNREACH, syscall.EADDRNOTAVAIL}
	return slices.ContainsFunc(codes, func(code error) bool { return errors.Is(err, code) })
}

// resolveTimeout bounds one DNS lookup.
const resolveTimeout = 2 * time.Second

// Servers returns one login for each server of a round, without advancing the rotation. A name that does not resolve
// is returned as it is, so that connecting reports the error.
func (r *Rotation) Servers(ctx context.Context) []Login {
	if r.login.dialTo != "" { // pinned to the server of another connection
		return []Login{r.login}
	}
	var logins []Login
	for _, address := range r.addresses {
		l := r.login
		l.Address = address
		resolved := l.resolve(ctx)
		if len(resolved) < 2 {
			logins = append(logins, l)
			continue
		}

		for _, l.dialTo = range resolved {
			logins = append(logins, l)
		}
	}
	return logins
}

// resolve returns each IP address of the host name in l.Address, with the port. It returns nil if the address has no
// host name, or if the name does not resolve.
func (l Login) resolve(ctx context.Context) (addresses []string) {
	lookup := l.Lookup
	if lookup == nil && l.Dial == nil {
		lookup = net.DefaultResolver.LookupHost
	}
	host, port, err := net.SplitHostPort(l.Address)
	if err != nil || network(l.Address) == "unix" || lookup == nil || net.ParseIP(host) != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	ips, _ := lookup(ctx, host) // connecting reports the error
	for _, ip := range ips {
		addresses = append(addresses, net.JoinHostPort(ip, port))
	}
	return addresses
}

// resolvedAddress returns where a connection would go now. The result changes when the host name moves.
func (l Login) resolvedAddress(ctx context.Context) string {
	if l.dialTo != "" {
		return l.dialTo
	}
	return cmp.Or(strings.Join(slices.Sorted(slices.Values(l.resolve(ctx))), " "), l.Address)
}
