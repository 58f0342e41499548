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

// marking returns the options of after_publish, or nil if no table needs it.
func (a assembly) marking() *afterpublish.Options {
	cfg := a.cfg
	rules := setup.MarkRules(cfg)
	if !setup.WritesRows(rules) {
		return nil
	}

	o := &afterpublish.Options{
		Rules: rules, Primary: setup.PrimaryOf(cfg), RowLimit: int64(cfg.Limits.Row),
		Metrics: afterpublish.NewMetrics(a.reg), Logger: a.log,
		ReadHistory: setup.EarlierMarkRules, Routes: new(setup.Routes(cfg)),
		Grants: setup.DeniedGrants(cfg), Topics: &setup.ClusterOf(cfg).Topics,
	}
	if cfg.Source.Mode == config.ModePoll {
		return o
	}

	o.OpenReader = func(r binlog.Options) (*binlog.Reader, error) {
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
	return o
}

// sweeper returns the sweeper, or nil if no table needs one. marking and letters may be nil.
func (a assembly) sweeper(marking *afterpublish.Options, letters relay.DeadLetters) *sweep.Sweeper {
	cfg, flags := a.cfg, a.flags
	if marking == nil || !setup.Sweeps(marking.Rules) {
		return nil
	}

	return sweep.New(sweep.Options{
		UsualRowLifetime: max(marking.Rules.Delay(), setup.AuditWait(cfg)),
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
		HasDeadLetter: func(table, id string) bool { return letters != nil && letters.MayWait(table, id) },
		Logger:        a.log,
	})
}
