package app

import (
	"context"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup/sweep"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/poll"
	"outbox-relay/router"
)

// pendingRows implements relay.Options.PendingRows. The sweeper lists the rows of its tables, the backlog the others.
type pendingRows struct {
	backlog *poll.Backlog
	sweeper *sweep.Sweeper // nil if no table has one
	rules   outbox.Rules
	age     time.Duration
}

func (r pendingRows) Recount(ctx context.Context) {
	r.backlog.Recount(ctx)
	if r.sweeper != nil {
		r.sweeper.Recount(ctx)
	}
}

func (r pendingRows) Problems(caughtUp bool) []problem.Problem {
	problems := slices.DeleteFunc(r.backlog.Stale(r.age, caughtUp), func(p problem.Problem) bool {
		table, err := router.ParseTableName(p.Rows.Table)
		policy, _ := r.rules.PolicyOf(binlog.TableName(table), true)
		return err != nil || policy.Swept
	})
	if r.sweeper != nil {
		problems = append(problems, r.sweeper.Problems()...)
	}
	return problems
}
