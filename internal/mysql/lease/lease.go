package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// State is a moment of a lease.
type State struct {
	// Held is true while nobody else can hold the lease.
	Held bool
	// Term counts how often it was acquired. Between two terms another instance may have been active.
	Term uint64
	// Other is true when another instance was seen holding it.
	Other bool
	Err   error // why the last attempt failed
}

const (
	// leaseTTL is the wait_timeout of the lock's session. A frozen holder loses the lock that long after its last ping.
	leaseTTL = 10 * time.Second
	// leaseMargin is how much earlier the holder itself stops believing in it.
	leaseMargin = 2 * time.Second
	leasePing   = 2 * time.Second
	minRetry    = 100 * time.Millisecond
)

// Lock is a user-level lock (GET_LOCK) on the source. It belongs to a session, and the session of a frozen or
// unreachable holder lives on. So the session has a short wait_timeout, and the holder relies on the lock for less
// than that time after it sent its last successful ping.
type Lock struct {
	o        Options
	rotation *mysqlconn.Rotation // through the servers; used by Run only
	name     string
	log      *slog.Logger
	member   *Member
	// followsAddress is false for the standby lock, which follows the lease.
	followsAddress bool
	waitsForNames  bool

	offered      atomic.Bool            // the standby lock was held at the last renewal
	announcement atomic.Pointer[string] // the query that shows the holder's tables; may be nil

	mu    sync.Mutex
	state State
	until time.Time
	// renewed is when the last successful request or renewal was sent.
	renewed time.Time
	server  mysqlconn.Login // where the lock was last acquired or seen held
	// instance identifies that server among those that its address has led to.
	instance string
	// own are the latest connections of this instance, with their servers. A server may not know yet that one is gone,
	// and may let it have the lock. Used by Run only.
	own     []string
	changed chan struct{}
}

// Options say where the lock of a relay is. All but Primary are required.
type Options struct {
	Name      string          // the relay's
	Login     mysqlconn.Login // Address is replaced by each of Addresses in turn
	Addresses []string        // tried in order, as those of the reader
	// Primary holds the lock only on a writable server. There is one at a time, so all instances meet there. Otherwise
	// the lock is on the first server that an instance reaches.
	Primary bool
	Logger  *slog.Logger
}

// Prefixes of the two lock names. They are equally long, because MySQL limits a name to 64 characters.
const (
	leaderLock  = "outbox-relay/"
	standbyLock = "outbox-ready/"
)

// New returns the leader lease of a relay. It connects in Run.
func New(o Options) *Lock { return newLock(o, leaderLock) }

func newLock(o Options, prefix string) *Lock {
	return &Lock{
		o: o, rotation: mysqlconn.NewRotation(o.Login, o.Addresses), name: prefix + o.Name, log: o.Logger,
		member: new(Group).Add(o.Name), changed: make(chan struct{}), followsAddress: prefix == leaderLock,
	}
}

// TakingOver lets the next login skip its backoff, as the grant of the lease does. It is for a standby that has waited
// for something other than the lease.
func TakingOver() { mysqlconn.TakingOver() }

// WaitForNames makes Run retry while a host name does not resolve, instead of returning the error. Call it before Run.
func (l *Lock) WaitForNames() { l.waitsForNames = true }

// Offer holds the standby lock, or queues for it, until ctx ends. The lock follows the lease from server to server.
func (l *Lock) Offer(ctx context.Context) {
	for ctx.Err() == nil {
		instance, server := l.lastInstance(), l.lastServer()
		stop := async.Start(ctx, func(ctx context.Context) { l.offerOn(ctx, server) })
		for changed := l.Changed(); ctx.Err() == nil && l.isOn(server, instance); changed = l.Changed() {
			_ = async.Wait(ctx, changed)
		}
		stop()
	}
}

func (l *Lock) offerOn(ctx context.Context, server mysqlconn.Login) {
	o := l.o
	if server.Address != "" { // unknown to a standby that has only waited for the checkpoint file
		o.Login, o.Addresses = server, []string{server.Address}
	}
	o.Logger = slog.New(slog.DiscardHandler)
	o.Login.Program += " standby"
	lock := newLock(o, standbyLock)
	for failures := 1; lock.Run(ctx) != nil; failures++ {
		_ = backoff.Sleep(ctx, backoff.Delay(failures, time.Second, time.Minute))
	}
}

// Offered reports whether the standby lock is held on the server where this instance acquired the lease. If it cannot
// log in there any more, it goes by the last renewal.
func (l *Lock) Offered(ctx context.Context) bool {
	offered, err := isLocked(ctx, l.lastServer(), standbyLock+l.o.Name)
	if err != nil {
		return l.offered.Load() && l.State().Held
	}
	return offered
}

func (l *Lock) lastServer() mysqlconn.Login {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.server
}

func (l *Lock) lastInstance() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.instance
}

func (l *Lock) isOn(server mysqlconn.Login, instance string) bool {
	return l.lastServer().At() == server.At() && l.lastInstance() == instance
}

func isLocked(ctx context.Context, server mysqlconn.Login, name string) (bool, error) {
	if server.Address == "" {
		return false, nil
	}
	c, err := mysqlconn.Dial(ctx, server)
	if err != nil {
		return false, err
	}
	defer c.Close()
	free, err := c.Query(ctx, leaseTTL, "SELECT IS_FREE_LOCK("+quote.SQL(name)+")")
	return free == "0", err
}

// State returns the present state, without I/O.
func (l *Lock) State() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.state
	// By both clocks: the monotonic one stops while the machine sleeps, and the server does not.
	now := time.Now()
	if s.Held && (!now.Before(l.until) || !now.Round(0).Before(l.until.Round(0))) {
		s.Held, s.Err = false, fmt.Errorf("renewing the leader lease on %s: %w", l.server.At(), errNotRenewed)
	}
	return s
}

var errNotRenewed = problem.Wrap(errors.New("the server did not respond in time"),
	problem.Do("check the server, and the network path and any firewalls between this host and the server"))

// Lapse returns when a lease that is no longer held was last renewed, and when it ended.
func (l *Lock) Lapse() (renewed, ended time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.renewed, l.until
}

// Changed returns a channel that is closed at the next change of state or of server.
func (l *Lock) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

func (l *Lock) set(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before, instance := l.state, l.instance
	f()
	l.member.record(l.state)
	if l.state != before || l.instance != instance {
		close(l.changed)
		l.changed = make(chan struct{})
	}
}

// Run keeps the lock, or keeps trying to get it, until ctx ends. It returns early only with a permanent error, and
// only before it has held the lock or waited for it.
func (l *Lock) Run(ctx context.Context) error {
	// Wait where the successor has the lock, or else begin where a new instance would. Elsewhere both would hold one.
	login := l.lastServer()
	if locked, _ := isLocked(ctx, login, l.name); !locked {
		l.rotation.Restart()
		login = l.rotation.Next(ctx)
	}
	said := map[string]bool{} // what the log has since the lock was held last
	for failures := 0; ; failures++ {
		held, err := l.hold(ctx, login)
		if ctx.Err() != nil {
			l.set(func() { l.state = State{Term: l.state.Term} })
			return nil
		}
		if errors.Is(err, errMoved) {
			login = l.follow(ctx, login, held)
			failures = 0
			continue
		}

		l.set(func() { l.state.Held, l.state.Err = false, err })
		permanent := l.rotation.Failed(err, l.isPermanent(err))
		if permanent != nil && l.lastInstance() == "" {
			return permanent
		}
		if held {
			clear(said)
			failures = 0 // stay on this server: a lock elsewhere would not stop a standby here
		} else {
			login = l.rotation.Next(ctx)
		}
		if text := err.Error(); !said[text] && len(said) < 100 {
			said[text] = true
			l.log.Warn("the leader lease is lost or unreachable; retrying", "err", err)
		}
		_ = backoff.Sleep(ctx, backoff.Delay(failures+1, minRetry, time.Second)) // the next attempt sees ctx end
	}
}

func (l *Lock) isPermanent(err error) bool {
	if l.waitsForNames {
		return mysqlconn.LoginRefused(err)
	}

	failure, ok := errors.AsType[*mysqlconn.ConnectError](err)
	return ok && failure.Lasting()
}

// hold connects, waits for the lock and keeps it. It always returns an error, and whether it held the lock meanwhile.
func (l *Lock) hold(ctx context.Context, login mysqlconn.Login) (held bool, err error) {
	c, err := mysqlconn.Dial(ctx, login)
	if err != nil {
		return false, err
	}
	defer c.Close()
	defer func() {
		if ctx.Err() == nil {
			mysqlconn.SessionBroke(login)
		}
	}()

	expire := fmt.Sprintf("SET SESSION wait_timeout = %d", int(leaseTTL.Seconds()))
	if _, err := c.Query(ctx, leaseTTL, expire); err != nil {
		return false, fmt.Errorf("setting up the leader lease on %s: %w", login.At(), err)
	}
	id, err := c.Query(ctx, leaseTTL, "SELECT CONNECTION_ID()")
	if err != nil {
		return false, fmt.Errorf("setting up the leader lease on %s: %w", login.At(), err)
	}
	instance, err := c.Instance(ctx)
	if err != nil {
		return false, fmt.Errorf("setting up the leader lease on %s: %w", login.At(), err)
	}

	l.own = append(l.own, instance+" "+id)
	if len(l.own) > 100 {
		l.own = l.own[1:]
	}
	lock := quote.SQL(l.name)
	group := newAnnouncer(c, l.member)
	for wait, queued := time.Second, false; ; wait, queued = l.longestWait(), true {
		sent := time.Now()
		got, err := c.Query(ctx, leaseTTL, l.unless(requestSQL(lock, wait)))
		if mysqlconn.HasCode(err, mysqlconn.CodeUnknown) {
			err = fmt.Errorf("%w; on Percona XtraDB Cluster, GET_LOCK needs pxc_strict_mode=PERMISSIVE", err)
		}
		if err != nil {
			return false, fmt.Errorf("requesting the leader lease on %s: %w", login.At(), err)
		}
		if got == readOnly {
			return false, fmt.Errorf(
				"requesting the leader lease: the server at %s is read-only and source.read_from is primary", login.At())
		}
		if got == "1" {
			// Only the leader lease means a takeover. The call comes first because grantIsStale needs a login too.
			if queued && l.name == leaderLock+l.o.Name {
				mysqlconn.TakingOver()
			}
			if queued && l.grantIsStale(ctx, login, instance) {
				return false, errMoved
			}
			l.set(func() {
				l.renewed, l.until = sent, sent.Add(leaseTTL-leaseMargin)
				l.server, l.instance = login, instance
				l.state = State{Held: true, Term: l.state.Term + 1}
			})
			break
		}
		holder := strings.TrimPrefix(got, heldBy)
		other := holder != "0" && !slices.Contains(l.own, instance+" "+holder)
		l.set(func() {
			l.server, l.instance = login, instance
			l.state = State{Term: l.state.Term, Other: other}
		})
		if err := group.update(ctx); err != nil {
			return false, fmt.Errorf("requesting the leader lease on %s: %w", login.At(), err)
		}
	}

	moved, stop := l.watchAddress(ctx, login, instance)
	defer stop()
	defer l.set(func() { // first, because stop can wait for a login
		l.state.Held = false
		if now := time.Now(); now.Before(l.until) {
			l.until = now
		}
	})
	return true, l.keep(ctx, c, group, moved)
}

// heldBy precedes the connection id of a lock's holder, or 0 if it has just left.
const heldBy = "held by "

// requestSQL returns an expression that waits for a lock. Its value is 1, or begins with heldBy.
func requestSQL(lock string, wait time.Duration) string {
	holder := fmt.Sprintf("CONCAT('%s', COALESCE(IS_USED_LOCK(%s), 0))", heldBy, lock)
	return fmt.Sprintf("IF(GET_LOCK(%s, %.0f), '1', %s)", lock, wait.Seconds(), holder)
}

// longestWait bounds one request. A lock that becomes free is granted at once, but a demotion shows only at the next.
func (l *Lock) longestWait() time.Duration {
	if l.o.Primary {
		return time.Second
	}
	return leasePing
}

// Announce lets other instances see the holder's tables, so that another relay with the same name can say so.
func (l *Lock) Announce(tables []string) {
	l.announcement.Store(new(mysqlsession.AnnounceTablesSQL(l.o.Name, tables)))
}

func (l *Lock) keep(ctx context.Context, c *mysqlconn.Conn, group *announcer, moved func() bool) error {
	address, lock := c.Login().At(), quote.SQL(l.name)
	const alone, withStandby = "1", "2"
	renewal := fmt.Sprintf("IF(IS_USED_LOCK(%s) = CONNECTION_ID(), IF(IS_FREE_LOCK(%s), %s, %s), 0)",
		lock, quote.SQL(standbyLock+l.o.Name), alone, withStandby)
	var announced *string
	for {
		if query := l.announcement.Load(); query != announced {
			got, err := c.Query(ctx, leaseTTL, *query)
			if err != nil && !mysqlconn.Refused(err) { // the lease does not depend on these locks
				return fmt.Errorf("renewing the leader lease on %s: %w", address, err)
			}
			if got == "1" {
				announced = query
			}
		}
		if err := group.update(ctx); err != nil {
			return fmt.Errorf("renewing the leader lease on %s: %w", address, err)
		}
		// The server frees the lock as soon as the connection ends. Waiting for the next ping to notice that would leave
		// two instances active.
		if err := c.Idle(ctx, leasePing); err != nil {
			return fmt.Errorf("renewing the leader lease on %s: %w", address, err)
		}
		if moved() {
			return errMoved
		}

		sent := time.Now()
		got, err := c.Query(ctx, leaseTTL, l.unless(renewal))
		if err != nil {
			return fmt.Errorf("renewing the leader lease on %s: %w", address, err)
		}
		if got == readOnly {
			return fmt.Errorf(
				"releasing the leader lease: the server at %s has become read-only and source.read_from is primary", address)
		}
		if got != alone && got != withStandby {
			return fmt.Errorf("the leader lease on %s is gone", address)
		}
		l.offered.Store(got == withStandby)
		l.set(func() { l.renewed, l.until = sent, sent.Add(leaseTTL-leaseMargin) })
	}
}

// readOnly is the answer of a server that is not the primary where only that one counts.
const readOnly = "read-only"

// unless makes a statement of an expression, whose value is readOnly instead where the server may not be used.
func (l *Lock) unless(expression string) string {
	if !l.o.Primary {
		return "SELECT " + expression
	}
	return "SELECT IF(" + mysqlsession.ReadOnlySQL + ", '" + readOnly + "', " + expression + ")"
}
