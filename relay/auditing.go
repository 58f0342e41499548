package relay

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/loss"
	"outbox-relay/internal/support/updated"
	"outbox-relay/internal/table/mark"
	"outbox-relay/router"
)

// AuditStatus says how far rows have been read back from Kafka.
type AuditStatus struct {
	Summary string `json:"summary"` // such as "verified through 10:42:07, 0 missing"
	// Verified is set if a pass has ended, all tables were read, and no row is missing or unknown.
	Verified bool `json:"verified"`
	// Clean is like Verified, but accepts tables of which only the binlog is read.
	Clean bool `json:"clean"`
	// Through is the commit time up to which rows were checked; zero before the first pass has ended. None of those
	// committed after Since is missing or unknown.
	Since      time.Time `json:"since,omitzero"`
	Through    time.Time `json:"through,omitzero"`
	LagSeconds float64   `json:"lag_seconds"`
	// Checked and Repaired count rows since the audit was turned on.
	Checked  int64 `json:"checked"`
	Repaired int64 `json:"repaired"`
	// Missing counts the missing and different rows of the audit's open possible losses.
	Missing int64 `json:"missing"`
	// Unknown counts the rows that could not be checked, until a day has passed without one.
	Unknown int64        `json:"unknown"`
	Error   string       `json:"error,omitempty"`  // why the last pass failed
	Tables  []AuditTable `json:"tables,omitempty"` // at most 100, those that are not covered first
	// Warnings appear in Status.Warnings.
	Warnings []string `json:"-"`
}

// AuditTable says where the audit finds the rows of a table.
type AuditTable struct {
	Table    string `json:"table"`
	Covered  bool   `json:"covered"`
	Coverage string `json:"coverage"`
	// BinlogOnly is set if the table itself is not read, so that a row which bypasses the binlog goes unnoticed.
	BinlogOnly bool `json:"binlog_only,omitempty"`
}

// Auditor reads the rows of one session back from Kafka. Only Run blocks, and all methods are safe for concurrent use.
type Auditor interface {
	prometheus.Collector
	mark.ReadBack

	Run(ctx context.Context)
	// State returns the value of Checkpoint.Audit.
	State() json.RawMessage
	// Skipped reports a row that was left out on purpose, before a checkpoint can pass it.
	Skipped(position string)
	Status() AuditStatus
}

// AuditHooks connect an Auditor to its session. The functions are safe for concurrent use and do not block.
type AuditHooks struct {
	// Allowed reports whether the relay holds the leader lease and is not paused.
	Allowed func() bool
	// Done reports whether the relay is done with some transactions or, if it polls, with the rows due at a time.
	Done func(transactions *gtid.Set, at time.Time) bool
	// ReplicaDelay returns how far the relay's server is behind its own source.
	ReplicaDelay func() time.Duration
	Losses       func() loss.List
	Lost         func(loss.Loss)
	// Settled removes a possible loss whose rows are all in Kafka.
	Settled func(id string)
	// Updated returns the rows that the relay names because of an UPDATE. It may be nil.
	Updated func() updated.List
	// Save asks for a checkpoint, because State has changed.
	Save func()
	// RuleHistory is that of the session's first checkpoint.
	RuleHistory string
}

func (s *session) auditHooks(ruleHistory string) AuditHooks {
	losses := &s.saver.history.losses
	save := func() { async.Notify(s.saver.wanted) }
	return AuditHooks{
		Allowed: s.mayMark, Done: s.doneWith, Lost: s.lost, Save: save,
		RuleHistory:  ruleHistory,
		Updated:      func() updated.List { return s.saver.updates.list() },
		ReplicaDelay: func() time.Duration { return s.currentInput().Status().ReplicaDelay },
		Settled:      func(id string) { losses.dismiss(id); save() },
		Losses: func() loss.List {
			open, _ := losses.lists()
			return open
		},
	}
}

// doneWith implements AuditHooks.Done.
func (s *session) doneWith(transactions *gtid.Set, at time.Time) bool {
	p := s.tracker.Position()
	if transactions == nil {
		oldest, held := s.stalls.held.Oldest() // after p: the ledger has a row before the tracker passes it
		return s.progress.caughtUpAt.Load() >= at.UnixMicro() && (!held || !oldest.Before(at)) &&
			(p.InFlight == 0 || p.OldestCommitMicros >= at.UnixMicro())
	}
	if s.progress.inSnapshot.Load() || !p.Set.ContainsSet(transactions) {
		return false
	}
	// Until the source has accepted the position, the server may have given these GTIDs to other transactions.
	if src := s.currentInput().Status(); src.Address == "" || !src.FailingSince.IsZero() {
		return false
	}
	var stored bool
	s.saved.update(func() { stored = s.saved.set.ContainsSet(transactions) })
	if !stored {
		s.progress.rotated.Store(true) // the relay's own transactions are not worth a save otherwise
		async.Notify(s.saver.wanted)
	}
	return stored
}

// describeAudit adds the state of the audit to st.
func (s *session) describeAudit(st *Status) {
	if s.auditor != nil {
		st.Audit = new(s.auditor.Status())
		st.Warnings = slices.Concat(st.Warnings, st.Audit.Warnings)
	}
}

// evident reports whether the row and the rules alone show that it is poison.
func (p *Poison) evident() bool {
	routed, ok := errors.AsType[*router.Poison](p.Err)
	return ok && routed.Reason != router.ReasonSchemaMismatch
}
