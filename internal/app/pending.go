package app

import (
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/mark"
	"outbox-relay/internal/table/poll"
	"outbox-relay/router"
)

// stalePending implements relay.Options.PendingRows for the tables with action: mark.
type stalePending struct {
	*poll.Backlog

	rules mark.Rules
	age   time.Duration
}

func (s stalePending) Problems(caughtUp bool) []problem.Problem {
	return slices.DeleteFunc(s.Stale(s.age, caughtUp), func(p problem.Problem) bool {
		table, err := router.ParseTableName(p.Rows.Table)
		policy, _ := s.rules.PolicyOf(binlog.TableName(table), true)
		return err != nil || policy.Action != mark.Mark
	})
}
