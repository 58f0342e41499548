package app

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
	"outbox-relay/router"
)

const (
	// manyTables is the number of tables that the audit reads and the metrics label.
	manyTables = 1000
	// countInterval is how often the tables that match patterns are counted, and countRetry how soon after an error.
	countInterval, countRetry = 10 * time.Minute, 30 * time.Second
)

// wireTableCountLocked keeps r.tableCount up to date. Only rules with a pattern need to ask the server.
func (r *Runner) wireTableCountLocked(o *relay.Options) {
	cfg, names := r.cfg, setup.NamesOf(r.cfg)
	r.tableCount.Store(int64(len(names)))

	isPattern := func(t config.Table) bool {
		return router.TableName{Schema: t.Table.Schema, Name: t.Table.Table}.IsPattern()
	}
	if !slices.ContainsFunc(cfg.Tables, isPattern) {
		return
	}

	addMonitor(o, func(ctx context.Context) {
		for wait := time.Duration(0); backoff.Sleep(ctx, wait) == nil; {
			wait = countRetry
			// An error is ignored here, because the checks of the source report it.
			if tables, err := setup.TablesNow(ctx, cfg, setup.Login(cfg), names); err == nil {
				r.tableCount.Store(int64(len(tables)))
				wait = countInterval
			}
		}
	})
}

// tooManyTables returns a problem if the rules match more tables than one relay is made for.
func (r *Runner) tooManyTables() []problem.Problem {
	n := r.tableCount.Load()
	if n <= manyTables {
		return nil
	}
	return []problem.Problem{{
		Code: problem.RuleWarning, Reason: "too_many_tables",
		What: fmt.Sprintf("the rules match %d tables; all of them are published, but the audit and the metrics "+
			"cover only %d",
			n, manyTables),
		Steps: problem.Hint("divide the tables among several relays"),
	}}
}
