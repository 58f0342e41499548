package app

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/setup"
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

// checkTablesLocked returns the watcher with which a relay without a configuration file checks its tables.
func (r *Runner) checkTablesLocked() []relay.Watcher {
	if !start.WithoutFile(r.cfg) {
		return nil
	}
	return []relay.Watcher{&tableCheck{cfg: r.cfg, flags: r.flags, misfits: &r.misfits}}
}

// tableCheck is a relay.Watcher. Runner.Status lists its problems, because they may replace the steps of a halt.
type tableCheck struct {
	relay.BaseWatcher

	cfg     *config.Config
	flags   setup.RunOptions
	misfits *atomic.Pointer[[]problem.Problem]
	settled bool // every table exists and fits; Prepare and Run never overlap, so this needs no lock
}

func (c *tableCheck) Run(ctx context.Context) {
	for !c.settled && backoff.Sleep(ctx, tableCheckInterval) == nil {
		c.Prepare(ctx)
	}
}

// Prepare checks the tables once, so that the status never says that all is well before it has a result.
func (c *tableCheck) Prepare(ctx context.Context) {
	if c.settled {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, tableCheckTimeout)
	defer cancel()
	found, complete, err := check.Misfits(ctx, c.cfg)
	if err != nil { // the last result stands, and the source reports an outage
		return
	}

	for i, p := range found {
		p.Code, p.Reason, p.Subject = problem.RuleWarning, reasonColumns, p.What
		p.Steps = c.flags.CompleteSteps(p.Steps)
		found[i] = p.Following([]problem.Code{problem.TableFailing}, "")
	}
	c.misfits.Store(&found)
	c.settled = complete && len(found) == 0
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
