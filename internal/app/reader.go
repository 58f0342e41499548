package app

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// openSource creates the binlog reader of a session.
func openSource(
	cfg *config.Config, rules *router.Router, start *gtid.Set, hooks relay.SourceHooks,
	log *slog.Logger, reg prometheus.Registerer,
) (relay.Source, error) {
	var watched, allowed []binlog.TableName
	for _, t := range rules.Tables() {
		watched = append(watched, binlog.TableName(t))
	}
	for _, t := range cfg.Source.AllowStatementWrites {
		allowed = append(allowed, binlog.TableName{Schema: t.Schema, Name: t.Table})
	}
	r, err := binlog.New(binlog.Options{
		Name:                  cfg.Name,
		Login:                 Login(cfg),
		Addresses:             cfg.Source.Addresses,
		Primary:               cfg.Source.ReadFrom == config.ReadFromPrimary,
		ServerID:              cfg.Source.ServerID,
		Tables:                watched,
		Start:                 start,
		Heartbeat:             cfg.Source.Heartbeat,
		IgnoreStatementWrites: cfg.Source.OnStatementWrite == config.PolicyIgnore,
		AllowStatementWrites:  allowed,
		HaltOnCaseVariant:     cfg.Source.IgnoreTableCase,
		ContinueDiverged:      cfg.Source.OnDivergence == config.PolicyContinue,
		SkipGap:               cfg.Source.OnGap == config.PolicySkip,
		SkipUnknownXA:         cfg.Source.OnUnknownXA == config.PolicySkip,
		Memory:                share(cfg, openShare),
		RowLimit:              int64(cfg.Limits.Row),
		Own:                   ownTable(cfg),
		SpoolDir:              spoolDir(cfg),
		SpoolLimit:            int64(cfg.Limits.Spool),
		AssumeColumns:         cfg.Source.AssumeColumns,
		Columns:               hooks.Columns,
		Place:                 hooks.Place,
		Gap:                   hooks.Gap,
		Servers:               hooks.Servers,
		BeforeWait:            hooks.BeforeWait,
		Lost:                  hooks.Lost,
		Linger:                cfg.Kafka.Linger,
		Allowed:               hooks.Allowed,
		Logger:                log,
		Registerer:            reg,
	})
	if err != nil {
		return nil, err // not the nil reader, which would be a source
	}
	return r, nil
}
