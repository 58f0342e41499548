package app

import (
	"context"
	"sync"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/sweep"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/relay"
)

// wireMarking sets Options.AfterPublish if a table needs it. Only a run that publishes to Kafka may call it.
func wireMarking(o *relay.Options, cfg *config.Config) {
	rules := setup.MarkRules(cfg)
	if !setup.WritesRows(rules) {
		return
	}
	o.AfterPublish = &afterpublish.Options{
		Rules: rules, Primary: setup.PrimaryOf(cfg), RowLimit: int64(cfg.Limits.Row),
		Metrics: afterpublish.NewMetrics(o.Registerer), Logger: o.Logger,
		ReadHistory: setup.EarlierMarkRules, Routes: new(setup.Routes(cfg)),
		Grants: setup.DeniedGrants(cfg), Topics: &setup.ClusterOf(cfg).Topics,
	}
	if cfg.Source.Mode == config.ModePoll {
		return
	}
	o.AfterPublish.OpenReader = func(r binlog.Options) (*binlog.Reader, error) {
		r.Name = cfg.Name + "+mark" // a replica identity of its own
		r.Heartbeat = cfg.Source.Heartbeat
		r.AssumeColumns = cfg.Source.AssumeColumns
		r.Primary = cfg.Source.ReadFrom == config.ReadFromPrimary
		r.Memory = setup.Share(cfg, setup.OpenShare)
		r.RowLimit = int64(cfg.Limits.Row)
		r.SpoolDir = setup.SpoolDir(cfg)
		r.SpoolLimit = int64(cfg.Limits.Spool)
		return binlog.New(r)
	}
}

// wireSweeper sets afterpublish.Options.Sweep if a table needs it, and returns the sweeper or nil.
func wireSweeper(o *relay.Options, cfg *config.Config, flags setup.RunOptions) *sweep.Sweeper {
	if o.AfterPublish == nil || !setup.Sweeps(o.AfterPublish.Rules) {
		return nil
	}
	sweeper := sweep.New(sweep.Options{
		UsualRowLifetime: max(o.AfterPublish.Rules.Delay(), setup.AuditWait(cfg)),
		OpenRows:         func(ctx context.Context) (*outboxread.Reader, error) { return inspect.OutboxReader(ctx, cfg) },
		OpenVerifier: func(ctx context.Context) (*verify.Verifier, func(), error) {
			h, err := inspect.Open(ctx, cfg, new(outboxread.Progress))
			if err != nil {
				return nil, nil, err
			}
			v := h.Verifier(nil)
			if flags.Source != "" { // any GTID that this server lacks is another source's
				v.SharedIDs, v.OtherSources = true, func(context.Context) *gtid.Set { return nil }
			}
			return v, sync.OnceFunc(func() { h.Close() }), nil
		},
		HasDeadLetter: func(table, id string) bool {
			return o.Wiring.DeadLetters != nil && o.Wiring.DeadLetters.MayWait(table, id)
		},
		Logger: o.Logger,
	})
	o.AfterPublish.Sweep = sweeper.Run
	return sweeper
}
