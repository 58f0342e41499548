package inspect

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/table/gaps"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// This file gathers the evidence about a gap. Most gaps have no rows, so each examination first asks only MySQL, and
// reads Kafka only if some row is in doubt. A relay that may not read its topics then raises no false alarm.

// Examine looks for the rows of a gap. It returns an error only if a later attempt may succeed.
func (g Gaps) Examine(ctx context.Context, gap checkpoint.Gap) (e gaps.Evidence, err error) {
	switch {
	case gap.Cause == checkpoint.GapMoved:
		e, err = g.examineMove(ctx, gap)
	case gap.Cause == checkpoint.GapDeleted:
		e, err = g.examineDeleted(ctx, gap)
	case g.Config.Source.Polls():
		e, err = g.examinePending(ctx, gap)
	case gap.After == nil:
		e.Obstacle = "the relay was polling at that time"
	default:
		e, err = g.examineWaiting(ctx, gap)
	}

	refused := mysqlconn.Refused(err) && !mysqlconn.ServerUnfit(err) && !mysqlconn.LockConflict(err)
	if refused || kafkaread.Denied(err) || errors.As(err, new(*binlog.SourceError)) {
		return gaps.Evidence{Obstacle: err.Error()}, nil
	}
	return e, err
}

// examineDeleted compares the rows of a gap with Kafka. During a catch-up they would seem to be in flight, although the
// relay skips them, so examineDeleted first waits for that to end.
func (g Gaps) examineDeleted(ctx context.Context, gap checkpoint.Gap) (gaps.Evidence, error) {
	const includeFinished = false
	c, err := setup.ReadCheckpoint(ctx, g.Config)
	if err != nil || len(rulehistory.RenamesOf(rulehistory.Decode(c.RuleHistory)).CatchUps(includeFinished)) > 0 {
		return gaps.Evidence{Undecided: true}, err
	}
	return g.compare(ctx, gap)
}

// examineMove waits until the other source has stored a checkpoint with the moved rule.
func (g Gaps) examineMove(ctx context.Context, gap checkpoint.Gap) (gaps.Evidence, error) {
	table := gap.Tables[0]
	for _, heir := range g.heirs() {
		if !router.Watches(setup.NamesOf(heir), table) {
			continue
		}

		c, err := setup.ReadCheckpoint(ctx, heir)
		switch {
		case err != nil || !router.Watches(c.Tables, table): // the other source reports its own errors
		case rulehistory.Decode(c.RuleHistory).HasInherited(table):
			return gaps.Evidence{}, nil
		default:
			// The other source did not continue the rule, for example because it has had rules of its own for that table.
			return g.examineWaiting(ctx, gap)
		}
	}
	return gaps.Evidence{Undecided: true}, nil
}

var errFound = errors.New("a row was found")

// examineWaiting compares the rows of a gap with Kafka, if it has any. It does not matter whether today's rules match
// them, because a later edit may have restored a rule after the relay had passed over its rows.
func (g Gaps) examineWaiting(ctx context.Context, gap checkpoint.Gap) (gaps.Evidence, error) {
	cfg, err := g.withRulesOf(ctx, gap)
	if err != nil {
		return gaps.Evidence{}, err
	}
	rows, err := OutboxReader(ctx, cfg)
	if err != nil {
		return gaps.Evidence{}, err
	}
	own := ReaderConfig(cfg)
	own.Source.Addresses, own.Source.OnStatementWrite = []string{rows.Login.Address}, config.PolicyIgnore
	rows = WithBinlog(rows, *own)

	selection := outboxread.Selection{Until: gap.Until.Add(time.Microsecond)}
	err = rows.ReadAfter(ctx, &checkpoint.Checkpoint{GTIDSet: gap.After}, selection, func(row *outboxread.Row) error {
		if !router.Watches(gap.Tables, router.TableName(rows.TableOf(row)).String()) {
			return nil
		}
		gap.Since = time.UnixMicro(row.Micros)
		return errFound
	})
	if !errors.Is(err, errFound) {
		return gaps.Evidence{}, err
	}
	return g.compare(ctx, gap)
}

// examinePending looks for the rows that are pending under the rules which a gap's tables had. Those of a table without
// a rule are missing. A table that still has rules needs a comparison, because the poller may yet publish its rows.
func (g Gaps) examinePending(ctx context.Context, gap checkpoint.Gap) (e gaps.Evidence, _ error) {
	c, err := setup.ReadCheckpoint(ctx, g.Config)
	if err != nil {
		return e, err
	}

	earlier := *g.Config
	earlier.Tables = rulesSince(rulehistory.Decode(c.RuleHistory), gap)
	if len(earlier.Tables) == 0 {
		return gaps.Evidence{Obstacle: "the checkpoint does not have the earlier rules"}, nil
	}
	pending, unreadable, err := poll.FindPending(ctx, setup.PollOptions(&earlier, g.Log))
	if err != nil {
		return e, err
	}

	watched := setup.NamesOf(g.Config)
	hasWaitingRow := func(table string) bool { return router.Watches(watched, table) && !pending[table].After(gap.Until) }
	if slices.ContainsFunc(slices.Collect(maps.Keys(pending)), hasWaitingRow) {
		if e, err = g.compare(ctx, gap); err != nil {
			return e, err
		}
	}

	// A table that cannot be read may have pending rows of any age. If it still has a rule, the poller reports it.
	for _, table := range unreadable {
		pending[table] = time.Time{}
	}
	for _, table := range gaps.Outside(slices.Collect(maps.Keys(pending)), watched, g.Elsewhere()) {
		addMissing(&e, gap, table, pending[table])
	}
	return e, nil
}

// rulesSince returns the rules that the tables of a gap have had since the gap's end, without today's rules. h may be
// nil.
func rulesSince(h *rulehistory.History, gap checkpoint.Gap) (rules []config.Table) {
	if h == nil {
		return nil
	}
	for _, p := range h.Periods {
		if p.End != nil && p.End.At >= gap.Until.UnixMilli() {
			rules = append(rules, setup.RestoredRules(p.Rules)...)
		}
	}
	return slices.DeleteFunc(rules, func(t config.Table) bool {
		return len(gaps.Common(gap.Tables, []string{setup.NameOf(t.Table)})) == 0
	})
}

// withRulesOf returns the source's configuration, with the last rules of the gap's tables that no longer have any.
func (g Gaps) withRulesOf(ctx context.Context, gap checkpoint.Gap) (*config.Config, error) {
	c, err := setup.ReadCheckpoint(ctx, g.Config)
	if err != nil {
		return nil, err
	}

	wider := *g.Config
	for _, table := range gaps.Outside(gap.Tables, setup.NamesOf(g.Config)) {
		name, _ := router.ParseTableName(table) // it is from a valid rule
		rules := setup.RestoredRules(rulehistory.Decode(c.RuleHistory).LastRules(name))
		if len(rules) == 0 {
			return nil, &binlog.SourceError{Detail: "the checkpoint does not have the earlier rules of " + table}
		}
		wider.Tables = slices.Concat(wider.Tables, rules)
	}
	return &wider, nil
}

// compare asks what a repair of the gap's rows would find missing from Kafka.
func (g Gaps) compare(ctx context.Context, gap checkpoint.Gap) (e gaps.Evidence, _ error) {
	cfg, err := g.withRulesOf(ctx, gap)
	if err != nil {
		return e, err
	}
	in, err := Open(ctx, cfg, new(outboxread.Progress))
	if err != nil {
		return e, err
	}
	defer in.Close()

	deleted := gap.Cause == checkpoint.GapDeleted
	q := verify.RequestForLoss(gaps.Suspicion(gap))
	q.ListedStatuses, q.OnlyIfRowsWereDeleted = []verify.Status{verify.Missing, verify.Different}, deleted
	if len(gap.Tables) == 1 {
		q.Table, _ = router.ParseTableName(gap.Tables[0])
	}
	if !deleted && !cfg.Source.Polls() {
		q.From, q.Until = verify.FromBinlog, gap.Until.Add(time.Microsecond)
	}

	// A relay may start before a migration has created its table. Such a table has no rows, except in the binlog.
	v := in.Verifier(g.Flags.Sources())
	v.Rows.Tables = slices.DeleteFunc(slices.Clone(v.Rows.Tables), func(t outboxread.Table) bool {
		name := router.TableName(t.Name)
		return slices.Contains(setup.NamesOf(cfg), name.String()) && IsUnreadable(ctx, cfg, name)
	})

	report, err := v.Verify(ctx, q)
	if errors.Is(err, verify.ErrNoDeletedRows) {
		return e, nil
	} else if err != nil {
		return e, err
	}
	defer report.Close()

	// Only the rows after the checkpoint depend on how far the relay is.
	if q.From == verify.FromBinlog && report.Counts[verify.InFlight] > 0 {
		return gaps.Evidence{Undecided: true}, nil
	}
	if report.PrematureReason == "" {
		e.Obstacle = strings.Join(report.IncompleteReasons, "; ")
	}
	err = report.Each(ctx, func(f verify.Finding) error {
		// A poison row was not waiting to be published, so ignoring it is the operator's way to get past it.
		if deleted || f.Repairable {
			addMissing(&e, gap, f.Table, f.Written)
		}
		return nil
	})
	e.Undecided = report.PrematureReason != "" && len(e.Missing) == 0
	return e, err
}

// addMissing counts a missing row under the gap's name for its table. A loss has room for only a few names, so a
// pattern stands for all of its tables.
func addMissing(e *gaps.Evidence, gap checkpoint.Gap, table string, written time.Time) {
	if i := slices.IndexFunc(gap.Tables, func(name string) bool { return router.Watches([]string{name}, table) }); i >= 0 {
		e.Add(gap.Tables[i], written)
	}
}
