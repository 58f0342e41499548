package app

import (
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/snapshot"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// binlogSource implements relay.BinlogSource.
type binlogSource struct {
	purgeWatch

	cfg   *config.Config // the run's identity
	flags setup.RunOptions
	rules *router.Router
	log   *slog.Logger
}

func (s *binlogSource) First(ctx context.Context) (first relay.First, err error) {
	first.Origin = setup.OriginOf(s.cfg)
	first.Position, err = start.First(ctx, s.cfg, s.flags, &first.Servers, s.log)
	return first, err
}

func (s *binlogSource) AddedTables(ctx context.Context, added []string) ([]string, error) {
	return setup.AddedTables(ctx, s.cfg, added)
}

func (s *binlogSource) OpenBinlog(
	from *gtid.Set, hooks binlog.Hooks, reg prometheus.Registerer,
) (binlog.TransactionReader, error) {
	hooks.OtherOutboxes = setup.OutboxTables(s.cfg) // another source may read the same server
	return setup.OpenSource(s.cfg, setup.WatchedTables(s.cfg, s.rules, nil, catalog.TableName{}), from, hooks, s.log, reg)
}

func (s *binlogSource) Latest(ctx context.Context) (*gtid.Set, error) {
	return setup.PositionAt(ctx, s.cfg, config.StartLatest, s.log)
}

func (s *binlogSource) TablesOf(ctx context.Context, names []string) ([]string, error) {
	return setup.TablesOf(ctx, s.cfg, s.log, names)
}

func (s *binlogSource) OpenSnapshot(
	progress *checkpoint.Snapshot, position *gtid.Set, beforeWait func(),
) (relay.RowSource, error) {
	cfg := s.cfg
	reader, err := snapshot.New(snapshot.Options{
		Login: setup.Login(cfg), Addresses: cfg.Source.Addresses, Primary: cfg.Source.ReadFrom == config.ReadFromPrimary,
		Tables: setup.SnapshotTables(cfg, setup.NamesIn(progress)), Progress: progress, Position: position,
		ContinueDiverged: cfg.Source.OnDivergence == config.PolicyContinue,
		RowLimit:         int64(cfg.Limits.Row), BeforeWait: beforeWait, Logger: s.log,
		TempDir: setup.WritableSpoolDir(cfg),
	})
	if err != nil {
		return nil, err
	}
	return relay.SnapshotRows(reader), nil
}
