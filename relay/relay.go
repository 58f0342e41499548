package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// Relay is one instance of a relay. Run may be called once.
type Relay struct {
	opts    Options
	log     *slog.Logger
	metrics *metrics
	started time.Time

	pause   pauseState
	halts   haltState
	history *history
	health  *healthMonitor

	watchdog watchdog

	inherited *tenure // passes from one relay to the next during a reload

	mu        sync.Mutex
	session   *session // nil unless active
	unwatched []string // tables of the active instance's checkpoint that this standby has no rule for
	storeErr  error    // why the checkpoint cannot be loaded or claimed
	waiting   waitReason
}

// waitReason is why an instance is not asking for the lease.
type waitReason uint8

const (
	notWaiting waitReason = iota
	waitingForStore
	waitingAfterFailover
)

// Role is what an instance does.
type Role string

const (
	RoleStandby Role = "standby"
	RoleActive  Role = "active"
)

var (
	// ErrActive is returned when another relay of this name is active and the relay may not stand by.
	ErrActive = errors.New("another relay of this name is active")
	// ErrTables is returned when the tables may not be changed now.
	ErrTables = errors.New("the tables cannot be changed yet")

	errTakenOver = errors.New("another instance of this relay has taken over")
	// errLeaseTaken is a takeover by an instance that was seen holding the lease.
	errLeaseTaken = fmt.Errorf("%w: it holds the leader lease", errTakenOver)
	errYielded    = errors.New("yielded to a standby")
)

const (
	minRetry     = 100 * time.Millisecond
	maxRestart   = 5 * time.Second
	maxStoreWait = 250 * time.Millisecond
	// failoverWait bounds how long a replaced instance leaves the lease alone.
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
		r.opts.Previous = nil
	}
	if lock, ok := r.opts.Lease.(*lease.Lock); ok {
		lock.Announce(o.Tables)
	}
	r.halts = haltState{opts: &r.opts, relay: r, requested: make(chan struct{})}
	r.health = newHealthMonitor(r)
	r.metrics = newMetrics(r, o.Registerer)
	return r, nil
}

// Run relays until ctx ends; then it drains, saves the checkpoint and returns nil. It returns a *HaltError under
// ExitOnHalt or UntilCaughtUp, ErrActive under NoStandby, ErrFrozen from its watchdog, and other errors when it cannot
// work at all.
func (r *Relay) Run(ctx context.Context) error { return r.supervise(ctx, r.run) }

func (r *Relay) run(ctx context.Context) error {
	defer background(ctx, r.watchStatus)()
	defer background(ctx, r.watchTables)()
	for {
		err := r.runOrYield(ctx)
		switch {
		case errors.Is(err, errYielded):
		case !errors.Is(err, errTakenOver):
			return err
		default:
			r.history.sawOtherLeader.Store(true)
			r.log.Warn("standing by: another instance has taken over")
			if r.opts.NoStandby {
				return ErrActive
			}
		}
		if !errors.Is(err, errLeaseTaken) {
			r.standAside(ctx)
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// standAside leaves the lease alone for a while. A standby needs time to take it. And an instance that took over may
// hold a lease on another server: if both competed at once, they would end each other's binlog dumps in turn.
func (r *Relay) standAside(ctx context.Context) {
	r.setWaiting(waitingAfterFailover)
	defer background(ctx, func(ctx context.Context) { r.health.run(ctx, func() {}) })()
	_ = backoff.Sleep(ctx, backoff.Delay(1, failoverWait, failoverWait))
}

// background runs f until the returned function is called, which waits for it. The end of ctx does not stop f.
func background(ctx context.Context, f func(context.Context)) (stop func()) {
	return async.Start(context.WithoutCancel(ctx), f)
}

// runOrYield runs acquireAndLead, and stops it with errYielded if the health monitor says so.
func (r *Relay) runOrYield(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer background(ctx, func(ctx context.Context) { r.health.run(ctx, func() { cancel(errYielded) }) })()
	err := r.acquireAndLead(ctx)
	if errors.Is(context.Cause(ctx), errYielded) {
		return errYielded
	}
	return err
}

// acquireAndLead waits for the store and the lease, and is active until it stops or is replaced.
func (r *Relay) acquireAndLead(ctx context.Context) (err error) {
	t, err := r.beginTenure(ctx)
	if err != nil {
		return unlessStopped(ctx, err)
	}
	r.watchdog.tenure.Store(t)
	defer func() { err = r.endTenure(ctx, t, err) }()
	if err := r.waitLease(ctx, t.leaseEnded); err != nil {
		return unlessStopped(ctx, err)
	}
	err = r.lead(ctx, t.store)
	if errors.Is(err, errTakenOver) && r.opts.Lease.State().Other {
		return errLeaseTaken
	}
	return err
}

// restart ends a session that another one follows, from the stored checkpoint.
type restart struct {
	cause     error
	committed bool                // the session committed a Kafka transaction
	fenced    bool                // the next session must check whether another instance took over
	poison    *knownPoison        // the next session must halt before this row
	purged    *binlog.SourceError // the next session must begin with a snapshot
	topicSkip *topicSkipRequest   // the next session must give up these rows
}

func (s *restart) Error() string { return s.cause.Error() }
func (s *restart) Unwrap() error { return s.cause }

// lead runs sessions for as long as each one asks for a restart.
func (r *Relay) lead(ctx context.Context, store checkpoint.Store) (err error) {
	defer func() {
		r.pause.setInactive()
		r.history.losses.setLoaded(nil)
		r.halts.finishSkip(errors.New("the relay stopped being active before it stored the skip; run it again"))
		if !isHalt(err) {
			r.halts.clear()
		}
	}()
	loader := &loader{relay: r, store: store}
	defer func() {
		loader.topicSkip.finish(errors.New("the relay stopped being active before the skip was complete; run it again"))
	}()
	for failures := 0; ; failures++ {
		s, err := loader.newSession(ctx)
		if err != nil {
			return unlessStopped(ctx, err)
		}
		var again *restart
		if err := r.runSession(ctx, s); !errors.As(err, &again) {
			return err
		}
		r.halts.clear()
		loader.carryOver(again, s.confirmedTerm.Load())
		if again.purged != nil || errors.Is(again, errSkipRequested) {
			failures = -1
			continue
		}
		if err := awaitHeldLease(ctx, r.opts.Lease); err != nil {
			return unlessStopped(ctx, err)
		}
		r.log.Warn("starting over from the last checkpoint", "err", Sentence(again))
		if again.committed {
			failures = 0
		}
		if failures > 0 && backoff.Sleep(ctx, backoff.Delay(failures, 2*minRetry, maxRestart)) != nil {
			return nil
		}
	}
}

func (r *Relay) runSession(ctx context.Context, s *session) error {
	reg := &Registrations{Registerer: r.opts.Registerer}
	defer reg.UnregisterAll()
	defer s.closeInputs()
	if err := s.open(reg); err != nil {
		return err
	}
	defer s.stalls.close()
	running, stop := context.WithCancel(ctx)
	defer stop()
	s.stop = stop
	r.setSession(s)
	defer r.setSession(nil)
	err := s.run(running)
	err = s.stalls.restartForTopicSkip(ctx, err, s.pump.unfinished)
	if !s.allowed() {
		return err
	}
	if err == nil && s.tracker.InFlight() == 0 {
		s.saver.saveBeforeStop()
	}
	if !errors.As(err, new(*restart)) && !errors.Is(err, errTakenOver) {
		s.saver.saveLosses()
	}
	return err
}

// unlessStopped turns the end of ctx into a clean stop.
func unlessStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// waitStore opens the store, waiting while another process on this machine has it.
func (r *Relay) waitStore(ctx context.Context) (checkpoint.Store, error) {
	defer r.setWaiting(notWaiting)
	for attempt := 1; ; attempt++ {
		store, err := r.opts.OpenStore()
		if !errors.Is(err, checkpoint.ErrHeld) {
			if attempt > 1 { // this standby has waited for the file instead of the lease
				lease.TakingOver()
			}
			return store, err
		}
		if r.opts.NoStandby {
			return nil, fmt.Errorf("%w: %w", ErrActive, err)
		}
		if attempt == 1 {
			r.setWaiting(waitingForStore)
			r.history.sawOtherLeader.Store(true)
			r.log.Info("standing by", "err", Sentence(err))
		}
		if err := backoff.Sleep(ctx, backoff.Delay(attempt, minRetry, maxStoreWait)); err != nil {
			return nil, err
		}
	}
}

// waitLease stands by until the lease is held. The result of Lease.Run arrives on ended.
func (r *Relay) waitLease(ctx context.Context, ended <-chan error) error {
	stopWatching := func() {}
	defer func() { stopWatching() }()
	for logged := false; ; {
		changed := r.opts.Lease.Changed()
		switch s := r.opts.Lease.State(); {
		case s.Held:
			return nil
		case s.Other && r.opts.NoStandby:
			return ErrActive
		case s.Other && !logged:
			r.log.Info("standing by: another relay of this name holds the leader lease")
			r.history.sawOtherLeader.Store(true)
			stopWatching = background(ctx, r.watchLeader)
			logged = true
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case err := <-ended:
			if err == nil {
				err = errors.New("the leader lease ended")
			}
			return err
		}
	}
}

// awaitHeldLease waits until a lease that was held before is held again, or another instance has it.
func awaitHeldLease(ctx context.Context, lease Lease) error {
	for ctx.Err() == nil {
		changed := lease.Changed()
		switch s := lease.State(); {
		case s.Held:
			return nil
		case s.Other:
			return errLeaseTaken
		}
		_ = async.Wait(ctx, changed)
	}
	return ctx.Err()
}

func (r *Relay) setWaiting(reason waitReason) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting = reason
	async.Notify(r.health.wake)
}

func (r *Relay) waitReason() waitReason {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.waiting
}

func (r *Relay) setSession(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.session = s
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

// tenure is the open store and the running lease of an instance that is, or is asking to be, the leader.
type tenure struct {
	store      checkpoint.Store
	stopLease  func()
	leaseEnded <-chan error // receives the result of Lease.Run
}

// beginTenure returns the inherited tenure, or waits for the store and then starts the lease. The order matters: a
// frozen relay loses the lease but keeps the file store, and could not continue if a standby held the lease while
// waiting for that store.
func (r *Relay) beginTenure(ctx context.Context) (*tenure, error) {
	if t := r.inherited; t != nil {
		r.inherited = nil
		return t, nil
	}
	store, err := r.waitStore(ctx)
	if err != nil {
		return nil, err
	}
	lease, ended := r.opts.Lease, make(chan error, 1)
	stop := background(ctx, func(ctx context.Context) { ended <- lease.Run(ctx) })
	return &tenure{store: store, stopLease: stop, leaseEnded: ended}, nil
}

// endTenure releases t, or keeps it for a reload. It returns the result of the leadership that ended with err.
func (r *Relay) endTenure(ctx context.Context, t *tenure, err error) error {
	if errors.Is(context.Cause(ctx), ErrReload) && !isHalt(err) && !errors.Is(err, errTakenOver) {
		if err != nil {
			r.log.Warn("reloading from the last saved checkpoint; some rows may be duplicates", "err", Sentence(err))
		}
		r.inherited = t
		return nil
	}
	t.stopLease()
	if closeErr := t.store.Close(); err == nil {
		return closeErr
	}
	return err
}

// inherit takes over from the relay that r replaces.
func (r *Relay) inherit(previous *Relay) {
	r.history = previous.history
	if previous.inherited != nil {
		r.inherited, previous.inherited = previous.inherited, nil
		r.opts.Lease, r.started = previous.opts.Lease, previous.started
	}
	previous.pause.update(func() {
		r.pause.since = previous.pause.since
		r.pause.unsaved = previous.pause.unsaved
	})
}
