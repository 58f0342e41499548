package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
)

// A relay that has deadlocked would keep its lease forever, so no standby would take over. The watchdog detects such a
// "frozen" relay, releases the lease and makes Run return. Waiting for a server is not a freeze, however long it takes.
// So the pump, the acknowledgements and the saver each declare whether they are working or waiting (activity).
// A slow status is not a freeze either, so the watchdog follows the steps of a status instead of waiting for its end.

// ErrFrozen is returned by Run when a part of the relay has stopped making progress although it is not waiting on a
// server. The relay has given up the leader lease. Its goroutines may never end, so the process should exit.
var ErrFrozen = errors.New("the relay is frozen")

const (
	// frozenAfter is how many checks in a row, one per second, must see no progress. Counting checks instead of time
	// leaves out any period in which the process was suspended.
	frozenAfter = 30
	// frozenGrace bounds each step of giving up, since any of them may be frozen too.
	frozenGrace = 2 * time.Second
)

// phase is what a goroutine is doing, as far as the watchdog is concerned.
type phase uint64

const (
	phaseWaiting phase = iota // for a server, an operator or a caller's code, which may take any time
	phaseWorking              // on memory or the spool
	phaseInSink               // for room in the sink, which is a wait only while something is in flight
	phases                    // the number of phases
)

// activity shows the watchdog whether a goroutine is making progress. Its state is the number of calls of enter, times
// phases, plus the current phase. So the state changes even if the same phase is entered again. The zero value is
// waiting.
type activity struct{ state atomic.Uint64 }

func (a *activity) enter(next phase) {
	a.state.Store((a.state.Load()/uint64(phases)+1)*uint64(phases) + uint64(next))
}

// stuckPhase returns the goroutine's phase if enter has not been called since the state was *last. Otherwise it updates
// *last and returns phaseWaiting, which never counts as frozen.
func (a *activity) stuckPhase(last *uint64) phase {
	if now := a.state.Load(); now != *last {
		*last = now
		return phaseWaiting
	}
	return phase(*last % uint64(phases))
}

// activities are those of a session's goroutines.
type activities struct{ pump, acks, saver activity }

// watchdog decides whether a relay is frozen. It takes no lock, because a frozen part could hold that lock.
type watchdog struct {
	session atomic.Pointer[activities] // of the current session, or nil
	// status is the activity of watchStatus. Its status takes the locks of every part, so it stops if any of them has
	// deadlocked. Other callers of Status do not count, because each new call would make progress up to that lock.
	status activity
	// idlePump is the pump's state before the latest status if that status found the relay idle, and otherwise 0.
	idlePump            atomic.Uint64
	unwatchedStatsCalls atomic.Int32                  // running calls of Sink.Stats; 0 with Target.WatchSink
	frozen              atomic.Pointer[status.Status] // replaces the status once the relay has given up
	tenure              atomic.Pointer[tenure]        // whose lease is to be given up

	last struct{ pump, acks, saver, status uint64 } // the states at the previous call of stuckPart
}

// watchedStatus returns the status. It shows the watchdog the progress of that status, and whether the relay is idle.
func (r *Relay) watchedStatus() status.Status {
	w := &r.watchdog
	s := r.currentSession()
	var pump uint64
	if s != nil {
		pump = s.activities.pump.state.Load()
	}

	st := r.status(&w.status)

	committing := s != nil && s.committer != nil && len(s.committer.commitSlot) > 0
	if idle := s != nil && st.Ready && st.Sink.InFlightRecords == 0 && s.allowed() && !committing; !idle {
		pump = 0
	}
	w.idlePump.Store(pump)
	return st
}

// stuckPart names a part that has had work and has made no progress since the previous call, or returns "".
func (w *watchdog) stuckPart(watchesSink bool) string {
	a, last := cmp.Or(w.session.Load(), &activities{}), &w.last
	pump, acks, saver := a.pump.stuckPhase(&last.pump), a.acks.stuckPhase(&last.acks), a.saver.stuckPhase(&last.saver)
	statusCall := w.status.stuckPhase(&last.status)

	switch {
	case w.unwatchedStatsCalls.Load() > 0: // Stats of a caller's own sink may take any time
		return ""
	case pump == phaseWorking:
		return "the pump"
	case acks == phaseWorking:
		return "the handling of acknowledgements"
	case saver == phaseWorking:
		return "the checkpoint"
	// While the relay is idle, the sink has no reason to block the pump.
	case pump == phaseInSink && w.idlePump.Load() == last.pump && watchesSink:
		return "the publisher"
	case statusCall == phaseWorking:
		return "the status call"
	}
	return ""
}

// sinkStats returns the sink's state. Time spent in a sink that is not watched does not count.
func (r *Relay) sinkStats(s *session) sink.Stats {
	if !r.opts.Target.WatchSink {
		r.watchdog.unwatchedStatsCalls.Add(1)
		defer r.watchdog.unwatchedStatsCalls.Add(-1)
	}
	stats := s.sink.Stats()
	for _, amend := range s.amendStats {
		amend(&stats)
	}
	return stats
}

// supervise runs the lifecycle on another goroutine, and returns its result. If the relay freezes, supervise abandons
// that goroutine and returns ErrFrozen.
func (r *Relay) supervise(ctx context.Context) error {
	ctx, abandon := context.WithCancel(ctx)
	defer abandon()
	ended := make(chan error, 1)
	go func() { ended <- r.runLifecycle(ctx) }()

	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for failedChecks := 0; ; {
		select {
		case err := <-ended:
			return err
		case <-tick.C:
		}

		if part := r.watchdog.stuckPart(r.opts.Target.WatchSink); part == "" {
			failedChecks = 0
		} else if failedChecks++; failedChecks >= frozenAfter {
			return r.giveUp(part)
		}
	}
}

// giveUp logs all stacks and releases the lease. It takes no lock that a frozen part could hold.
func (r *Relay) giveUp(part string) error {
	w := &r.watchdog
	err := fmt.Errorf("%w: %s has made no progress for %d s; restart it, and report the stacks in its log as a bug",
		ErrFrozen, part, frozenAfter)
	w.frozen.Store(&status.Status{
		Name: r.opts.Name, Instance: r.opts.Instance, Role: status.RoleStandby, StartedAt: r.started,
		Cause: status.CauseFrozen, Reason: err.Error(), LastError: err.Error(),
	})

	runWithGrace(func() {
		var stacks strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 2) // a Builder does not fail
		r.log.Error("frozen; giving up the leader lease", "part", part, "stacks", stacks.String())
	})
	if t := w.tenure.Load(); t != nil {
		runWithGrace(t.stopLease)
	}
	return err
}

// runWithGrace runs f, and waits for it for at most frozenGrace.
func runWithGrace(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(frozenGrace):
	}
}

// watchInterval is how often watchStatus reads the status.
const watchInterval = 500 * time.Millisecond

// watchStatus checks the progress for the watchdog, and logs changes of readiness and of role, until ctx ends. A start
// is not logged, and a halt has its own line.
func (r *Relay) watchStatus(ctx context.Context) {
	t := time.NewTicker(watchInterval)
	defer t.Stop()
	loggedCause, loggedRole := status.CauseStarting, status.RoleStandby
	warnedOfPurge := false
	var restsUntil time.Time
	defer r.restingCause.Store(nil)
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}

		r.watchdog.status.enter(phaseWorking) // and never waiting, because this ticker is faster than the watchdog's
		if time.Now().Before(restsUntil) {
			continue
		}

		s := r.watchedStatus()
		if rest := status.Rest(&s); rest > 0 {
			restsUntil = time.Now().Add(rest)
			r.restingCause.Store(new(s.Cause))
		} else {
			r.restingCause.Store(nil)
		}

		switch {
		case s.PurgeNear != "" && !warnedOfPurge:
			r.log.Warn("binlogs that a restart needs may soon be purged", "reason", s.PurgeNear)
		case s.PurgeNear == "" && warnedOfPurge && s.Role == status.RoleActive:
			r.log.Info("the binlogs that a restart needs are no longer about to be purged")
		}
		warnedOfPurge = s.PurgeNear != ""

		switch {
		case s.Cause == loggedCause && s.Role == loggedRole, s.Cause == status.CauseStarting:
			continue
		case s.Ready:
			r.log.Info("ready", "role", string(s.Role))
		case s.Cause != status.CauseHalted:
			r.log.Warn("not ready", "cause", string(s.Cause), "reason", reasonWithoutSteps(&s), "role", string(s.Role))
		}
		loggedCause, loggedRole = s.Cause, s.Role
	}
}

// reasonWithoutSteps says why a relay is not ready. The log leaves the steps to the status command.
func reasonWithoutSteps(s *status.Status) string {
	if len(s.Problems) > 0 && (s.Problems[0].Blocks || s.Role == status.RoleStandby) {
		return s.Problems[0].What
	}
	return s.Reason
}
