package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// Lease says whether this instance may act for the relay's name.
type Lease interface {
	// Run keeps the lease, or keeps trying to get it, until ctx ends. It returns early only with an error that time cannot heal, and only before
	// the lease was held once.
	Run(ctx context.Context) error
	// State is the present state. It is cheap: it is asked before every request to Kafka and every save.
	State() LeaseState
	// Changed is closed at the next change of state.
	Changed() <-chan struct{}
}

// LeaseState is a moment of a lease.
type LeaseState struct {
	// Held is true while nobody else can hold the lease.
	Held bool
	// Term counts how often it was acquired. Between two terms another instance may have been active.
	Term uint64
	// Other is true when another instance was seen holding it.
	Other bool
	Err   error // why the last attempt failed
}

const (
	// leaseTTL is the server's wait_timeout for the lock's session: a frozen holder loses the lock that long after its last ping.
	leaseTTL = 10 * time.Second
	// leaseMargin is how much earlier the holder itself stops believing in it.
	leaseMargin = 2 * time.Second
	leasePing   = 2 * time.Second
)

// mysqlLease is a user-level lock (GET_LOCK) on the source. It belongs to a session, and the session of a frozen or unreachable holder lives on, so
// the session has a short wait_timeout and the holder counts on the lock only for less than that after it sent its last answered ping.
type mysqlLease struct {
	o    LeaseOptions
	tour *binlog.Tour // through the servers; used by Run only
	name string
	log  *slog.Logger

	announcement atomic.Pointer[string] // the query that shows the holder's tables; may be nil

	mu     sync.Mutex
	state  LeaseState
	until  time.Time
	server binlog.Login // where the lock was last acquired or seen held
	// own are the latest connections of this instance, with their servers. The server may not know yet that one of them is gone, and give it
	// the lock or keep it for it. Used by Run only.
	own     []string
	changed chan struct{}
}

// LeaseOptions say where the lock of a relay is. All but Primary are required.
type LeaseOptions struct {
	Name      string       // the relay's
	Login     binlog.Login // Address is replaced by each of Addresses in turn
	Addresses []string     // tried in order, as those of the reader
	// Primary takes the lock only on a server that takes writes, and gives it up on one that stops to: there is one such server at a time, so all
	// instances meet there. Else it is on whichever server an instance reaches first.
	Primary bool
	Logger  *slog.Logger
}

// NewMySQLLease returns the lease of a relay on its source. It connects in Run.
func NewMySQLLease(o LeaseOptions) Lease { return newMySQLLock(o, leaderLock) }

// Prefixes of the two lock names. They are equally long, because MySQL limits a name to 64 characters.
const (
	leaderLock  = "outbox-relay/"
	standbyLock = "outbox-ready/"
)

func newMySQLLock(o LeaseOptions, prefix string) *mysqlLease {
	return &mysqlLease{
		o: o, tour: binlog.NewTour(o.Login, o.Addresses), name: prefix + o.Name, log: o.Logger,
		changed: make(chan struct{}),
	}
}

// Offer holds the standby lock, or queues for it, until ctx ends. The lock follows the lease from server to server.
func (l *mysqlLease) Offer(ctx context.Context) {
	for ctx.Err() == nil {
		server := l.lastServer()
		stop := background(ctx, func(ctx context.Context) { l.offerOn(ctx, server) })
		for changed := l.Changed(); ctx.Err() == nil && l.lastServer().At() == server.At(); changed = l.Changed() {
			_ = async.Wait(ctx, changed)
		}
		stop()
	}
}

func (l *mysqlLease) offerOn(ctx context.Context, server binlog.Login) {
	o := l.o
	if server.Address != "" { // unknown to a standby that has only waited for the checkpoint file
		o.Login, o.Addresses = server, []string{server.Address}
	}
	o.Logger = slog.New(slog.DiscardHandler)
	o.Login.Program += " standby"
	lock := newMySQLLock(o, standbyLock)
	for failures := 1; lock.Run(ctx) != nil; failures++ {
		_ = backoff.Sleep(ctx, backoff.Delay(failures, time.Second, time.Minute))
	}
}

// Offered reports whether the standby lock is held on the server where this instance acquired the lease.
func (l *mysqlLease) Offered(ctx context.Context) bool {
	return isLocked(ctx, l.lastServer(), standbyLock+l.o.Name)
}

func (l *mysqlLease) lastServer() binlog.Login {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.server
}

func isLocked(ctx context.Context, server binlog.Login, name string) bool {
	if server.Address == "" {
		return false
	}
	c, err := binlog.Dial(ctx, server)
	if err != nil {
		return false
	}
	defer c.Close()
	free, err := c.Query(ctx, leaseTTL, "SELECT IS_FREE_LOCK("+quote.SQL(name)+")")
	return err == nil && free == "0"
}

func (l *mysqlLease) State() LeaseState {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.state
	// By both clocks: the monotonic one stands still while the machine sleeps, and the server does not.
	now := time.Now()
	s.Held = s.Held && now.Before(l.until) && now.Round(0).Before(l.until.Round(0))
	return s
}

func (l *mysqlLease) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

func (l *mysqlLease) set(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.state
	f()
	if l.state != before {
		close(l.changed)
		l.changed = make(chan struct{})
	}
}

func (l *mysqlLease) Run(ctx context.Context) error {
	// Wait where the successor has the lock, or else begin where a new instance would. Elsewhere both would hold one.
	login := l.lastServer()
	if !isLocked(ctx, login, l.name) {
		l.tour.Restart()
		login = l.tour.Next(ctx)
	}
	said := map[string]bool{} // what the log has since the lock was held last
	for failures := 0; ; failures++ {
		held, err := l.hold(ctx, login)
		if ctx.Err() != nil {
			l.set(func() { l.state = LeaseState{Term: l.state.Term} })
			return nil
		}
		l.set(func() { l.state.Held, l.state.Err = false, err })
		var c *binlog.ConnectError
		verdict := l.tour.Failed(err, errors.As(err, &c) && c.Lasting())
		if verdict != nil && l.State().Term == 0 {
			return verdict
		}
		if held {
			clear(said)
			failures = 0 // and again on the same server: the lock of another one would not keep a standby of the first from acting
		} else {
			login = l.tour.Next(ctx)
		}
		if text := err.Error(); !said[text] && len(said) < 100 {
			said[text] = true
			l.log.Warn("the leader lease is lost or unreachable; retrying", "err", err)
		}
		_ = backoff.Sleep(ctx, backoff.Delay(failures+1, minRetry, time.Second)) // the next attempt sees ctx end
	}
}

// hold connects, waits for the lock and keeps it. It always returns with an error; held tells whether the lock was held meanwhile.
func (l *mysqlLease) hold(ctx context.Context, login binlog.Login) (held bool, err error) {
	c, err := binlog.Dial(ctx, login)
	if err != nil {
		return false, err
	}
	defer c.Close()
	if _, err := c.Query(ctx, leaseTTL, fmt.Sprintf("SET SESSION wait_timeout = %d", int(leaseTTL.Seconds()))); err != nil {
		return false, fmt.Errorf("setting up the leader lease on %s: %w", login.At(), err)
	}
	id, err := c.Query(ctx, leaseTTL, "SELECT CONNECTION_ID()")
	if err != nil {
		return false, fmt.Errorf("setting up the leader lease on %s: %w", login.At(), err)
	}
	l.own = append(l.own, login.At()+" "+id)
	if len(l.own) > 100 {
		l.own = l.own[1:]
	}
	lock := quote.SQL(l.name)
	for {
		sent := time.Now()
		got, err := c.Query(ctx, leaseTTL, l.unless("GET_LOCK("+lock+", 1)"))
		if denied := (*mysql.MyError)(nil); errors.As(err, &denied) && denied.Code == mysql.ER_UNKNOWN_ERROR {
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
			l.set(func() {
				l.until, l.server = sent.Add(leaseTTL-leaseMargin), login
				l.state = LeaseState{Held: true, Term: l.state.Term + 1}
			})
			break
		}
		holder, err := c.Query(ctx, leaseTTL, "SELECT COALESCE(IS_USED_LOCK("+lock+"), 0)")
		if err != nil {
			return false, fmt.Errorf("requesting the leader lease on %s: %w", login.At(), err)
		}
		other := holder != "0" && !slices.Contains(l.own, login.At()+" "+holder)
		l.set(func() { l.server, l.state = login, LeaseState{Term: l.state.Term, Other: other} })
	}
	return true, l.keep(ctx, c, login.At(), lock)
}

// announce lets other instances see the holder's tables, so that another relay with the same name can say so.
func (l *mysqlLease) announce(tables []string) {
	l.announcement.Store(new(mysqlsession.AnnounceTablesSQL(l.o.Name, tables)))
}

func (l *mysqlLease) keep(ctx context.Context, c *binlog.Conn, address, lock string) error {
	var announced *string
	for {
		if query := l.announcement.Load(); query != announced {
			got, err := c.Query(ctx, leaseTTL, *query)
			if err != nil && !errors.As(err, new(*mysql.MyError)) { // the lease does not depend on these locks
				return fmt.Errorf("renewing the leader lease on %s: %w", address, err)
			}
			if got == "1" {
				announced = query
			}
		}
		// The server gives the lock away as soon as it sees the connection end. So the end is seen here as soon as it can be, and not at the next ping:
		// until then two instances would believe in it.
		if err := c.Idle(ctx, leasePing); err != nil {
			return fmt.Errorf("renewing the leader lease on %s: %w", address, err)
		}
		sent := time.Now()
		got, err := c.Query(ctx, leaseTTL, l.unless("IS_USED_LOCK("+lock+") = CONNECTION_ID()"))
		if err != nil {
			return fmt.Errorf("renewing the leader lease on %s: %w", address, err)
		}
		if got == readOnly {
			return fmt.Errorf(
				"releasing the leader lease: the server at %s has become read-only and source.read_from is primary", address)
		}
		if got != "1" {
			return fmt.Errorf("the leader lease on %s is gone", address)
		}
		l.set(func() { l.until = sent.Add(leaseTTL - leaseMargin) })
	}
}

// readOnly is the answer of a server that is not the primary where only that one counts.
const readOnly = "read-only"

// unless makes a statement of an expression, whose value is readOnly instead where the server may not be used.
func (l *mysqlLease) unless(expression string) string {
	if !l.o.Primary {
		return "SELECT " + expression
	}
	return "SELECT IF(" + mysqlsession.ReadOnlySQL + ", '" + readOnly + "', " + expression + ")"
}
