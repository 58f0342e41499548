package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/standby"
)

// runLifecycle is the life of a relay: it alternates between standby and active until Run must return. DESIGN.md has
// the diagram. One way out is not visible here: if the watchdog finds the relay frozen, supervise abandons this
// goroutine, releases the lease and returns ErrFrozen.
func (r *Relay) runLifecycle(ctx context.Context) error {
	defer background(ctx, r.watchStatus)()
	defer background(ctx, r.standby.WatchTables)()
	var c candidacy
	defer func() { _, _ = c.end(nil) }() // only a panic leaves anything to release

	for {
		// STANDBY: wait for the checkpoint store and the leader lease.
		c = r.beginCandidacy(ctx)
		active, err := c.standBy()

		// ACTIVE: claim the checkpoint and publish, in one session after another.
		//
		// HALTED: a halted relay waits in one of three places:
		//   - loader.halt, inside nextSession, if no session can start.
		//   - session.halt, inside runSession, until a skip or a retry ends the session with a restart.
		//   - sourceRetry.await, inside runSession, between attempts to read a source that may recover.
		// It keeps the lease, unless it yields because its own setup is at fault; see standby/yield.go.
		for active {
			var s *session
			if s, err = c.loader.nextSession(c.ctx); err != nil {
				err = unlessStopped(c.ctx, err)
				break
			}
			err = r.runSession(c.ctx, s)
			if micros := max(s.progress.caughtUpAt.Load(), s.tracker.Position().LastCommitMicros); micros > 0 {
				r.behindSince = time.UnixMicro(micros)
			}
			again, restarts := errors.AsType[*restart](err)
			if !restarts {
				break
			}
			active, err = c.prepareRestart(again, s)
		}

		switch next, err := c.end(err); next {
		case toExit, toReloading:
			// RELOADING: the lease and the store stay in r.inherited, so the relay that replaces r is active at once.
			return err
		case toYielding:
			// YIELDING: this instance cannot publish, so it leaves the lease to a standby that can.
			r.standAside(ctx)
		case toStandby, toFenced:
			r.history.others.NoteOtherLeader()
			r.log.Warn("standing by: another instance has taken over")
			if r.opts.NoStandby {
				return ErrActive
			}
			if next == toFenced {
				r.standAside(ctx)
			}
		}
		r.behindSince = time.Time{} // another instance publishes now
		if ctx.Err() != nil {
			return nil
		}
	}
}

// transition is what a relay does after a candidacy.
type transition uint8

const (
	toExit      transition = iota // Run's context has ended, the work is done, or an error or a halt ends Run
	toReloading                   // Run's context has ended with ErrReload, and the tenure is kept
	toYielding                    // the standby.Monitor has found a standby that can publish
	toStandby                     // another instance holds the lease
	toFenced                      // another instance has taken over, but was not seen holding this instance's lease
)

// candidacy is one round of runLifecycle, in which the relay stands by and may become active. It holds what the relay
// acquires on the way, and end releases that in the reverse order.
type candidacy struct {
	relay       *Relay
	ctx         context.Context // ends with Run's context, or with the cause errYielded
	cancel      context.CancelCauseFunc
	stopMonitor func()

	tenure   *tenure // nil until the store is open
	loader   *loader // nil until the lease is held
	failures int     // the sessions in a row that have failed, for the backoff
}

// beginCandidacy starts the standby.Monitor, which makes the relay yield by canceling the candidacy's context.
func (r *Relay) beginCandidacy(ctx context.Context) candidacy {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := background(ctx, func(ctx context.Context) { r.monitorFitness(ctx, func() { cancel(errYielded) }) })
	return candidacy{relay: r, ctx: ctx, cancel: cancel, stopMonitor: stop}
}

// standBy blocks until this instance has the store and the lease. It returns false and no error if c.ctx ends first.
func (c *candidacy) standBy() (active bool, err error) {
	r := c.relay
	if c.tenure, err = r.beginTenure(c.ctx); err != nil {
		return false, unlessStopped(c.ctx, err)
	}
	r.watchdog.tenure.Store(c.tenure)

	if err := r.waitLease(c.ctx, c.tenure.leaseEnded); err != nil {
		return false, unlessStopped(c.ctx, err)
	}
	r.behindSince = cmp.Or(r.behindSince, time.Now())
	c.loader = &loader{relay: r, store: c.tenure.store}
	return true, nil
}

// prepareRestart blocks until the next session may start. It returns false if the relay is stopping or has been
// replaced meanwhile.
func (c *candidacy) prepareRestart(again *restart, ended *session) (active bool, _ error) {
	r := c.relay
	r.halts.clear()
	c.loader.carryOver(again, ended.confirmedTerm.Load())

	// A skip, or a snapshot that replaces purged binlogs, is a planned restart and needs no backoff.
	if again.purged != nil || errors.Is(again, errSkipRequested) {
		c.failures = 0
		return true, nil
	}

	// The cause may be a takeover, so wait for the lease before announcing a restart.
	if err := awaitHeldLease(c.ctx, r.opts.Lease); err != nil {
		return false, unlessStopped(c.ctx, err)
	}
	r.log.Warn("starting over from the last checkpoint", "err", status.Sentence(again))

	// The first failure is retried at once. A session that has committed something starts the count again.
	if again.committed {
		c.failures = 0
	}
	if c.failures > 0 && backoff.Sleep(c.ctx, backoff.Delay(c.failures, 2*minRetry, maxRestart)) != nil {
		return false, nil
	}
	c.failures++
	return true, nil
}

// end releases what the candidacy has acquired, and turns err, with which it ended, into a transition. The returned
// error is the result of Run for toExit and toReloading. A second call does nothing.
func (c *candidacy) end(err error) (transition, error) {
	r := c.relay
	if r == nil {
		return toExit, err
	}
	defer func() { *c = candidacy{} }()
	defer c.cancel(nil)
	defer c.stopMonitor()

	if c.loader != nil {
		err = c.resign(err)
	}
	if c.tenure != nil {
		err = r.endTenure(c.ctx, c.tenure, err)
	}

	switch {
	case errors.Is(context.Cause(c.ctx), errYielded): // to the session, yielding looks like a clean stop
		return toYielding, nil
	case errors.Is(err, errLeaseTaken): // wraps errTakenOver, so it must be tested first
		return toStandby, nil
	case errors.Is(err, errTakenOver):
		return toFenced, nil
	case r.inherited != nil:
		return toReloading, nil
	}
	return toExit, err
}

// resign fails the operator's pending requests, and forgets the state that the next active instance may change. It
// returns err, or errLeaseTaken if the instance that has taken over is known to hold the lease.
func (c *candidacy) resign(err error) error {
	r := c.relay
	c.loader.topicSkip.finish(errors.New("the relay stopped being active before the skip was complete; run it again"))
	r.pause.setInactive()
	r.history.losses.setLoaded(nil)
	r.halts.finishSkip(errors.New("the relay stopped being active before it stored the skip; run it again"))
	if !isHalt(err) {
		r.halts.clear()
	}

	if errors.Is(err, errTakenOver) && r.opts.Lease.State().Other {
		return errLeaseTaken
	}
	return err
}

// standAside leaves the lease alone for some seconds. After a yield, the standby needs that time to take the lease.
// After a fencing, the other instance may hold a lease on another server. If both instances competed at once, they
// would end each other's binlog dumps in turn.
func (r *Relay) standAside(ctx context.Context) {
	r.standby.SetWaiting(standby.WaitingAfterFailover)
	defer background(ctx, func(ctx context.Context) { r.monitorFitness(ctx, func() {}) })()
	_ = backoff.Sleep(ctx, backoff.Delay(1, failoverWait, failoverWait))
}

// restart is the error with which a session asks for another session, which continues from the stored checkpoint.
type restart struct {
	cause     error
	committed bool                // the session committed a Kafka transaction
	fenced    bool                // the next session must check whether another instance took over
	poison    *knownPoison        // the next session must halt before this row
	purged    *binlog.SourceError // the next session must begin with a snapshot
	topicSkip *topicSkipRequest   // the next session must discard these rows
}

func (s *restart) Error() string { return s.cause.Error() }
func (s *restart) Unwrap() error { return s.cause }

// runSession opens and runs a session whose checkpoint has been claimed. Status reports the role active meanwhile.
func (r *Relay) runSession(ctx context.Context, s *session) error {
	// The next session registers metrics with the same names.
	reg := &Registrations{Registerer: r.opts.Registerer}
	defer reg.UnregisterAll()
	defer s.closeInputs()
	if err := s.open(reg); err != nil {
		return err
	}
	defer s.stalls.close()

	// A skip of a topic stops only the session, and restartForTopicSkip turns that stop into a restart.
	running, stop := context.WithCancel(ctx)
	defer stop()
	s.stop = stop
	r.setSession(s)
	defer r.setSession(nil)
	err := s.run(running)
	err = s.stalls.restartForTopicSkip(ctx, err, s.pump.unfinished)

	// The rest writes to the store, which requires the lease.
	if !s.allowed() {
		return err
	}
	if err == nil && s.tracker.InFlight() == 0 {
		s.saver.saveBeforeStop()
	}
	// After a restart, the next session saves the possible losses. After a takeover, this instance may not save.
	if !errors.As(err, new(*restart)) && !errors.Is(err, errTakenOver) {
		s.saver.saveLosses()
	}
	return err
}

// unlessStopped returns err, or nil if ctx has ended, because an error that a stop has caused is no failure.
func unlessStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// tenure is the open store and the running lease of an instance that is, or is asking to be, the leader.
type tenure struct {
	store      checkpoint.Store
	stopLease  func()
	leaseEnded <-chan error // receives the result of Lease.Run
}

// beginTenure returns the inherited tenure, or waits for the store and then starts the lease. The order matters: a
// suspended process loses the lease but keeps the file store, and could not continue if a standby held the lease while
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

	// The lease outlives ctx, because a relay that is stopping needs the lease to drain and to save.
	lease, ended := r.opts.Lease, make(chan error, 1)
	stop := background(ctx, func(ctx context.Context) { ended <- lease.Run(ctx) })
	return &tenure{store: store, stopLease: stop, leaseEnded: ended}, nil
}

// endTenure releases the lease and closes the store, or keeps both for a reload. err is the error with which the
// candidacy ended. endTenure returns nil if it keeps t, and otherwise err or the error from closing the store.
func (r *Relay) endTenure(ctx context.Context, t *tenure, err error) error {
	if errors.Is(context.Cause(ctx), ErrReload) && !isHalt(err) && !errors.Is(err, errTakenOver) {
		if err != nil {
			r.log.Warn("reloading from the last saved checkpoint; some rows may be duplicates", "err", status.Sentence(err))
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

// waitStore opens the store, waiting while another process on this machine has it.
func (r *Relay) waitStore(ctx context.Context) (checkpoint.Store, error) {
	defer r.standby.SetWaiting(standby.NotWaiting)
	for attempt := 1; ; attempt++ {
		store, err := r.opts.Target.Output.OpenStore()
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
			r.standby.SetWaiting(standby.WaitingForStore)
			r.history.others.NoteOtherLeader()
			r.log.Info("standing by", "err", status.Sentence(err))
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
	logged := false
	for {
		// Get the channel before the state, so that no change between the two calls is missed.
		changed := r.opts.Lease.Changed()
		switch s := r.opts.Lease.State(); {
		case s.Held:
			return nil
		case s.Other && r.opts.NoStandby:
			return ErrActive
		case s.Other && !logged:
			r.log.Info("standing by: another relay of this name holds the leader lease")
			r.history.others.NoteOtherLeader()
			stopWatching = background(ctx, r.standby.WatchLeader)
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

// awaitHeldLease waits until a lease that was held before is held again. It returns errLeaseTaken if another instance
// has the lease.
func awaitHeldLease(ctx context.Context, lease lease.Lease) error {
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
