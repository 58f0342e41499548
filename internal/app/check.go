package app

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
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
	read := func() (*checkpoint.Checkpoint, error) {
		c, err := ReadCheckpoint(ctx, cfg)
		if err == nil {
			err = f.checkMode(cfg, c)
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
		DeadLetterTopics: DeadLetterTopics(cfg), Kafka: KafkaOptions(cfg), RowLimit: int64(cfg.Limits.Row),
		SpoolDir: spoolDir(cfg), SpoolLimit: int64(cfg.Limits.Spool),
		CheckpointPath: checkpointPath(cfg), CheckpointPlace: StoreLocation(cfg),
		Primary:         cfg.Source.ReadFrom == config.ReadFromPrimary,
		ReadCheckpoint:  read,
		CheckpointTopic: CheckpointTopic(cfg), ProbeCheckpoint: probeCheckpoint(cfg),
		Polling: polling, DelayColumn: func(t router.TableName) string { return delayColumn(cfg, t) },
	})
	if err != nil {
		return nil, err
	}
	report.Items = slices.Concat(withStartWarning(report.Items, cfg),
		checkMarking(ctx, cfg), checkBacklog(ctx, cfg), checkRegistry(ctx, cfg))
	return report, nil
}
