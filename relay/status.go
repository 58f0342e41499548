package relay

import (
	"cmp"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem"
)

// Status is the state of a relay. It is the body of /status, and /readyz and the gauges are derived from it.
type Status struct {
	Name     string `json:"name"`
	Instance string `json:"instance"`
	Role     Role   `json:"role"`
	Ready    bool   `json:"ready"`
	// Version is that of the running program. The HTTP server fills it in.
	Version string `json:"version,omitempty"`
	// Problems has everything that needs an operator, each cause once. It is nil, and not empty, while none is known
	// but Checking is not empty.
	Problems []problem.Problem `json:"problems"`
	// Checking has the codes of the problems that the relay is still checking for, which Problems may therefore omit.
	Checking []problem.Code `json:"checking,omitempty"`

	Cause      Cause            `json:"cause,omitempty"`  // the kind of Reason
	Reason     string           `json:"reason,omitempty"` // why it is not ready, a sentence
	StartedAt  time.Time        `json:"started_at"`
	LagSeconds float64          `json:"lag_seconds"`
	CaughtUp   bool             `json:"caught_up"`
	Snapshot   *SnapshotStatus  `json:"snapshot,omitempty"` // nil unless a snapshot is being read
	Source     SourceStatus     `json:"source"`
	Sink       SinkStatus       `json:"sink"`
	Checkpoint CheckpointStatus `json:"checkpoint"`
	Halted     string           `json:"halted,omitempty"`
	HaltReason string           `json:"halt_reason,omitempty"`
	LastError  string           `json:"last_error,omitempty"` // the most serious current or recent error
	// PurgeNear warns that the source may soon purge binlogs that a restart needs, and says what to do. It does not
	// affect readiness.
	PurgeNear   string    `json:"purge_near,omitempty"`
	LeaseHeld   bool      `json:"lease_held"`
	LeaseErr    string    `json:"lease_error,omitempty"`
	LastAckedAt time.Time `json:"last_acknowledged_at,omitzero"`
	PausedSince time.Time `json:"paused_since,omitzero"` // zero unless paused

	// LeaseExpiredAt is set while Role is active but the lease is not held, if a standby could have taken over since.
	LeaseExpiredAt time.Time `json:"lease_expired_at,omitzero"`

	// Halt has the parts of Halted as fields.
	Halt *HaltStatus `json:"halt,omitempty"`
	// Warnings repeats some of the problems as text; see problem.Warnings.
	Warnings []string `json:"warnings,omitempty"`
	// PossibleLosses has the details of those Problems that are possible losses.
	PossibleLosses []PossibleLoss `json:"possible_losses,omitempty"`
	// UpdatedRows has the details of those Problems that are about updated rows.
	UpdatedRows []UpdatedRows `json:"updated_rows,omitempty"`
	// Audit is nil unless the relay is active and audits.
	Audit *AuditStatus `json:"audit,omitempty"`
	// Stall describes the topics whose rows are waiting; nil if there are none.
	Stall *StallStatus `json:"stall,omitempty"`
	// ReloadError is why the last reload failed. The program that reloads the relay sets it.
	ReloadError string `json:"reload_error,omitempty"`
	// Misconfigured says that a standby could not publish even with all servers up.
	Misconfigured bool `json:"misconfigured,omitempty"`
	// Entry is the name of the relay's entry in sources, or empty. The program that runs the relay sets it.
	Entry string `json:"entry,omitempty"`
	// Tables are the tables and patterns that the rules name.
	Tables []string `json:"tables,omitempty"`
	// Cleanup says what deleting waits for, and which binlog file it reads.
	Cleanup cleanup.Status `json:"cleanup,omitzero"`
}

// Overview is the body of /status for a process with several relays.
type Overview struct {
	Name    string   `json:"name"`
	Ready   bool     `json:"ready"` // whether all sources are ready
	Sources []Status `json:"sources"`
}

// SourceStatus is the state of the replication connection.
type SourceStatus struct {
	Connected  bool      `json:"connected"`
	Searching  bool      `json:"searching,omitempty"` // the server looks for the position in its binlogs
	Address    string    `json:"address,omitempty"`
	ServerUUID string    `json:"server_uuid,omitempty"`
	Since      time.Time `json:"since,omitzero"`
	LastError  string    `json:"last_error,omitempty"`
	// ReplicaDelaySeconds is how far the server lags behind its own source. It counts as lag.
	ReplicaDelaySeconds float64 `json:"replica_delay_seconds,omitempty"`
	// Mode is "poll" if the tables are polled, and empty if the binlog is read.
	Mode string `json:"mode,omitempty"`
}

// SnapshotStatus is the progress of a snapshot.
type SnapshotStatus struct {
	Table      string    `json:"table"`                    // the table that is being read
	TablesLeft int       `json:"tables_left"`              // including that table
	Rows       int64     `json:"rows"`                     // read so far, from all tables
	Remaining  int64     `json:"rows_remaining_estimated"` // -1 until the source has been asked
	Rate       float64   `json:"rows_per_second"`
	StartedAt  time.Time `json:"started_at"`
	// These are set while the table is searched for the rows that snapshot.where selects, or for their order.
	Examined      int64   `json:"rows_examined,omitempty"`
	ToExamine     int64   `json:"rows_to_examine_estimated,omitempty"`
	SearchSeconds float64 `json:"search_seconds_left_estimated,omitempty"`
}

// SinkStatus is the state of publishing.
type SinkStatus struct {
	InFlightRecords      int      `json:"in_flight_records"`
	InFlightBytes        int64    `json:"in_flight_bytes"`
	InFlightTransactions int      `json:"in_flight_transactions"`
	OldestSeconds        float64  `json:"oldest_seconds"`
	ParkedKeys           int      `json:"parked_keys"` // see SinkStats.ParkedKeys
	Connected            []string `json:"connected,omitempty"`
	Stalled              []string `json:"stalled,omitempty"`
	LastError            string   `json:"last_error,omitempty"`
	Type                 string   `json:"type,omitempty"`    // kafka or stdout
	Brokers              []string `json:"brokers,omitempty"` // as configured in kafka.brokers
}

// CheckpointStatus is the stored position.
type CheckpointStatus struct {
	GTIDSet    string    `json:"gtid_set"`
	BinlogFile string    `json:"binlog_file,omitempty"`
	Position   uint64    `json:"binlog_position,omitempty"`
	SavedAt    time.Time `json:"saved_at,omitzero"`
	Error      string    `json:"error,omitempty"`
	// Location is the absolute path, the table or the topic. The program that runs the relay sets it.
	Location string `json:"location,omitempty"`
	// LastSavedBy and LastSavedAt are what a standby has read from the MySQL checkpoint store at its last heartbeat.
	LastSavedBy string    `json:"last_saved_by,omitempty"`
	LastSavedAt time.Time `json:"last_saved_at,omitzero"`
}

// Status returns the current state. Safe for concurrent use; it takes only short locks.
func (r *Relay) Status() Status {
	if frozen := r.watchdog.frozen.Load(); frozen != nil {
		return *frozen
	}

	r.mu.Lock()
	s, storeErr, waiting := r.session, r.storeErr, r.waiting
	r.mu.Unlock()
	lease := r.opts.Lease.State()
	st := Status{
		Name: r.opts.Name, Instance: r.opts.Instance, Role: RoleStandby, StartedAt: r.started,
		PausedSince: r.pause.pausedSince(), LeaseHeld: lease.Held, LeaseErr: Sentence(lease.Err),
	}
	found := &problemCollector{opts: &r.opts, purgedRowsErr: r.purgedRowsError(), measurements: measurements{}}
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
		st.LastError = cmp.Or(st.Halted, st.LeaseErr, st.Checkpoint.Error, Sentence(r.health.probeFailure()))
		found.add(r.standbyWarnings()...)
		e := observations{probe: r.health.probeResult(), probeFailingSince: r.health.failureBegan(), store: storeErr}
		found.setReadiness(&st, blockersWithoutSession(&st, lease, waiting != notWaiting, e))
		if standsBy := lease.Other || waiting != notWaiting; standsBy && st.Halted == "" {
			r.describeStandby(&st, lease, found)
		}
	} else {
		in := s.currentInput()
		e := observations{src: in.Status(), sink: r.sinkStats(s), probe: r.health.probeFailure(), lease: lease.Err}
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

	if r.opts.OpenPoller != nil {
		st.Source.Mode, st.Source.ServerUUID = "poll", ""
	}
	r.describeLosses(&st, found)
	st.Ready = st.Reason == ""
	st.Tables = slices.Clone(r.opts.Tables)
	st.Sink.Type, st.Sink.Brokers = r.opts.SinkType, slices.Clone(r.opts.Wiring.Brokers)
	if c := r.history.last.Load(); c != nil {
		found.earlyDeletes = c.EarlyDeletes
	}
	found.finish(&st)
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
func (s *session) describe(st *Status, src binlog.Status, sink SinkStats, found *problemCollector) {
	caughtUp := s.progress.atEnd(3 * s.opts.Heartbeat) // first, so that p has everything that was read by then
	p := s.tracker.Position()
	st.Role = RoleActive

	found.add(slices.Concat(src.Warnings, sink.Warnings, s.ruleWarnings.problems())...)

	st.Source = SourceStatus{
		Connected: src.Connected, Searching: src.Searching, Address: src.Address, Since: src.Since,
		LastError: Sentence(src.LastError), ReplicaDelaySeconds: src.ReplicaDelay.Seconds(),
	}
	if src.Connected {
		st.Source.ServerUUID = src.ServerUUID.String()
	}
	st.Sink = SinkStatus{
		InFlightRecords: sink.Records, InFlightBytes: sink.Bytes, InFlightTransactions: p.InFlight,
		OldestSeconds: sink.OldestAge.Seconds(), ParkedKeys: sink.ParkedKeys,
		Connected: sink.Connected, Stalled: problem.Lines(sink.Stalled),
	}
	if sink.LastError != nil {
		st.Sink.LastError = sink.LastError.Error()
	}

	// following means that the relay receives new transactions as they are committed.
	following := src.Connected && src.Stale == nil && st.Halt == nil
	st.CaughtUp = following && caughtUp && src.ReplicaDelay <= 3*s.opts.Heartbeat
	blocked := following && !caughtUp && s.stalls.bufferFull(sink.OldestAge)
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
func (s *session) lag(st *Status, following bool, p checkpoint.Position) time.Duration {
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
