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

// renameFollower lets one relay follow renamed tables. A rule may already have a table's new name while the relay has
// not reached the rename yet. The relay then runs with the old name, and is replaced once it has passed the rename.
type renameFollower struct {
	relay.BaseWatcher

	runner  *Runner
	cfg     *config.Config
	awaited inspect.NewNames
}

// followRenamesLocked connects a renameFollower to history, which is nil in a run that only prints. Poll mode has no
// binlog in which to see a rename, so there it also returns the follower as a watcher.
func (r *Runner) followRenamesLocked(history *rulehistory.Options) []relay.Watcher {
	if history == nil {
		return nil
	}

	f := renameFollower{runner: r, cfg: r.cfg, awaited: r.awaited}
	history.FollowRenames = f.follow
	if len(f.awaited) == 0 {
		return nil
	}

	history.Awaited, history.Passed = f.awaited, f.passed
	if !f.cfg.Source.Polls() {
		return nil
	}
	return []relay.Watcher{f}
}

// follow implements rulehistory.Options.FollowRenames.
func (f renameFollower) follow(ctx context.Context, c *checkpoint.Checkpoint) error {
	plan := inspect.PlanRenames(ctx, f.cfg, c, f.awaited)
	if ctx.Err() == nil && !maps.Equal(plan.Awaited(), f.awaited) {
		// This relay was created with the wrong names, so its session must not start. Wait until the relay is stopped.
		f.runner.replaceForRenames(f.cfg, plan.Awaited())
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}

	for from, to := range f.awaited {
		f.runner.log.Info("publishing a table until it is renamed", "from", from.String(), "to", to.String())
	}
	return plan.BeforeCheckpoint.Follow(ctx, f.cfg, c, f.runner.log)
}

// passed implements rulehistory.Options.Passed.
func (f renameFollower) passed(known rulehistory.Renames, c *checkpoint.Checkpoint) {
	for from, to := range f.awaited {
		if i := known.Waiting(from, to); i >= 0 && known.Tables[i].Within(c.GTIDSet) {
			f.runner.replaceForRenames(f.cfg, nil)
		}
	}
}

// Run replaces the relay once a table has its new name.
func (f renameFollower) Run(ctx context.Context) {
	for backoff.Sleep(ctx, inspect.RenameInterval) == nil {
		for _, to := range f.awaited {
			if !inspect.IsUnreadable(ctx, f.cfg, to) {
				f.runner.replaceForRenames(f.cfg, nil)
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
