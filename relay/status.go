package relay

import (
	"cmp"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/relay/standby"
)

// Status returns the current state. Safe for concurrent use; it takes only short locks.
func (r *Relay) Status() status.Status { return r.status(new(activity)) }

// status is Status. It shows each of its steps in progress, so that a slow call differs from one that hangs.
func (r *Relay) status(progress *activity) status.Status {
	if frozen := r.watchdog.frozen.Load(); frozen != nil {
		return *frozen
	}

	r.mu.Lock()
	s, storeErr := r.session, r.storeErr
	r.mu.Unlock()
	waiting := r.standby.Waiting() != standby.NotWaiting
	lease := r.opts.Lease.State()
	st := status.Status{
		Name: r.opts.Name, Instance: r.opts.Instance, Role: status.RoleStandby, StartedAt: r.started,
		PausedSince: r.pause.pausedSince(), LeaseHeld: lease.Held, LeaseErr: status.Sentence(lease.Err),
	}
	found := &problemCollector{
		opts: &r.opts, purgedRowsErr: r.purgedRowsError(), measurements: measurements{}, progress: progress,
	}
	found.step()
	if h, since := r.halts.get(); h != nil {
		halt := h.status()
		halt.Since = since
		st.Halt, st.Halted, st.HaltReason = &halt, h.Error(), halt.Reason
		found.addWithFlagsSet(h.problem(since))
	}

	// Without a session, the relay is a standby, is starting, or has halted before a session could start.
	if s == nil {
		if storeErr != nil {
			st.Checkpoint.Error = problem.From(problem.CheckpointFailing, storeErr).Completed(r.opts.withFlags).Line()
		}
		st.LastError = cmp.Or(st.Halted, st.LeaseErr, st.Checkpoint.Error, status.Sentence(r.standby.ProbeFailure()))
		found.add(r.standby.TableWarnings()...)
		e := observations{probe: r.standby.ProbeResult(), probeFailingSince: r.standby.FailingSince(), store: storeErr}
		found.setReadiness(&st, blockersWithoutSession(&st, lease, waiting, e))
		if standsBy := lease.Other || waiting; standsBy && st.Halted == "" {
			found.addWithFlagsSet(r.standby.Report(&st, lease.Other)...)
		}
	} else {
		in := s.currentInput()
		e := observations{src: in.Status(), sink: r.sinkStats(s), probe: r.standby.ProbeFailure(), lease: lease.Err}
		found.step()
		if !e.src.Connected && !lease.Held && lease.Err != nil {
			e.src.LastError = lease.Err // nothing is read without the lease
			e.src.Since = r.outageBegan(e.src.Since)
		}
		st.Checkpoint, e.store = s.saved.status(), s.saved.failure()
		s.describe(&st, e.src, e.sink, found)
		s.describeAudit(&st, found)
		for _, part := range s.cleanups {
			part.Describe(&st.Cleanup)
		}
		r.describeStoredProblems(&st, found)
		s.describeStrays(found)
		s.describeMeasurements(&st, e.sink, found.measurements)
		found.setReadiness(&st, s.blockers(&st, in, e))
	}

	if r.opts.polls() {
		st.Source.Mode, st.Source.ServerUUID = "poll", ""
	}
	r.describeLosses(&st, found)
	st.Ready = st.Reason == ""
	st.Tables = slices.Clone(r.opts.Tables)
	st.Sink.Type, st.Sink.Brokers = r.opts.Target.Type, slices.Clone(r.opts.Target.Brokers)
	var skipped rowlist.List
	if c := r.history.last.Load(); c != nil {
		found.earlyDeletes, skipped = c.EarlyDeletes, c.Skipped
	}
	found.finish(&st)
	st.RowProblems = r.metrics.rowProblems(st.Problems, skipped, r.opts.Target.DeadLetters.Reasons())
	if s != nil && !lease.Held {
		r.describeExpiredLease(&st)
	}

	// An empty list means that nothing is wrong, which is not known while a check is unfinished. nil is no list at all.
	st.Checking = r.history.openCodes.update(&st, found.measurements)
	if len(st.Checking) > 0 && len(st.Problems) == 0 {
		st.Problems = nil
	}
	return st
}

// describe fills in the fields that only an active instance has.
func (s *session) describe(st *status.Status, src binlog.Status, stats sink.Stats, found *problemCollector) {
	caughtUp := s.progress.atEnd(3 * s.opts.Heartbeat) // first, so that p has everything that was read by then
	p := s.tracker.Position()
	st.Role = status.RoleActive

	found.add(slices.Concat(src.Warnings, stats.Warnings, s.ruleWarnings.problems())...)

	st.Source = status.Source{
		Connected: src.Connected, Searching: src.Searching, Address: src.Address, Since: src.Since,
		LastError: status.Sentence(src.LastError), ReplicaDelaySeconds: src.ReplicaDelay.Seconds(),
	}
	if src.Connected {
		st.Source.ServerUUID = src.ServerUUID.String()
	}
	st.Sink = status.Sink{
		InFlightRecords: stats.Records, InFlightBytes: stats.Bytes, InFlightTransactions: p.InFlight,
		OldestSeconds: stats.OldestAge.Seconds(), ParkedKeys: stats.ParkedKeys,
		Connected: stats.Connected, Stalled: problem.Lines(stats.Stalled),
	}
	if stats.LastError != nil {
		st.Sink.LastError = stats.LastError.Error()
	}

	// following means that the relay receives new transactions as they are committed.
	following := src.Connected && src.Stale == nil && st.Halt == nil
	st.CaughtUp = following && caughtUp && src.ReplicaDelay <= 3*s.opts.Heartbeat
	blocked := following && !caughtUp && s.stalls.bufferFull(stats.OldestAge)
	if blocked {
		found.add(readingStopped(s.stalls.exactlyOnce))
	}

	// The tracker knows nothing of held rows, of tables that cannot be polled, or of the binlog that waits for a
	// snapshot.
	lag := s.lag(st, following, p)
	if oldest, ok := s.stalls.held.Oldest(); ok {
		lag = max(lag, time.Since(oldest))
		st.Sink.InFlightTransactions = p.InFlight + 1
	}
	if since := s.progress.tableWaitingSince.Load(); since > 0 {
		lag = max(lag, time.Since(time.UnixMicro(since)))
		st.CaughtUp = false
	}
	if s.progress.inSnapshot.Load() {
		st.Snapshot = s.snapshot.describe(p.Snapshot)
		lag = time.Since(st.Snapshot.StartedAt) // the binlog since then is unread
	}
	st.LagSeconds = max(lag, src.ReplicaDelay, 0).Seconds()

	if near, ok := s.headroom.purgeNearProblem(max(lag, 0)); ok {
		st.PurgeNear = near.Line()
		found.add(near)
	}
	s.stalls.addToStatus(st, blocked, found)
	if ack := s.progress.lastAck.Load(); ack > 0 {
		st.LastAckedAt = time.UnixMicro(ack).UTC()
	}
	st.LastError = cmp.Or(st.Halted, st.Checkpoint.Error, st.Source.LastError, st.Sink.LastError, st.LeaseErr)
}

// readingStopped describes a pump that waits for the sink. With exactly-once delivery, the pump waits for the commit
// however little is in flight.
func readingStopped(exactlyOnce bool) problem.Problem {
	cause, end := "the in-flight buffer is full", "once the waiting records are acknowledged"
	if exactlyOnce {
		cause, end = "the open Kafka transaction cannot commit yet", "after the commit"
	}
	what := "reading has stopped for all topics, because " + cause
	return problem.New(problem.PublishingStuck, what+"; it continues "+end).Following(problem.Stops, what)
}

// lag returns the age of the oldest unacknowledged transaction. Without one, it is 0 only while the source is known to
// have nothing more. Otherwise it counts from the last acknowledged commit, or from when the relay was last caught up.
func (s *session) lag(st *status.Status, following bool, p checkpoint.Position) time.Duration {
	since := func(micros int64) time.Duration { return time.Since(time.UnixMicro(micros)) }
	var storedCommit int64
	s.saved.withLock(func() { storedCommit = s.saved.place().Micros })
	switch caughtUpAt := s.progress.caughtUpAt.Load(); {
	case p.InFlight > 0:
		return since(p.OldestCommitMicros)
	case following && since(caughtUpAt) < 3*s.opts.Heartbeat:
		return 0
	case max(caughtUpAt, p.LastCommitMicros) > 0:
		return since(max(caughtUpAt, p.LastCommitMicros))
	case st.Halt != nil && storedCommit > 0: // restarted into a halt
		return since(storedCommit)
	case !st.PausedSince.IsZero() && !st.PausedSince.After(s.progress.began): // restarted or took over during a pause
		return time.Since(st.PausedSince)
	}
	return time.Since(s.progress.behindSince)
}
