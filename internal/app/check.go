package app

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/table/poll"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// Check looks at everything that the relay of a configuration needs.
func Check(ctx context.Context, cfg *config.Config, f RunOptions) (*preflight.Report, error) {
	login := Login(cfg)
	login.Program += " check"
	latest := map[int]bool{}
	for i, t := range cfg.Tables {
		latest[i] = t.From != ""
	}
	var stored *checkpoint.Checkpoint
	brokers := KafkaOptions(cfg)
	brokers.Cluster = new(conn.Identity)
	read := func() (*checkpoint.Checkpoint, error) {
		c, err := ReadCheckpoint(ctx, cfg)
		if err == nil {
			stored, err = c, f.checkMode(cfg, c)
		}
		if errors.Is(err, checkpoint.ErrNotFound) && !cfg.Source.Polls() {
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
		Polling: polling, DelayColumn: func(t router.TableName) string { return delayColumn(cfg, t) },
	})
	if err != nil {
		return nil, err
	}
	if stored != nil {
		report.Items = withMissingCopies(ctx, report.Items, cfg)
	}
	report.Items = withClusterWarning(report.Items, stored, brokers.Cluster.ID())
	report.Items = slices.Concat(withStartWarning(report.Items, cfg),
		checkMarking(ctx, cfg), checkBacklog(ctx, cfg), checkRegistry(ctx, cfg), checkTracing(ctx, cfg),
		checkAudit(ctx, cfg))
	return report, nil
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
	if login.Detail = "user " + cfg.Source.User + " polls the primary at " + server; err != nil {
		login.State, login.Detail = preflight.Failed, err.Error()
	}
	items := append([]preflight.Item{login}, pollItems(login.Area, findings)...)
	if err != nil {
		return items
	}
	return append(items, checkVanishedRows(ctx, cfg)...)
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
		if f.Command != "" {
			item.Commands = []string{f.Command}
		}
		items = append(items, item)
	}
	return items
}
