package relay

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
)

// An acknowledgement does not prove that a row stays in Kafka, or that the relay has read every row. The audit
// therefore verifies delivery in the background, by comparing rows with the records in Kafka. It is implemented in
// internal/readback/audit. This file defines its status and connects it to a session. Above all, the audit must not
// look for a row before the relay has finished with that row (doneWith).

// AuditStatus says how far rows have been read back from Kafka.
type AuditStatus struct {
	Summary string `json:"summary"` // such as "verified through 10:42:07, 0 missing"
	// Verified is set if a pass has ended, all tables were read, and no row is missing, unknown or updated. Dead letters
	// and skipped rows are accounted for: they are in Status.Problems.
	Verified bool `json:"verified"`
	// Clean is like Verified, but accepts tables of which only the binlog is read.
	Clean bool `json:"clean"`
	// Sampling is set if the last pass with rows has read only the keys of some from their tables. It has still compared
	// the INSERT of each with its record.
	Sampling bool `json:"sampling"`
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
	// Warnings become part of Status.Problems.
	Warnings []problem.Problem `json:"-"`
	// Qualified begins Summary while other problems keep rows from Kafka, so it does not read as all clear.
	Qualified string `json:"-"`
}

// qualify rewrites the summary if list has rows that are not in Kafka, so that the summary does not read as all clear.
func (a *AuditStatus) qualify(list []problem.Problem) {
	var updates, others int64
	var doubted, waiting bool
	for _, p := range list {
		switch traits := problem.TraitsOf(p.Code); {
		case traits.Missing == problem.UpdatesMissing:
			updates += p.Rows.Count
		case traits.Missing == problem.RowsMayBeMissing:
			doubted = doubted || p.Reason != string(loss.Audit) // the summary counts the audit's own findings
		case traits.Stop != 0: // the problem itself says how many rows wait
			waiting = waiting || p.Rows.Count > 0
		default:
			others += p.Rows.Count
		}

		if p.Code == problem.RowsUpdated { // RowsFilled is only a guess
			a.Verified, a.Clean = false, false
		}
	}

	var clauses []string
	if updates > 0 {
		clauses = append(clauses, fmt.Sprintf("%d updated and not published", updates))
	}
	if waiting {
		clauses = append(clauses, "some rows are waiting to be published")
	}
	if others > 0 {
		clauses = append(clauses, quote.Count(others, "row")+" not in Kafka")
	} else if doubted {
		clauses = append(clauses, "rows may be missing")
	}
	if len(clauses) > 0 {
		a.Summary = cmp.Or(a.Qualified, "checked") + ", " + strings.Join(clauses, ", ")
	}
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
	afterpublish.AuditProgress

	Run(ctx context.Context)
	// State returns the value of Checkpoint.Audit.
	State() json.RawMessage
	// Skipped tells the audit of a row that was left out on purpose. Call it before a checkpoint can pass that row.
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
	Updated func() rowlist.List
	// Save asks for a checkpoint, because State has changed.
	Save func()
	// RuleHistory is that of the session's first checkpoint.
	RuleHistory string
	// Renames returns the renames that the session knows. It may be nil.
	Renames func() rulehistory.Renames
	// Forgotten, if not nil, has the GTIDs that a skip has just removed from the position. They may now be those of
	// other transactions.
	Forgotten *gtid.Set
	// Servers returns what the relay's reader knows of servers, like Checkpoint.Servers at an empty position.
	// It may be nil.
	Servers func() json.RawMessage
}

// auditHooks connects the audit to the session. The loader has not finished a pending skip yet when this is called.
func (s *session) auditHooks(ruleHistory string) AuditHooks {
	losses := &s.saver.history.losses
	save := func() { async.Notify(s.saver.requested) }
	var forgotten *gtid.Set
	if skip := s.halts.pendingSkip(); skip != nil {
		forgotten = skip.plan.removeGTIDs
	}
	return AuditHooks{
		Allowed: s.mayMark, Done: s.doneWith, Lost: s.recordAuditLoss, Save: save,
		RuleHistory:  ruleHistory,
		Forgotten:    forgotten,
		Servers:      s.knownServers,
		Renames:      s.saver.rules.Renames,
		Updated:      func() rowlist.List { return s.saver.problems.Updated() },
		ReplicaDelay: func() time.Duration { return s.currentInput().Status().ReplicaDelay },
		Settled:      func(id string) { losses.dismiss(id); save() },
		Losses: func() loss.List {
			open, _ := losses.openAndStored()
			return open
		},
	}
}

// knownServers implements AuditHooks.Servers.
func (s *session) knownServers() (servers json.RawMessage) {
	if source := s.saver.source; source != nil {
		servers, _ = source.Servers(new(gtid.Set)) // a save reports the error
	}
	return servers
}

// doneWith implements AuditHooks.Done. With GTIDs, only the stored checkpoint counts. If the tracker has passed the
// transactions but that checkpoint has not, doneWith also asks for a save.
func (s *session) doneWith(transactions *gtid.Set, at time.Time) bool {
	p := s.tracker.Position()
	if transactions == nil {
		// Polling has no GTIDs, so compare times. Read held after p, because held counts a row before the tracker
		// advances past it.
		oldest, held := s.stalls.held.Oldest()
		olderRowHeld := held && oldest.Before(at)
		olderRowInFlight := p.InFlight != 0 && p.OldestCommitMicros < at.UnixMicro()
		return s.progress.caughtUpAt.Load() >= at.UnixMicro() && !olderRowHeld && !olderRowInFlight
	}

	if s.progress.inSnapshot.Load() || !p.Set.ContainsSet(transactions) {
		return false
	}
	// Until the source has accepted the position, the server may have given these GTIDs to other transactions.
	if src := s.currentInput().Status(); src.Address == "" || !src.FailingSince.IsZero() {
		return false
	}

	var stored bool
	s.saved.withLock(func() { stored = s.saved.set.ContainsSet(transactions) })
	if !stored {
		s.progress.refreshDue.Store(true) // save even if only the relay's own transactions are missing
		async.Notify(s.saver.requested)
	}
	return stored
}

// describeAudit adds the state of the audit to st.
func (s *session) describeAudit(st *Status, found *problemCollector) {
	if s.auditor != nil {
		st.Audit = new(s.auditor.Status())
		found.add(st.Audit.Warnings...)
	}
}
