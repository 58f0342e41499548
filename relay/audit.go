package relay

import (
	"encoding/json"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
)

// An acknowledgement does not prove that a row stays in Kafka, or that the relay has read every row. The audit
// therefore verifies delivery in the background, by comparing rows with the records in Kafka. It is implemented in
// internal/readback/audit. This file defines its status and connects it to a session. Above all, the audit must not
// look for a row before the relay has finished with that row (doneWith).

// auditHooks connects the audit to the session. The loader has not finished a pending skip yet when this is called.
func (s *session) auditHooks(ruleHistory string) auditing.Hooks {
	losses := &s.saver.history.losses
	save := func() { async.Notify(s.saver.requested) }
	var forgotten *gtid.Set
	if skip := s.halts.pendingSkip(); skip != nil {
		forgotten = skip.plan.removeGTIDs
	}
	return auditing.Hooks{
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

// knownServers implements auditing.Hooks.Servers.
func (s *session) knownServers() (servers json.RawMessage) {
	if source := s.saver.source; source != nil {
		servers, _ = source.Servers(new(gtid.Set)) // a save reports the error
	}
	return servers
}

// doneWith implements auditing.Hooks.Done. With GTIDs, only the stored checkpoint counts. If the tracker has passed the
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
func (s *session) describeAudit(st *status.Status, found *problemCollector) {
	if s.auditor != nil {
		st.Audit = new(s.auditor.Status())
		found.add(st.Audit.Warnings...)
	}
}
