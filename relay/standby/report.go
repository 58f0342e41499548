package standby

import (
	"cmp"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// Report adds to the status of a standby what would keep it from publishing, apart from the probe's result. It returns
// the problems, whose commands have the relay's flags. other is true if another instance holds the lease.
func (m *Monitor) Report(st *status.Status, other bool) (list []problem.Problem) {
	if m.opts.Store != nil {
		st.Checkpoint.LastSavedBy, st.Checkpoint.LastSavedAt = m.opts.Store.LastSave()
	}

	found := m.check.obstacle()
	if cause, reason := m.whyNoPosition(); reason != "" && other && found.Cause != status.CauseName {
		if !found.Misconfigured { // otherwise the check has better steps, for example if it has found the checkpoint
			lacking := problem.New(problem.StandbyUnfit, lacksCheckpoint, sharingSteps...).Completed(m.opts.Flags.Complete)
			found.Problem = &lacking
			found.Misconfigured = cause == status.CauseCheckpoint
		}
		found.Cause, found.Reason = cause, reason
	}

	st.Misconfigured = found.Misconfigured
	if st.Reason == "" {
		st.Cause, st.Reason = found.Cause, found.Reason
		if found.Reason != "" && found.Cause != status.CauseStarting {
			p := *cmp.Or(found.Problem, &problem.Problem{What: found.Reason})
			p.Code, p.Reason = problem.StandbyUnfit, string(found.Cause)
			list = append(list, p)
		}
	}

	// A standby that shares the leader's file waits for that file, and not for the lease.
	ownFile := !m.opts.SharedStore && m.opts.isTested()
	storesDiffer := ownFile || m.opts.Memory.storeUnshared.Load()
	if st.Reason == "" && other && storesDiffer {
		list = append(list, problem.New(problem.StandbyUnfit,
			"the active instance does not use this standby's checkpoint store, "+
				"so a failover would publish duplicates", sharingSteps...).Completed(m.opts.Flags.Complete))
	}

	if !st.PausedSince.IsZero() {
		list = append(list, problem.Problem{
			Code: problem.Paused, Reason: "standby", Since: st.PausedSince,
			What:  "this standby was paused at " + quote.UTC(st.PausedSince) + ", so it would publish nothing after a failover",
			Steps: problem.Steps{problem.Run(problem.Fix, "to end its pause, run on this host", "outbox-relay resume")},
		}.Completed(m.opts.Flags.Complete))
	}
	return list
}

const (
	lacksCheckpoint = "this standby does not have the active instance's checkpoint, so it would halt after a failover"
	shareCheckpoint = "give both instances the same checkpoint.path on one host, " +
		"or the same checkpoint.store (mysql or kafka)"
)

// sharingSteps say how a standby gets the leader's checkpoint.
var sharingSteps = problem.Steps{
	problem.Do(shareCheckpoint),
	problem.Run(problem.Fix,
		"if the new store replaces the active instance's file, stop both instances, and run on the active one's host",
		"outbox-relay checkpoint move --from checkpoint.store=file"),
}

// TableWarnings reports the tables whose rows a takeover would skip; see WatchTables.
func (m *Monitor) TableWarnings() []problem.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.unwatched) == 0 {
		return nil
	}
	return []problem.Problem{{
		Code: problem.StandbyUnfit, Reason: "tables",
		What: "the active instance watches " + strings.Join(m.unwatched, ", ") + ", and this standby has no such rule, " +
			"so a failover would skip those rows",
		Steps: problem.Hint("unless that is intended, add the rule and reload"),
	}}
}
