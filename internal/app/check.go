package app

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/poll"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// Check looks at everything that the relay of a configuration needs.
func Check(ctx context.Context, cfg *config.Config, f RunOptions) (*preflight.Report, error) {
	report, stored, err := requirements(ctx, cfg, f)
	if err == nil {
		cfg, report, err = f.checkRenamed(ctx, cfg, report, stored)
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
	}
	if passed(checks.Marking, checks.Table) {
		report.Items = slices.Concat(report.Items, checkLeftovers(ctx, cfg), checkUnmatched(ctx, cfg, stored))
	}
	if passed(checks.Source, checks.Login) {
		report.Items = append(report.Items, checkDeleting(ctx, cfg, stored)...)
		report.Items = f.withReview(ctx, report.Items, cfg, stored)
		report.Items = slices.Concat(report.Items, checkHeadersColumn(ctx, cfg), checkEventIDs(ctx, cfg))
		if cfg.Source.Polls() {
			for _, item := range checkVanishedRows(ctx, cfg) {
				report.Items = withItem(report.Items, item)
			}
		}
	}
	report.Items = slices.Concat(withStartWarning(report.Items, cfg),
		checkBacklog(ctx, cfg), checkTracing(ctx, cfg), checkAudit(ctx, cfg, report.Items))
	f.CompleteItems(report.Items)
	return report, nil
}

// CompleteItems adds the flags that select this run to the commands of the items' steps, and writes their Remedy and
// Commands. Call it once for each item.
func (f RunOptions) CompleteItems(items []preflight.Item) {
	for i := range items {
		if item := &items[i]; len(item.Steps) > 0 {
			item.Steps = item.Steps.Completed(f.CompleteAdvice)
			item.Remedy, item.Commands = checks.Advice(item.Steps)
		}
	}
}

// checkRequirements is the part of Check on which publishing depends, and which a standby repeats. It also returns the
// stored checkpoint, or nil.
func checkRequirements(
	ctx context.Context, cfg *config.Config, f RunOptions,
) (*preflight.Report, *checkpoint.Checkpoint, error) {
	report, stored, err := requirements(ctx, cfg, f)
	if err == nil {
		_, report, err = f.checkRenamed(ctx, cfg, report, stored)
	}
	if err == nil {
		f.CompleteItems(report.Items)
	}
	return report, stored, err
}

// checkRenamed replaces a report of requirements if rules have followed their tables to other names. It also returns
// the configuration that the report is about. stored may be nil.
func (f RunOptions) checkRenamed(
	ctx context.Context, cfg *config.Config, report *preflight.Report, stored *checkpoint.Checkpoint,
) (*config.Config, *preflight.Report, error) {
	if stored == nil || !slices.ContainsFunc(report.Items, comparesTable) { // the search would wait for the source
		return cfg, report, nil
	}
	plan := planRenames(ctx, cfg, stored, nil)
	renamed := plan.asChecked(cfg)
	if renamed != cfg {
		var err error
		if report, _, err = requirements(ctx, renamed, f); err != nil {
			return nil, nil, err
		}
	}
	if plan.next != nil {
		report.Items = withNextNameGrants(ctx, report.Items, cfg, *plan.next)
	}
	return renamed, report, nil
}

// requirements is checkRequirements without CompleteItems.
func requirements(
	ctx context.Context, cfg *config.Config, f RunOptions,
) (*preflight.Report, *checkpoint.Checkpoint, error) {
	login := Login(cfg)
	login.Program += " check"
	latest := map[int]bool{}
	for i, t := range cfg.Tables {
		latest[i] = t.From != ""
	}
	var stored *checkpoint.Checkpoint
	var absent bool
	brokers := KafkaOptions(cfg)
	brokers.Cluster = new(conn.Identity)
	read := func() (*checkpoint.Checkpoint, error) {
		c, err := ReadCheckpoint(ctx, cfg)
		if err == nil {
			stored, err = c, f.checkMode(cfg, c)
		}
		absent = errors.Is(err, checkpoint.ErrNotFound)
		if absent && !cfg.Source.Polls() {
			if err := f.checkGrowth(ctx, cfg); err != nil {
				return nil, err
			}
			if err := f.checkOtherStores(ctx, cfg, otherStoresTimeout); err != nil {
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
		Rules: Rules(cfg), FromLatest: latest, Snapshot: snapshotsOf(cfg),
		DeadLetterTopics: DeadLetterTopics(cfg), Kafka: brokers, RowLimit: int64(cfg.Limits.Row),
		SpoolDir: spoolDir(cfg), SpoolLimit: int64(cfg.Limits.Spool),
		CheckpointPath: checkpointPath(cfg), CheckpointPlace: StoreLocation(cfg),
		Primary:         cfg.Source.ReadFrom == config.ReadFromPrimary,
		Connections:     sourceConnections(cfg),
		ReadCheckpoint:  read,
		CheckpointTopic: CheckpointTopic(cfg), ProbeCheckpoint: probeCheckpoint(cfg),
		PassGap:          cfg.Source.OnGap == config.PolicySkip || cfg.Source.OnGap == config.PolicySnapshot,
		ContinueDiverged: cfg.Source.OnDivergence == config.PolicyContinue, Origin: originOf(cfg),
		Audit:   cfg.Audit.Enabled,
		Polling: polling, DelayColumn: func(t router.TableName) string { return delayColumn(cfg, t) },
		BindRenamed: bindRenamed,
	})
	if err != nil {
		return nil, nil, err
	}
	report.Items = withClusterWarning(report.Items, stored, brokers.Cluster.ID())
	if stored != nil || absent {
		report.Items = append(checkName(ctx, cfg, stored), report.Items...)
	}
	if stored != nil && cfg.Source.Polls() {
		added := slices.DeleteFunc(namesOf(cfg), func(t string) bool { return router.Watches(stored.Tables, t) })
		if err := checkPolledTables(cfg, added); err != nil {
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
	server, results, err := poll.Check(ctx, pollOptions(cfg, nil))
	if err != nil {
		return []preflight.Item{areaSource.unreachable(checks.Login, err)}
	}
	login := checks.New(checks.OK, checks.Login, "", "user "+cfg.Source.User+" polls the primary at "+server)
	return areaSource.items(slices.Insert(results, 0, login))
}

// delayColumn returns the name of the column with which poll mode would delay a table's rows.
func delayColumn(cfg *config.Config, table router.TableName) string {
	return cmp.Or(pollSettings(rulesCovering(cfg, table, true)).AvailableAt, "available_at")
}

// checkBacklog returns the warnings about the backlog metrics, statuses and time zone in binlog mode.
func checkBacklog(ctx context.Context, cfg *config.Config) []preflight.Item {
	if cfg.Source.Polls() || !writesRows(MarkRules(cfg)) {
		return nil
	}
	return areaBacklog.items(poll.CheckBacklog(ctx, pollOptions(cfg, nil)))
}
