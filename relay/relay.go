package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/relay/standby"
)

// Relay is one instance of a relay. Run may be called once.
type Relay struct {
	opts    Options
	log     *slog.Logger
	metrics *metrics
	started time.Time

	pause   pauseState
	halts   haltState
	history *history // outlives a reload
	standby *standby.Monitor

	watchdog watchdog
	// restingCause is the cause in the latest status of watchStatus, while that status is too long to take often.
	restingCause atomic.Pointer[status.Cause]

	inherited *tenure // passes from one relay to the next during a reload
	// behindSince is how far this instance is known to have read: the time at which it became active, and later the last
	// progress of a session. It is zero on a standby, outlives a reload, and is used only by the lifecycle.
	behindSince time.Time

	// mu guards the two fields below. The lifecycle writes them, and Status reads them.
	mu       sync.Mutex
	session  *session // nil unless active
	storeErr error    // why the checkpoint cannot be loaded or claimed
}

var (
	// ErrActive is returned when another relay of this name is active and the relay may not stand by.
	ErrActive = errors.New("another relay of this name is active")
	// ErrFirstStart is returned under ExitAtFirstStart.
	ErrFirstStart = errors.New("there is no checkpoint")
	// ErrTables is returned when the tables may not be changed now.
	ErrTables = errors.New("the tables cannot be changed yet")

	// errTakenOver ends a session or a claim because another instance has become active.
	errTakenOver = errors.New("another instance of this relay has taken over")
	// errLeaseTaken is a takeover by an instance that was seen holding the lease.
	errLeaseTaken = fmt.Errorf("%w: it holds the leader lease", errTakenOver)
	// errYielded is the cause with which the standby.Monitor cancels a candidacy.
	errYielded = errors.New("yielded to a standby")
)

const (
	minRetry     = 100 * time.Millisecond // the first delay of most retries
	maxRestart   = 5 * time.Second        // the longest delay before a new session or login
	maxStoreWait = 250 * time.Millisecond // the longest delay between two attempts to open the store
	// failoverWait bounds how long an instance that has yielded or was fenced leaves the lease alone.
	failoverWait = 7 * time.Second
)

// New checks the options. It starts nothing.
func New(o Options) (*Relay, error) {
	if err := o.complete(); err != nil {
		return nil, err
	}

	r := &Relay{opts: o, log: o.Logger, started: time.Now(), history: &history{}}
	if o.Previous != nil {
		r.inherit(o.Previous)
		r.opts.Previous = nil // otherwise each reload would keep all earlier relays in memory
	}
	if lock, ok := r.opts.Lease.(*lease.Lock); ok {
		lock.Announce(o.Tables)
	}

	r.halts = haltState{opts: &r.opts, relay: r, requested: make(chan struct{})}
	r.standby = newStandbyMonitor(r)
	r.metrics = newMetrics(r, o.Registerer)
	return r, nil
}

// Run publishes rows, or stands by, until ctx ends. It then drains, saves the checkpoint and returns nil. It returns a
// *HaltError under ExitOnHalt or UntilCaughtUp, ErrActive under NoStandby, ErrFrozen from its watchdog, and other
// errors when it cannot work at all.
func (r *Relay) Run(ctx context.Context) error { return r.supervise(ctx) }

// background runs f until the returned function is called, which waits for it. The end of ctx does not stop f.
func background(ctx context.Context, f func(context.Context)) (stop func()) {
	return async.Start(context.WithoutCancel(ctx), f)
}

func (r *Relay) setSession(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.session = s

	var watched *activities
	if s != nil {
		watched = &s.activities
	}
	r.watchdog.session.Store(watched)
}

// currentSession returns nil unless the relay is active.
func (r *Relay) currentSession() *session {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.session
}

func (r *Relay) setStoreError(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.storeErr = err
}

// ErrReload is the cause with which to cancel Run's context so that a relay with other rules can replace it. An
// active relay drains and saves as usual, but keeps the leader lease and the open store, so no standby takes over. The
// caller must then create and run a relay with this one as Options.Previous, which inherits and later releases both.
var ErrReload = errors.New("the configuration is being reloaded")

// inherit takes over the state of the relay that r replaces.
func (r *Relay) inherit(previous *Relay) {
	r.history = previous.history
	if previous.inherited != nil { // the inherited lease is still running, so it replaces the new one
		r.inherited, previous.inherited = previous.inherited, nil
		r.opts.Lease, r.started = previous.opts.Lease, previous.started
		r.behindSince = previous.behindSince
	}
	previous.pause.update(func() {
		r.pause.since = previous.pause.since
		r.pause.unsaved = previous.pause.unsaved
	})
}
