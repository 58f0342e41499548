package app

import (
	"context"
	"fmt"
	"maps"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay"
)

// wireRenamesLocked lets the relay follow renamed tables. A rule may already have a table's new name while the relay
// has not reached the rename yet. The relay then runs with the old name, and is replaced once it has passed the rename.
func (r *Runner) wireRenamesLocked(o *relay.Options) {
	if o.RuleHistory == nil {
		return
	}

	cfg, awaited := r.cfg, r.awaited
	o.RuleHistory.FollowRenames = func(ctx context.Context, c *checkpoint.Checkpoint) error {
		plan := inspect.PlanRenames(ctx, cfg, c, awaited)
		if ctx.Err() == nil && !maps.Equal(plan.Awaited(), awaited) {
			// This relay was created with the wrong names, so its session must not start. Wait until the relay is stopped.
			r.replaceForRenames(cfg, plan.Awaited())
			<-ctx.Done()
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		for from, to := range awaited {
			r.log.Info("publishing a table until it is renamed", "from", from.String(), "to", to.String())
		}
		return plan.BeforeCheckpoint.Follow(ctx, cfg, c, r.log)
	}

	if len(awaited) == 0 {
		return
	}
	o.RuleHistory.Awaited = awaited
	o.RuleHistory.Passed = func(known rulehistory.Renames, c *checkpoint.Checkpoint) {
		for from, to := range awaited {
			if i := known.Waiting(from, to); i >= 0 && known.Tables[i].Within(c.GTIDSet) {
				r.replaceForRenames(cfg, nil)
			}
		}
	}
	if cfg.Source.Polls() {
		// Poll mode has no binlog in which to see the rename.
		addMonitor(o, func(ctx context.Context) { r.pollForRename(ctx, cfg, awaited) })
	}
}

// pollForRename replaces the relay once a table has its new name.
func (r *Runner) pollForRename(ctx context.Context, cfg *config.Config, awaited inspect.NewNames) {
	for backoff.Sleep(ctx, inspect.RenameInterval) == nil {
		for _, to := range awaited {
			if !inspect.IsUnreadable(ctx, cfg, to) {
				r.replaceForRenames(cfg, nil)
			}
		}
	}
}

// replaceForRenames begins to replace the relay that was created from cfg. The next relay reads the awaited tables
// under their old names, and all other tables under the names in its rules. The call does not block.
func (r *Runner) replaceForRenames(cfg *config.Config, awaited inspect.NewNames) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cfg == cfg && r.stopRelay != nil { // otherwise the relay has ended, or a reload is replacing it
		r.awaited = awaited
		r.stopRelay(relay.ErrReload)
	}
}

// awaitedRenames returns a warning for each rename that a rule is waiting for, because the new name may be misspelled.
func (r *Runner) awaitedRenames() (problems []problem.Problem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for from, to := range r.awaited {
		problems = append(problems, problem.New(problem.RuleWarning,
			fmt.Sprintf("the rules refer to table %s, and the relay publishes %s until that table is renamed to match them",
				to, from),
			problem.Do("rename the table, or correct the rule and reload")))
	}
	return problems
}
