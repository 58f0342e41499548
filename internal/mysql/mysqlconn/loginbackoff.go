package mysqlconn

import (
	"bytes"
	"context"
	"crypto/tls"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// MySQL punishes logins that keep failing. After max_connect_errors failed handshakes (100 by default) it blocks the
// client's whole host, including the application that runs there. After FAILED_LOGIN_ATTEMPTS wrong passwords it locks
// the account. A relay has about eight connections that each retry on their own, so it would reach both limits within
// minutes. This file makes all of those connections share one backoff, without changing their retry loops: during the
// backoff, a login fails with the last refusal and does not contact the server.

// refusalDelays are the waits after consecutive refusals. The last delay repeats. An active/standby pair whose password
// is 90 seconds late fails four times, and a renewed server certificate is noticed within five minutes.
var refusalDelays = []time.Duration{30 * time.Second, 90 * time.Second, 4 * time.Minute}

const (
	// lockoutDelay is the wait while MySQL has blocked the host, has locked the account or refuses IAM tokens. Logins do
	// no further harm then.
	lockoutDelay = 10 * time.Second
	// maxRefusals limits the refused credentials that are remembered for one account.
	maxRefusals = 8
)

var backoffs atomic.Pointer[loginBackoff] // nil until EnableBackoff is called

// EnableBackoff turns on the backoff for all later logins of the process. main calls it. Tests do not, because
// those that share a process and a server would delay each other's logins.
func EnableBackoff() { backoffs.Store(newLoginBackoff()) }

// RetryLogins lets the next login of every account reach its server, however long its backoff still lasts.
func RetryLogins() { backoffs.Load().retryAll() }

// SessionBroke reports that an established session of l's user has ended unexpectedly. The primary may have moved, so
// the next login reaches the server. Further broken sessions have no effect until the next scheduled login.
func SessionBroke(l Login) {
	backoffs.Load().retryOnce(func(key accountKey) bool { return key.user == l.User })
}

// TakingOver reports that a standby is becoming active. Its own sessions have not broken, but nothing is published
// until it has logged in. So TakingOver acts like SessionBroke for every user, including that of the checkpoint store.
// The two functions share the limit of one extra login between two scheduled logins.
func TakingOver() { backoffs.Load().retryOnce(func(accountKey) bool { return true }) }

// Credentials are the inputs of one login that an operator can change while the relay runs.
type Credentials struct {
	Password string
	TLS      *tls.Config // nil for plain text
}

// refusal is a login that failed for a reason that a retry does not remove.
type refusal struct {
	credentials Credentials
	failure     ConnectError
}

// appliesTo reports whether a login with c would be refused in the same way.
func (r refusal) appliesTo(c Credentials) bool {
	// An IAM token differs on every login, and a handshake fails before the password is sent.
	passwordIsIrrelevant := isIAMToken(c.Password) || !Refused(r.failure.Err)
	return sameTLS(r.credentials.TLS, c.TLS) && (passwordIsIrrelevant || r.credentials.Password == c.Password)
}

func isIAMToken(password string) bool { return strings.Contains(password, "X-Amz-Signature=") }

func sameTLS(a, b *tls.Config) bool {
	if a == nil || b == nil {
		return a == b
	}

	sameChain := func(x, y tls.Certificate) bool { return slices.EqualFunc(x.Certificate, y.Certificate, bytes.Equal) }
	return a.ServerName == b.ServerName && a.InsecureSkipVerify == b.InsecureSkipVerify &&
		a.RootCAs.Equal(b.RootCAs) && slices.EqualFunc(a.Certificates, b.Certificates, sameChain)
}

// accountKey identifies a user on one server. The address is resolved, so a name that moves gets a new backoff.
type accountKey struct{ address, user string }

// account is the state of one backoff. A successful login resets everything but the trial.
type account struct {
	trial *trial // the login that the others wait for, or nil

	refusals []refusal // since the last successful login, oldest first
	delays   int       // how many waits have begun
	due      time.Time // of the next scheduled login
	retryNow bool      // a login may reach the server before it is due
	broke    bool      // a broken session or a takeover has already set retryNow since the last scheduled login
}

// trial is a login in progress. When several sessions reconnect together, only the trial risks a refusal.
type trial struct {
	overdue   time.Time     // when the other logins stop waiting for it
	done      chan struct{} // closed after succeeded is set
	succeeded bool
}

// loginBackoff holds the backoffs of a process. It is safe for concurrent use.
type loginBackoff struct {
	mu       sync.Mutex
	accounts map[accountKey]*account
}

func newLoginBackoff() *loginBackoff { return &loginBackoff{accounts: map[accountKey]*account{}} }

// try returns the result of login, or else the refusal that still applies to c. It waits for another login of the
// account only until patience ends, so that a server which does not respond delays nobody beyond their own timeout.
func (b *loginBackoff) try(
	patience context.Context, key accountKey, c Credentials, login func() *ConnectError,
) *ConnectError {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.accounts[key] == nil {
		b.accounts[key] = &account{}
	}
	a := b.accounts[key]

	b.awaitTrial(patience, a)
	mayRetry := a.trial == nil && (a.retryNow || !time.Now().Before(a.due))
	if i := slices.IndexFunc(a.refusals, func(r refusal) bool { return r.appliesTo(c) }); i >= 0 && !mayRetry {
		return new(a.refusals[i].failure)
	}

	own := &trial{done: make(chan struct{})}
	own.overdue, _ = patience.Deadline()
	if a.trial == nil {
		a.trial = own
		defer func() { a.trial = nil }()
	}
	defer close(own.done)

	b.mu.Unlock()
	failure := login()
	b.mu.Lock()

	if own.succeeded = failure == nil; own.succeeded {
		*a = account{trial: a.trial}
	} else if failure.needsBackoff() {
		a.refuse(c, failure, time.Now())
	}
	return failure
}

// awaitTrial waits until a has no trial, a trial has succeeded, or waiting is no longer worthwhile. It releases b.mu
// while it waits.
func (b *loginBackoff) awaitTrial(patience context.Context, a *account) {
	for t := a.trial; t != nil && patience.Err() == nil && time.Now().Before(t.overdue); t = a.trial {
		b.mu.Unlock()
		select {
		case <-t.done:
		case <-patience.Done():
		case <-time.After(time.Until(t.overdue)):
		}
		b.mu.Lock()

		if t.succeeded {
			return
		}
	}
}

// refuse remembers a refusal and schedules the next login. If MySQL has locked the relay out, refuse also adds the
// cause of the earlier refusals to failure.
func (a *account) refuse(c Credentials, failure *ConnectError, now time.Time) {
	if n := len(a.refusals); n > 0 && failure.blockedByFailures() {
		last := a.refusals[n-1].failure
		if failure.earlier = last.earlier; !last.lockedOut() {
			failure.earlier = &last
		}
	}

	a.refusals = slices.DeleteFunc(a.refusals, func(r refusal) bool { return r.appliesTo(c) })
	a.refusals = append(a.refusals[max(len(a.refusals)-maxRefusals+1, 0):], refusal{c, *failure})

	// RDS also refuses valid tokens when it throttles logins, which is most likely just after a failover. A refused
	// token does not count towards max_connect_errors, and an IAM account has no password that could lock it.
	tokenRefused := isIAMToken(c.Password) && failure.code() == CodeAccessDenied

	switch {
	case failure.lockedOut(), tokenRefused:
		a.due = now.Add(lockoutDelay)
	case !now.Before(a.due): // a login that was not due leaves the schedule as it is
		a.due = now.Add(refusalDelays[min(a.delays, len(refusalDelays)-1)])
		a.delays++
		a.broke = a.broke && a.retryNow
	}
	a.retryNow = false
}

func (b *loginBackoff) retryAll() {
	b.each(func(_ accountKey, a *account) { a.retryNow = true })
}

func (b *loginBackoff) retryOnce(selects func(accountKey) bool) {
	b.each(func(key accountKey, a *account) {
		if selects(key) && !a.broke {
			a.retryNow, a.broke = true, true
		}
	})
}

func (b *loginBackoff) each(visit func(accountKey, *account)) {
	if b == nil {
		return
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for key, a := range b.accounts {
		visit(key, a)
	}
}
