package app

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/poll"
	"outbox-relay/relay"
)

// wireMode applies source.mode to options that are otherwise complete.
func wireMode(o *relay.Options, cfg, identity *config.Config, flags setup.RunOptions) {
	if cfg.Source.Polls() {
		wirePolling(o, cfg, flags)
	} else {
		wireBinlog(o, identity, flags)
		o.PeekCheckpoint = start.PeekCheckpoint(cfg, flags)
		o.SharedStore = cfg.Checkpoint.Store != config.StoreFile
		o.TrickleSaveInterval = trickleSaveInterval(cfg)
	}

	wireBacklog(o, cfg, wireSweeper(o, cfg, flags))
	if flags.Sink != setup.SinkStdout {
		wireDeadLetterBacklog(o, cfg)
	}

	open := o.OpenStore
	o.OpenStore = func() (checkpoint.Store, error) {
		store, err := open()
		if err != nil {
			return nil, err
		}
		return modeStore{store, cfg, flags}, nil
	}
}

// modeStore records source.mode in each checkpoint that it saves. It refuses to load a checkpoint of the other mode,
// because the two modes keep their progress in different places. It also applies start.CheckRules.
type modeStore struct {
	checkpoint.Store

	cfg   *config.Config
	flags setup.RunOptions
}

func (s modeStore) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, err := s.Store.Load(ctx)
	if err == nil {
		err = cmp.Or(s.flags.CheckMode(s.cfg, c), start.CheckRules(s.cfg, s.flags, c))
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (s modeStore) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	own := *c
	own.Polling = s.cfg.Source.Polls()
	return s.Store.Save(ctx, &own)
}

// trickleSaveInterval returns how long a relay with few rows may postpone a save, or 0 if it may not. Each save in the
// MySQL store adds several kilobytes to the binlog. A user who has shortened checkpoint.interval still gets every save.
func trickleSaveInterval(cfg *config.Config) time.Duration {
	if cfg.Checkpoint.Store != config.StoreMySQL || cfg.Checkpoint.Interval < time.Second {
		return 0
	}
	return 10 * time.Second
}

// wirePolling sets the options of poll mode. A run that only prints has no Options.AfterPublish.
func wirePolling(o *relay.Options, cfg *config.Config, flags setup.RunOptions) {
	log := o.Logger
	options := setup.PollOptions(cfg, log)
	options.ReadOnly, options.TempDir = o.AfterPublish == nil, setup.WritableSpoolDir(cfg)
	if flags.DryRun {
		options = options.ForDryRun()
	}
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
		return nil, setup.CheckPolledTables(cfg, added)
	}
	if options.ReadOnly {
		// This run marks no rows, so it has no progress to store.
		o.OpenStore = func() (checkpoint.Store, error) { return &memoryStore{name: cfg.Name}, nil }
	}
}
