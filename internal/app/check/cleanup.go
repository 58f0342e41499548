package check

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/gaps"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// checkMarking returns the findings of check for the tables with an action.
func checkMarking(ctx context.Context, cfg *config.Config) (items []preflight.Item) {
	rules := setup.MarkRules(cfg)
	if !setup.WritesRows(rules) {
		return nil
	}
	results, err := afterpublish.Check(ctx, rules, setup.PrimaryOf(cfg))
	if err != nil {
		items = append(items, areaMarking.unreachable("primary", err))
	}
	return append(items, areaMarking.items(results)...)
}

// checkLeftovers returns the warnings about pending rows that the checkpoint has passed.
func checkLeftovers(ctx context.Context, cfg *config.Config) []preflight.Item {
	if cfg.Source.Polls() {
		return nil
	}
	c, err := setup.ReadCheckpoint(ctx, cfg)
	// With a delayed delete, the relay itself lists the leftover rows.
	if err != nil || c.Polling || c.Snapshot != nil || afterpublish.HasDelayedDeletes(c.Marking) {
		return nil
	}
	var age time.Duration // every row counts while after_publish is about to be turned on
	if c.Marking != nil {
		if c.Last == nil {
			return nil
		}
		age = time.Since(c.Last.CommitTime()) + setup.MarkingDelay + 2*cfg.Audit.Delay
	}

	passed := *cfg
	passed.Tables = slices.DeleteFunc(slices.Clone(cfg.Tables), func(t config.Table) bool { return awaitsSnapshot(t, c) })
	pendingFor := func(least time.Duration) []checks.Result {
		return poll.CheckLeftovers(ctx, setup.PollOptions(&passed, nil), max(age, least))
	}
	discardedLetters := func() bool { return hasDiscardedDeadLetters(ctx, cfg) }
	return areaMarking.items(withoutDiscarded(pendingFor, discardedLetters, setup.MarkRules(cfg), c))
}

// hasDiscardedDeadLetters reports whether the operator has discarded a dead letter. A topic whose state cannot be read
// counts as having none.
func hasDiscardedDeadLetters(ctx context.Context, cfg *config.Config) bool {
	return slices.ContainsFunc(setup.DeadLetterTopics(cfg), func(topic string) bool {
		progress, err := setup.DeadLetterProgress(ctx, cfg, topic)
		return err == nil && progress.HasDiscards()
	})
}

// withoutDiscarded returns the warnings about pending rows, except for tables whose rows may have been discarded on
// purpose. pendingFor returns a warning for each table that has had a pending row for at least the given time.
//
// A discarded row stays in a table that has a sweeper, and only a comparison with Kafka can tell it from a leftover
// row. The sweeper makes that comparison and reports the leftover rows in the status, so check need not guess. But a
// row that was inserted before the relay started, or after the last discard, cannot have been discarded. If the oldest
// pending row is such a row, the table keeps its warning. The discard of a dead letter has no stored time, so it may
// apply to any row since the start.
func withoutDiscarded(
	pendingFor func(time.Duration) []checks.Result, discardedLetters func() bool,
	rules outbox.Rules, c *checkpoint.Checkpoint,
) []checks.Result {
	warnings, history := pendingFor(0), rulehistory.Decode(c.RuleHistory)
	if len(warnings) == 0 || c.Marking == nil || history == nil || len(history.Starts) == 0 {
		return warnings
	}

	newestStart := time.UnixMilli(history.Starts[len(history.Starts)-1].At)
	fromBeforeStart := pendingFor(time.Since(newestStart))
	fromBeforeDiscard := pendingFor(time.Since(lastDiscard(history)) - clockDifference)
	hasDiscardedLetters := discardedLetters()

	return slices.DeleteFunc(warnings, func(warning checks.Result) bool {
		table, _ := router.ParseTableName(warning.Subject)
		policy, _ := rules.PolicyOf(catalog.TableName(table), true)

		// The checkpoint does not say which tables a permit or the skip of a topic applied to.
		mayApply := func(s rulehistory.Skip) bool { return s.Topic != "" || strings.EqualFold(s.Table, warning.Subject) }
		hasDiscarded := len(history.Permits) > 0 || slices.ContainsFunc(history.Skips, mayApply)

		sameTable := func(r checks.Result) bool { return r.Subject == warning.Subject }
		tooOld, tooNew := slices.ContainsFunc(fromBeforeStart, sameTable), !slices.ContainsFunc(fromBeforeDiscard, sameTable)
		return policy.Swept && !tooOld && (hasDiscarded && !tooNew || hasDiscardedLetters)
	})
}

// clockDifference is how far the clocks of the relay and of check may differ.
const clockDifference = time.Minute

// lastDiscard returns the last time at which the operator may have discarded rows.
func lastDiscard(history *rulehistory.History) time.Time {
	var millis int64
	for _, skip := range history.Skips {
		millis = max(millis, skip.At)
	}
	for _, permit := range history.Permits {
		millis = max(millis, permit.At)
	}
	return time.UnixMilli(millis)
}

// checkUnmatched returns the warnings about expired rows that no rule matches. stored may be nil.
func checkUnmatched(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) []preflight.Item {
	o := setup.CommandMarking(cfg)
	if stored != nil {
		o.Earlier = setup.EarlierMarkRules(stored)
	}
	found, _ := afterpublish.WarnOfUnmatchedRows(ctx, o) // other checks report a table that cannot be read
	return areaMarking.items(found)
}

// binlogMargin is how many times the delay a server must keep its binlog. For the rest, the relay may be down.
const binlogMargin = 2

// checkDeleting returns the findings of check about action: delete, and about a move away from it. stored may be nil.
func checkDeleting(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, stored *checkpoint.Checkpoint,
) []preflight.Item {
	o := setup.CommandMarking(cfg)
	results := markedRows(ctx, cfg, stored)
	if delay := o.Rules.Delay(); delay > 0 {
		results = append(results, checkBinlogOutlasts(ctx, cfg, delay)...)
	}
	if stored != nil && afterpublish.HasDelayedDeletes(stored.Marking) && !setup.WritesRows(o.Rules) &&
		!onlyMovesRules(cfg, f, stored) {
		results = append(results, checks.New(checks.Warning, "waiting rows", "",
			"some published rows are still waiting for a delayed delete; without after_publish, they will stay "+
				"in their tables",
			problem.Do("to delete them now, run the relay once with action: delete and no retention")))
	}
	return areaMarking.items(results)
}

// onlyMovesRules reports whether some tables have lost their rules in cfg, and all of them have moved to other sources.
// Those sources then delete the rows that are waiting.
func onlyMovesRules(cfg *config.Config, f setup.RunOptions, stored *checkpoint.Checkpoint) bool {
	gone := gaps.Outside(stored.Tables, setup.NamesOf(cfg))
	return len(gone) > 0 && len(gaps.Outside(gone, inspect.Gaps{Config: cfg, Flags: f}.Elsewhere())) == 0
}

// checkBinlogOutlasts compares the binlog retention with the delay. Another check reports one that is unknown.
func checkBinlogOutlasts(ctx context.Context, cfg *config.Config, delay time.Duration) []checks.Result {
	var kept servercheck.Retention
	err := setup.OnSource(ctx, cfg, func(c *binlog.Conn) (err error) {
		kept, err = servercheck.ReadRetention(servercheck.On(c.Conn))
		return err
	})
	if err != nil || !kept.Known || kept.Age >= binlogMargin*delay {
		return nil
	}

	return []checks.Result{checks.New(checks.Failed, "retention", "",
		fmt.Sprintf("a delayed delete finds its rows in the binlog, so MySQL must keep binlogs for at least twice "+
			"after_publish.retention, but they are kept for %s (%s)", quote.Span(kept.Age), kept.Source),
		outlastingStep(kept, delay))}
}

// outlastingStep returns what makes a binlog retention that is too short fit the delay.
func outlastingStep(kept servercheck.Retention, delay time.Duration) problem.Step {
	const day = 24 * time.Hour // the unit of some servers
	needed := binlogMargin * delay
	remedy, statement := kept.Extend(max((needed + day - 1).Truncate(day), servercheck.RecommendedRetention))
	if kept.MaxAge == 0 || needed <= kept.MaxAge {
		return problem.Run(problem.Fix, "shorten after_publish.retention, or "+remedy, statement)
	}

	hours := int(kept.MaxAge.Hours())
	shorten := fmt.Sprintf("this service keeps binlogs for at most %d hours, so use action: mark, "+
		"or shorten after_publish.retention to %dh", hours, hours/binlogMargin)
	if !kept.Extensible() {
		return problem.Do(shorten)
	}
	return problem.Run(problem.Fix, shorten+" and "+remedy, statement)
}

// sweepMargin is the time that the sweeper usually needs, after a long delay has ended, to look for a row's record. Its
// rounds are at most an hour apart, unless a slow round has deleted nothing.
const sweepMargin = 2 * time.Hour

// outlasts reports whether a topic still has a row's record when the sweeper looks for it.
func outlasts(t kafkaread.Topic, delay time.Duration) bool {
	return t.Retention == 0 || t.Retention >= delay+min(delay, sweepMargin)
}

// checkTopicsOutlast compares the topics' retentions with the delay. Other checks report what cannot be described.
func checkTopicsOutlast(ctx context.Context, cfg *config.Config, earlier []preflight.Item) (items []preflight.Item) {
	delay := setup.MarkRules(cfg).Delay()
	rules, err := router.New(setup.Routes(cfg))
	if err != nil || delay == 0 || slices.ContainsFunc(earlier, kafkaFailed) {
		return nil
	}

	uses := slices.DeleteFunc(slices.Clone(rules.Topics()), func(u router.TopicUse) bool {
		deletes := func(t config.Table) bool { return t.AfterPublish.Action == config.ActionDelete }
		return !deletes(cfg.Tables[u.Rule]) && !slices.ContainsFunc(setup.RulesCovering(cfg, u.Table, true), deletes)
	})
	longer := fmt.Sprintf("retention.ms=%d", (2 * delay).Milliseconds())

	_ = onRuleTopics(ctx, cfg, uses, func(ctx context.Context, cluster *kafkaread.Cluster, topics []string) error {
		describe := cluster.DescribeAll(ctx, topics)
		for _, name := range topics {
			t, err := describe(name)
			if err != nil || outlasts(t, delay) {
				continue
			}

			what := fmt.Sprintf("the topic's records expire after %s, which is too soon for the relay to verify the "+
				"delivery of rows from a snapshot or a repair; those rows will not be deleted from their table",
				quote.Span(t.Retention))
			step := problem.Run(problem.Fix, "shorten after_publish.retention, or raise the topic's retention with",
				setup.KafkaCommands(cfg).AlterTopic(name, longer))
			items = append(items, areaMarking.item(checks.New(checks.Warning, "retention of", name, what, step)))
		}
		return nil
	})
	return items
}
