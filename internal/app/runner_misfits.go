package app

import (
	"context"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
)

// A relay without a configuration file uses the default rule, and neither init nor check has compared that rule with
// its tables. It would look healthy until its first row. Such a relay therefore checks its tables itself. It keeps
// running whatever it finds, because a migration may be about to create or alter a table. The binlog reader already
// reports a table that is missing.

const (
	// tableCheckTimeout bounds one check, which may delay the start of a session.
	tableCheckTimeout = 10 * time.Second
	// tableCheckInterval is how often the check is repeated while a table is missing or does not fit.
	tableCheckInterval = 5 * time.Second
)

// wireTableChecksLocked lets a relay without a configuration file check its tables.
func (r *Runner) wireTableChecksLocked(o *relay.Options) {
	cfg, flags, review := r.cfg, r.flags, o.Review
	if !start.WithoutFile(cfg) {
		return
	}

	// A session's review and its monitor never run at the same time, so this needs no lock.
	settled := false // every table exists and fits
	checkTables := func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, tableCheckTimeout)
		defer cancel()
		found, complete, err := check.Misfits(ctx, cfg)
		if err != nil { // the last result stands, and the source reports an outage
			return
		}

		for i, p := range found {
			p.Code, p.Reason, p.Subject = problem.RuleWarning, reasonColumns, p.What
			p.Steps = flags.CompleteSteps(p.Steps)
			found[i] = p.Following([]problem.Code{problem.TableFailing}, "")
		}
		r.misfits.Store(&found)
		settled = complete && len(found) == 0
	}

	// The first check precedes the session, so that the status never says that all is well before it has a result.
	o.Review = func(ctx context.Context, c *checkpoint.Checkpoint, first bool) *problem.Problem {
		if !settled {
			checkTables(ctx)
		}
		if review == nil {
			return nil
		}
		return review(ctx, c, first)
	}
	addMonitor(o, func(ctx context.Context) {
		for !settled && backoff.Sleep(ctx, tableCheckInterval) == nil {
			checkTables(ctx)
		}
	})
}

// reasonColumns is the reason of a table that does not fit its rule, and of the halt at a row of such a table.
const reasonColumns = "columns"

// withMisfits adds the problems of tables that do not fit their rules to a list, and leaves both arguments unchanged.
// If the relay has already halted at such a row, the halt gets their steps instead, so that the cause is listed once.
func withMisfits(listed, misfits []problem.Problem) []problem.Problem {
	at := slices.IndexFunc(listed, func(p problem.Problem) bool {
		return p.Code == problem.Halted && p.Reason == reasonColumns
	})
	if at < 0 || len(misfits) == 0 {
		return slices.Concat(listed, misfits)
	}

	// The halt's own remedy, which has no command, is to edit the rules and reload. That needs a configuration file.
	listed = slices.Clone(listed)
	needsFile := func(s problem.Step) bool { return s.Command == "" && s.Restarts }
	listed[at].Steps = slices.DeleteFunc(slices.Clone(listed[at].Steps), needsFile)
	for _, p := range slices.Backward(misfits) {
		listed[at].Steps = slices.Concat(p.Steps, listed[at].Steps)
	}
	return listed
}
