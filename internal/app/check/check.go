package check

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/router"
)

// frequency says how often checks run, and so how much they may read.
type frequency uint8

const (
	once       frequency = iota // for a command
	repeatedly                  // in a running relay
)

// Run looks at everything that the relay of a configuration needs.
func Run(ctx context.Context, cfg *config.Config, f setup.RunOptions) (*preflight.Report, error) {
	report, stored, err := requirements(ctx, cfg, f, once)
	if err == nil {
		cfg, report, err = checkRenamed(ctx, cfg, f, once, report, stored)
	}
	if err != nil {
		return nil, err
	}
	passed := func(part checks.Part, name string) bool {
		return slices.ContainsFunc(report.Items, func(i preflight.Item) bool {
			return i.ID.Is(part, name) && i.State == preflight.OK
		})
	}
	if stored != nil {
		report.Items = withMissingCopies(ctx, report.Items, cfg)
		report.Items = withNewerCopy(ctx, report.Items, cfg, f, stored)
	}
	if passed(checks.Marking, checks.Table) {
		report.Items = slices.Concat(report.Items, checkLeftovers(ctx, cfg), checkUnmatched(ctx, cfg, stored))
	}
	if passed(checks.Source, checks.Login) {
		report.Items = slices.Concat(report.Items,
			checkDeleting(ctx, cfg, f, stored), checkTopicsOutlast(ctx, cfg, report.Items))
		report.Items = withoutOrderOfEmptyTables(ctx, report.Items, cfg)
		report.Items = withReview(ctx, report.Items, cfg, f, stored)
		report.Items = withRowTopics(report.Items, sampleRowTopics(ctx, cfg, stored), stored)
		report.Items = slices.Concat(report.Items,
			checkAddedTables(ctx, cfg, f, stored), checkFirstSnapshot(ctx, cfg, stored),
			checkDeletedBeforeSnapshot(ctx, cfg, f, stored),
			checkRuleEdits(ctx, cfg, f, stored, passed(checks.Kafka, checks.Brokers)))
		if cfg.Source.Polls() {
			for _, item := range checkVanishedRows(ctx, cfg) {
				report.Items = withItem(report.Items, item)
			}
		}
	}
	report.Items = withoutTracesOfPreviousSource(report.Items, inspect.Gaps{Config: cfg, Flags: f}.Departing(ctx))
	report.Items = slices.Concat(withStartWarning(report.Items, cfg),
		checkBacklog(ctx, cfg), checkTracing(ctx, cfg), checkAudit(ctx, cfg, report.Items))
	report.Items = append(report.Items, checkCertificates(setup.Certificates(cfg, nil), time.Now())...)
	failOnce(report.Items, cfg)
	f.CompleteItems(report.Items)
	return report, nil
}

// Requirements is the part of Run on which publishing depends, and which a standby repeats. It also returns the
// stored checkpoint, or nil.
func Requirements(
	ctx context.Context, cfg *config.Config, f setup.RunOptions,
) (*preflight.Report, *checkpoint.Checkpoint, error) {
	report, stored, err := requirements(ctx, cfg, f, repeatedly)
	if err == nil {
		_, report, err = checkRenamed(ctx, cfg, f, repeatedly, report, stored)
	}
	if err == nil {
		f.CompleteItems(report.Items)
	}
	return report, stored, err
}

// checkRenamed replaces a report of requirements if rules have followed their tables to other names. It also returns
// the configuration that the report is about. stored may be nil.
func checkRenamed(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, runs frequency,
	report *preflight.Report, stored *checkpoint.Checkpoint,
) (*config.Config, *preflight.Report, error) {
	if stored == nil || !slices.ContainsFunc(report.Items, ComparesTable) { // the search would wait for the source
		return cfg, report, nil
	}
	plan := inspect.PlanRenames(ctx, cfg, stored, nil)
	renamed := plan.AsChecked(cfg)
	if renamed != cfg {
		var err error
		if report, _, err = requirements(ctx, renamed, f, runs); err != nil {
			return nil, nil, err
		}
	}
	if plan.Next != nil {
		report.Items = withNextNameGrants(ctx, report.Items, cfg, *plan.Next)
	}
	return renamed, report, nil
}

// requirements is Requirements without CompleteItems.
func requirements(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, runs frequency,
) (*preflight.Report, *checkpoint.Checkpoint, error) {
	login := setup.Login(cfg)
	login.Program += " check"
	latest := map[int]bool{}
	for i, t := range cfg.Tables {
		latest[i] = t.From != ""
	}
	var stored *checkpoint.Checkpoint
	var absent bool
	brokers := setup.KafkaOptions(cfg)
	brokers.Cluster = new(conn.Identity)
	read := func() (*checkpoint.Checkpoint, error) {
		c, err := start.PeekAsRun(ctx, cfg, f)
		if err == nil {
			var withoutFlags setup.RunOptions // CompleteItems adds the flags to the step's command
			stored, err = c, cmp.Or(withoutFlags.CheckMode(cfg, c), start.CheckRules(cfg, f, c))
		}
		absent = errors.Is(err, checkpoint.ErrNotFound)
		if absent && !cfg.Source.Polls() {
			if err := start.CheckGrowth(ctx, cfg, f); err != nil {
				return nil, err
			}
			if err := start.CheckOtherStores(ctx, cfg, f, start.OtherStoresTimeout); err != nil {
				return nil, err
			}
		}
		return c, err
	}
	var polling func(context.Context) []preflight.Item
	if cfg.Source.Polls() {
		polling = func(ctx context.Context) []preflight.Item { return checkPolling(ctx, cfg) }
	}
	report, err := preflight.Run(ctx, preflight.Options{
		Name: cfg.Name, Login: login, Addresses: cfg.Source.Addresses, Start: cfg.Source.Start,
		Rules: setup.Rules(cfg), FromLatest: latest, Snapshot: setup.SnapshotsOf(cfg),
		DeadLetterTopics: setup.DeadLetterTopics(cfg), Kafka: brokers, RowLimit: int64(cfg.Limits.Row),
		SpoolDir: setup.SpoolDir(cfg), SpoolLimit: int64(cfg.Limits.Spool),
		CheckpointPath: setup.CheckpointPath(cfg), CheckpointPlace: setup.StoreLocation(cfg),
		Primary:         cfg.Source.ReadFrom == config.ReadFromPrimary,
		Connections:     setup.SourceConnections(cfg),
		ReadCheckpoint:  read,
		CheckpointTopic: setup.CheckpointTopic(cfg), ProbeCheckpoint: setup.ProbeCheckpoint(cfg),
		PassGap:          cfg.Source.OnGap == config.PolicySkip || cfg.Source.OnGap == config.PolicySnapshot,
		ContinueDiverged: cfg.Source.OnDivergence == config.PolicyContinue, Origin: setup.OriginOf(cfg),
		Audit: cfg.Audits(), SampleTopics: runs == once, OneBroker: runs == repeatedly,
		Polling: polling, DelayColumn: func(t router.TableName) string { return delayColumn(cfg, t) },
	})
	if err != nil {
		return nil, nil, err
	}
	report.Items = withClusterWarning(report.Items, stored, brokers.Cluster.ID())
	if stored != nil || absent {
		report.Items = append(checkName(ctx, cfg, stored), report.Items...)
	}
	if stored != nil && cfg.Source.Polls() {
		added := slices.DeleteFunc(setup.NamesOf(cfg), func(t string) bool { return router.Watches(stored.Tables, t) })
		if err := setup.CheckPolledTables(cfg, added); err != nil {
			report.Items = withItem(report.Items, areaCheckpoint.item(checks.Failure("new table", "", err)))
		}
	}
	marking := withoutRepeats(checkMarking(ctx, cfg), report.Items)
	report.Items = slices.Concat(report.Items, checkRegistry(ctx, cfg), marking)
	tolerateUnused(report.Items, cfg)
	spellOutGrants(ctx, cfg, report.Items)
	return report, stored, nil
}

// withoutRepeats removes the failures that earlier items report. Polling checks a table's marking too.
func withoutRepeats(items, earlier []preflight.Item) []preflight.Item {
	return slices.DeleteFunc(items, func(item preflight.Item) bool {
		return slices.ContainsFunc(earlier, func(e preflight.Item) bool {
			return e.State == preflight.Failed && e.ID.Name == item.ID.Name && e.ID.Subject == item.ID.Subject &&
				e.Detail == item.Detail
		})
	})
}

// tolerateUnused marks the failures of what a relay may never need: the default spool directory, which only large
// transactions and stalls use, and the marking of a table that it cannot find yet.
func tolerateUnused(items []preflight.Item, cfg *config.Config) {
	found := map[string]bool{}
	for i, item := range items {
		table := strings.ToLower(item.ID.Subject)
		switch {
		case item.ID.Is(checks.Source, checks.Table):
			found[table] = found[table] || item.State == preflight.OK || item.Effect != preflight.Tolerated
		case item.ID.Is(checks.Marking, checks.Table) && !found[table],
			item.ID.Part == checks.Spool && cfg.Limits.SpoolDir == "":
			items[i].Effect = preflight.Tolerated
		}
	}
}

// withItem puts an item first in its area, if the report has that area.
func withItem(items []preflight.Item, item preflight.Item) []preflight.Item {
	at := slices.IndexFunc(items, func(other preflight.Item) bool { return other.Area == item.Area })
	if at < 0 {
		return items
	}
	return slices.Insert(items, at, item)
}

// checkPolling returns the items of the source in poll mode.
func checkPolling(ctx context.Context, cfg *config.Config) []preflight.Item {
	server, results, err := poll.Check(ctx, setup.PollOptions(cfg, nil))
	if err != nil {
		return []preflight.Item{areaSource.unreachable(checks.Login, err)}
	}
	login := checks.New(checks.OK, checks.Login, "", "user "+cfg.Source.User+" polls the primary at "+server)
	return areaSource.items(slices.Insert(results, 0, login))
}

// delayColumn returns the name of the column with which poll mode would delay a table's rows.
func delayColumn(cfg *config.Config, table router.TableName) string {
	return cmp.Or(setup.PollSettings(setup.RulesCovering(cfg, table, true)).AvailableAt, "available_at")
}

// checkBacklog returns the warnings about the backlog metrics, statuses and time zone in binlog mode.
func checkBacklog(ctx context.Context, cfg *config.Config) []preflight.Item {
	if cfg.Source.Polls() || !setup.WritesRows(setup.MarkRules(cfg)) {
		return nil
	}
	return areaBacklog.items(poll.CheckBacklog(ctx, setup.PollOptions(cfg, nil)))
}
