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
	"outbox-relay/internal/table/poll"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// Check looks at everything that the relay of a configuration needs.
func Check(ctx context.Context, cfg *config.Config, f RunOptions) (*preflight.Report, error) {
	report, stored, err := checkRequirements(ctx, cfg, f)
	if err != nil {
		return nil, err
	}
	passed := func(area, name string) bool {
		return slices.ContainsFunc(report.Items, func(i preflight.Item) bool {
			return strings.HasPrefix(i.Area, area) && strings.HasPrefix(i.Name, name) && i.State == preflight.OK
		})
	}
	if stored != nil {
		report.Items = withMissingCopies(ctx, report.Items, cfg)
	}
	if passed("after_publish", "table") {
		report.Items = slices.Concat(report.Items, checkLeftovers(ctx, cfg), checkUnmatched(ctx, cfg, stored))
	}
	if passed("source", "login") {
		report.Items = append(report.Items, checkHeadersColumn(ctx, cfg)...)
		if cfg.Source.Polls() {
			for _, item := range checkVanishedRows(ctx, cfg) {
				report.Items = withItem(report.Items, item)
			}
		}
	}
	report.Items = slices.Concat(withStartWarning(report.Items, cfg),
		checkBacklog(ctx, cfg), checkTracing(ctx, cfg), checkAudit(ctx, cfg))
	return report, nil
}

// checkRequirements is the part of Check on which publishing depends, and which a standby repeats. It also returns the
// stored checkpoint, or nil.
func checkRequirements(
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
		if e, ok := errors.AsType[*checkpoint.Error](err); ok {
			e.Hint = f.CompleteAdvice(e.Hint)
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
		added := slices.DeleteFunc(namesOf(cfg), func(t string) bool { return router.Watches(stored.Tables, t) })
		if err := checkPolledTables(cfg, added); err != nil {
			report.Items = withItem(report.Items,
				preflight.Item{Area: "checkpoint", Name: "new table", State: preflight.Failed, Detail: err.Error()})
		}
	}
	marking := withoutRepeats(checkMarking(ctx, cfg), report.Items)
	report.Items = slices.Concat(report.Items, checkRegistry(ctx, cfg), marking)
	tolerateUnused(report.Items, cfg)
	return report, stored, nil
}

// withoutRepeats removes the failures that earlier items report. Polling checks a table's marking too.
func withoutRepeats(items, earlier []preflight.Item) []preflight.Item {
	return slices.DeleteFunc(items, func(item preflight.Item) bool {
		return slices.ContainsFunc(earlier, func(e preflight.Item) bool {
			return e.State == preflight.Failed && e.Name == item.Name && e.Detail == item.Detail
		})
	})
}

// tolerateUnused marks the failures of what a relay may never need: the default spool directory, which only large
// transactions and stalls use, and the marking of a table that it cannot find yet.
func tolerateUnused(items []preflight.Item, cfg *config.Config) {
	found := map[string]bool{}
	for i, item := range items {
		name := strings.ToLower(item.Name)
		switch {
		case strings.HasPrefix(item.Area, "source"):
			found[name] = found[name] || item.State == preflight.OK || item.Effect != preflight.Tolerated
		case item.Area == "after_publish" && strings.HasPrefix(name, "table ") && !found[name],
			item.Area == "spool" && cfg.Limits.SpoolDir == "":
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
	server, findings, err := poll.Check(ctx, pollOptions(cfg, nil))
	login := preflight.Item{Area: "source", Name: "login", State: preflight.OK}
	login.Detail = "user " + cfg.Source.User + " polls the primary at " + server
	if err != nil {
		login.State, login.Detail = preflight.Failed, err.Error()
		login.Effect = loginEffect(err)
	}
	return append([]preflight.Item{login}, pollItems(login.Area, findings)...)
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
	return pollItems("backlog metrics", poll.CheckBacklog(ctx, pollOptions(cfg, nil)))
}

func pollItems(area string, findings []poll.Finding) (items []preflight.Item) {
	for _, f := range findings {
		item := preflight.Item{
			Area: area, Name: f.Topic + " " + f.Table.String(), State: preflight.State(f.Severity),
			Detail: f.Detail, Remedy: f.Remedy,
		}
		if f.Table.Name == "" {
			item.Name = f.Topic
		}
		if f.Topic == "rules of" { // a running relay only warns of them
			item.Effect = preflight.Tolerated
		}
		if f.Command != "" {
			item.Commands = []string{f.Command}
		}
		items = append(items, item)
	}
	return items
}
