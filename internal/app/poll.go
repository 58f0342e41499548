package app

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/cleanup/sweep"
	"outbox-relay/internal/table/poll"
	"outbox-relay/relay"
	"outbox-relay/router"
)

const (
	defaultPollInterval = 250 * time.Millisecond
	defaultPollLease    = 30 * time.Second
)

// pollOptions returns the options of the poller, the backlog monitor and their checks, without Marked.
func pollOptions(cfg *config.Config, log *slog.Logger) poll.Options {
	return poll.Options{
		Name: cfg.Name, Routes: routes(cfg), Marking: MarkRules(cfg), Logger: log, Grants: deniedGrants(cfg),
		Primary: primaryOf(cfg), Cluster: fmt.Sprint(slices.Sorted(slices.Values(cfg.Kafka.Brokers))),
		Settings: func(table binlog.TableName, foldCase bool) poll.Settings {
			return pollSettings(rulesCovering(cfg, router.TableName(table), foldCase))
		},
		Interval: cmp.Or(cfg.Source.Poll.Interval, defaultPollInterval),
		Lease:    cmp.Or(cfg.Source.Poll.Lease, defaultPollLease),
		RowLimit: int64(cfg.Limits.Row), Memory: share(cfg, openShare),
	}
}

// pollSettings combines the rules of one table.
func pollSettings(rules []config.Table) poll.Settings {
	if len(rules) == 0 {
		return poll.Settings{}
	}
	p := rules[0].Poll
	s := poll.Settings{
		AvailableAt: p.AvailableAt, CreatedAt: p.CreatedAt, LockedBy: p.LockedBy, LockedUntil: p.LockedUntil,
		Processing: p.Processing, OrderBy: p.OrderBy, Ignores: true,
	}
	s.Rules = Rules(&config.Config{Tables: rules})
	for _, t := range rules {
		s.Ignores = s.Ignores && t.Otherwise == config.PolicyIgnore && len(t.When)+len(t.WhenNot) > 0
		s.PassesOver = s.PassesOver || t.Poison.Policy != config.PolicyHalt
		s.LookUpTypes = s.LookUpTypes || needsJSONTypes(t)
	}
	return s
}

// wirePolling sets the options of poll mode. A run that only prints has no Options.AfterPublish.
func wirePolling(o *relay.Options, cfg *config.Config) {
	log := o.Logger
	options := pollOptions(cfg, log)
	options.ReadOnly = o.AfterPublish == nil
	if !options.ReadOnly {
		options.Marked = o.AfterPublish.Metrics
	}
	o.OpenPoller = func(hooks poll.Hooks, reg prometheus.Registerer) (*poll.Poller, error) {
		return poll.New(options, hooks, reg)
	}
	if probe := o.Probe; probe != nil {
		var compared atomic.Bool
		o.Probe = func(ctx context.Context) error {
			err := probe(ctx)
			if err == nil && !compared.Load() {
				compared.Store(poll.WarnOfOtherLeader(ctx, options))
			}
			return err
		}
	}
	o.SharedStore = true // the progress is in the tables
	o.FirstPosition = func(context.Context) (*gtid.Set, error) {
		if cfg.Source.Start == "" {
			log.Info("no checkpoint: publishing every pending row")
		} else {
			log.Warn("no checkpoint: publishing every pending row; source.start does not apply to poll mode")
		}
		return new(gtid.Set), nil
	}
	o.AddedTables = func(_ context.Context, added []string) ([]string, error) {
		return nil, checkPolledTables(cfg, added)
	}
	if options.ReadOnly {
		o.OpenStore = func() (checkpoint.Store, error) { return &memoryStore{name: cfg.Name}, nil }
	}
}

// wireBacklog adds the backlog metrics. Without after_publish all rows stay pending, so there is nothing to measure.
// sweeper may be nil.
func wireBacklog(o *relay.Options, cfg *config.Config, sweeper *sweep.Sweeper) {
	if o.Registerer == nil || o.AfterPublish == nil {
		return
	}
	options := pollOptions(cfg, o.Logger)
	if sweeper != nil {
		options.Overdue = sweeper.Left
	}
	backlog := poll.NewBacklog(options)
	o.Registerer.MustRegister(backlog)
	o.Monitor = func(ctx context.Context) { backlog.Run(ctx, cfg.Source.Heartbeat) }
	if !cfg.Source.Polls() {
		o.PendingRows = pendingRows{backlog, sweeper, MarkRules(cfg), markingDelay + 2*cfg.Audit.Delay}
	}
	warnOfMarkedRows(o, cfg)
}

// checkPolledTables returns a ConfigError if a table that is new to the checkpoint asks to omit its earlier rows.
func checkPolledTables(cfg *config.Config, added []string) error {
	for _, t := range cfg.Tables {
		if t.From == config.StartLatest && slices.Contains(added, nameOf(t.Table)) {
			return ConfigError(fmt.Sprintf("table %s is new and has from: latest, but poll mode publishes "+
				"every pending row; mark the rows that must not be published, and remove from", t.Table))
		}
	}
	return nil
}
