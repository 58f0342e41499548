package app

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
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

// countTablesLocked sets r.tableCount. If a rule has a pattern, it returns the watcher that asks the server for the
// real number.
func (r *Runner) countTablesLocked() []relay.Watcher {
	r.tableCount.Store(int64(len(setup.NamesOf(r.cfg))))

	isPattern := func(t config.Table) bool {
		return router.TableName{Schema: t.Table.Schema, Name: t.Table.Table}.IsPattern()
	}
	if !slices.ContainsFunc(r.cfg.Tables, isPattern) {
		return nil
	}
	return []relay.Watcher{tableCounter{cfg: r.cfg, count: &r.tableCount}}
}

// tableCounter is a relay.Watcher that counts the tables which the rules match.
type tableCounter struct {
	relay.BaseWatcher

	cfg   *config.Config
	count *atomic.Int64
}

func (c tableCounter) Run(ctx context.Context) {
	for wait := time.Duration(0); backoff.Sleep(ctx, wait) == nil; {
		wait = countRetry
		// An error is ignored here, because the checks of the source report it.
		if tables, err := setup.TablesNow(ctx, c.cfg, setup.Login(c.cfg), setup.NamesOf(c.cfg)); err == nil {
			c.count.Store(int64(len(tables)))
			wait = countInterval
		}
	}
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
