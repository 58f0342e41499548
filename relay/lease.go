package relay

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// Only the instance that holds the leader lease may publish. The lease itself is in internal/mysql/lease. This file has
// what a standby does while it waits. A takeover would skip rows if the standby did not have the leader's checkpoint,
// or had no rule for one of the leader's tables, so the standby watches for both and reports them in its status.

// firstSaveWait is how long a shared store may stay empty under another leader, as when a pair starts together.
const firstSaveWait = 10 * time.Second

// watchLeader runs while another instance holds the lease. It records that a takeover would not be a first start, which
// would apply source.start and could skip rows. It also finds out whether that instance saves to this standby's store.
//
// The lease reports another instance only after it has waited for the lock. That wait outlasts the lock of a process
// that was just killed, so such a process is not mistaken for a leader.
func (r *Relay) watchLeader(ctx context.Context) {
	switch h := r.history; {
	case h.last.Load() != nil: // this process has a checkpoint already
	case r.opts.PeekCheckpoint != nil:
		if !r.opts.SharedStore { // the leader's first save cannot be observed
			h.stoodBy.Store(true)
		}
		if r.awaitFirstSave(ctx, r.opts.PeekCheckpoint, &h.stoodBy) {
			h.sawCheckpoint.Store(true)
			h.stoodBy.Store(true)
		}
	case r.opts.SharedStore && r.opts.Wiring.PeekStore != nil:
		r.awaitFirstSave(ctx, r.opts.Wiring.PeekStore, &h.storeUnshared)
		h.storeUnshared.Store(false)
	}
}

// awaitFirstSave reports whether peek finds a checkpoint before ctx ends. It sets overdue after firstSaveWait.
func (r *Relay) awaitFirstSave(ctx context.Context, peek func(context.Context) error, overdue *atomic.Bool) bool {
	emptySince := time.Now()
	for attempt := 1; ctx.Err() == nil; attempt++ {
		switch err := peek(ctx); {
		case err == nil:
			return true
		case !errors.Is(err, checkpoint.ErrNotFound), !r.opts.Lease.State().Other:
			// Only the time in which the store is known to be empty, while another instance leads, counts.
			emptySince = time.Now()
		case time.Since(emptySince) > firstSaveWait:
			if !overdue.Swap(true) {
				r.log.Warn("the active instance does not save to this standby's checkpoint store; see outbox-relay status")
			}
		}
		_ = backoff.Sleep(ctx, backoff.Delay(attempt, minRetry, r.opts.Heartbeat))
	}
	return false
}

// describeStandby adds to the probe's result what else would keep a standby from publishing.
func (r *Relay) describeStandby(st *status.Status, lease lease.State, list *problemCollector) {
	if peeked := r.opts.Wiring.Peeked; peeked != nil {
		st.Checkpoint.LastSavedBy, st.Checkpoint.LastSavedAt = peeked()
	}

	found := r.health.check.obstacle()
	if cause, reason := r.whyNoPosition(); reason != "" && lease.Other && found.Cause != status.CauseName {
		if !found.Misconfigured { // otherwise the check has better steps, for example if it has found the checkpoint
			lacking := problem.New(problem.StandbyUnfit, lacksCheckpoint, sharingSteps...).Completed(r.opts.withFlags)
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
			list.addWithFlagsSet(p)
		}
	}

	// A standby that shares the leader's file waits for that file, and not for the lease.
	ownFile := !r.opts.SharedStore && r.opts.Check != nil && r.opts.OpenPoller == nil
	storesDiffer := ownFile || r.history.storeUnshared.Load()
	if st.Reason == "" && lease.Other && storesDiffer {
		list.add(problem.New(problem.StandbyUnfit,
			"the active instance does not use this standby's checkpoint store, "+
				"so a failover would publish duplicates", sharingSteps...))
	}

	if !st.PausedSince.IsZero() {
		list.add(problem.Problem{
			Code: problem.Paused, Reason: "standby", Since: st.PausedSince,
			What:  "this standby was paused at " + quote.UTC(st.PausedSince) + ", so it would publish nothing after a failover",
			Steps: problem.Steps{problem.Run(problem.Fix, "to end its pause, run on this host", "outbox-relay resume")},
		})
	}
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

// lacksLeadersFile reports whether this instance stood by with a file store that has never had a checkpoint.
func (r *Relay) lacksLeadersFile() bool {
	cause, _ := r.whyNoPosition()
	return cause == status.CauseCheckpoint && !r.opts.SharedStore
}

// hasCheckpoint reports whether a takeover now would have a position that skips no rows.
func (r *Relay) hasCheckpoint(ctx context.Context) bool {
	return r.opts.PeekCheckpoint == nil || r.opts.PeekCheckpoint(ctx) == nil
}

// whyNoPosition returns why a standby has no position to take over from, or empty strings if it has one.
func (r *Relay) whyNoPosition() (status.Cause, string) {
	switch h := r.history; {
	case r.opts.PeekCheckpoint == nil, h.sawCheckpoint.Load(), h.last.Load() != nil:
		return "", ""
	case h.stoodBy.Load():
		return status.CauseCheckpoint, lacksCheckpoint + "; " + shareCheckpoint
	}
	return status.CauseStarting, "starting: looking for the active instance's checkpoint"
}

// watchTables compares the checkpoint's tables with the rules while another instance is active, until ctx ends.
func (r *Relay) watchTables(ctx context.Context) {
	if r.opts.PeekTables == nil {
		return
	}
	for wait := min(time.Second, r.opts.Heartbeat); backoff.Sleep(ctx, wait) == nil; {
		var unwatched []string
		if r.history.sawOtherLeader.Load() && !r.active() {
			began := time.Now()
			tables, err := r.opts.PeekTables(ctx)
			// Reading a long checkpoint topic is slow, so wait 20 times as long as the read took.
			wait = max(r.opts.Heartbeat, 20*time.Since(began))
			if err != nil {
				wait = min(wait, time.Minute)
				continue
			}
			unwatched = r.opts.unwatched(tables)
		}

		r.mu.Lock()
		changed := !slices.Equal(unwatched, r.unwatched)
		r.unwatched = unwatched
		r.mu.Unlock()
		if changed && len(unwatched) > 0 {
			r.log.Warn("the active instance watches tables that this standby's rules lack",
				"tables", strings.Join(unwatched, ", "))
		}
	}
}

// standbyWarnings says what a takeover would miss.
func (r *Relay) standbyWarnings() []problem.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.unwatched) == 0 {
		return nil
	}
	return []problem.Problem{{
		Code: problem.StandbyUnfit, Reason: "tables",
		What: "the active instance watches " + strings.Join(r.unwatched, ", ") + ", and this standby has no such rule, " +
			"so a failover would skip those rows",
		Steps: problem.Hint("unless that is intended, add the rule and reload"),
	}}
}

// unwatched returns those of a checkpoint's tables that are no longer published.
func (o *Options) unwatched(tables []string) []string {
	return slices.DeleteFunc(slices.Clone(tables), o.isPublished)
}

// watches reports whether a rule covers a table.
func (o *Options) watches(table string) bool { return router.Watches(o.Tables, table) }

// isPublished reports whether a rule covers a table, in this source or in another that would continue its rules.
func (o *Options) isPublished(table string) bool {
	return o.watches(table) || router.Watches(o.Wiring.Gaps.Elsewhere(), table)
}
