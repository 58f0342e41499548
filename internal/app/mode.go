package app

import (
	"context"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/relay"
)

// wireMode applies source.mode to options that are otherwise complete. own is the run's identity.
func wireMode(o *relay.Options, cfg, own *config.Config, f RunOptions) {
	if cfg.Source.Polls() {
		wirePolling(o, cfg)
	} else {
		wireBinlog(o, own, f)
		o.PeekCheckpoint = f.peekCheckpoint(cfg)
		o.SharedStore = cfg.Checkpoint.Store != config.StoreFile
		o.TrickleSaveInterval = trickleSaveInterval(cfg)
	}
	wireBacklog(o, cfg, wireSweeper(o, cfg, f))
	if f.Sink != SinkStdout {
		wireDeadLetterBacklog(o, cfg)
	}
	open := o.OpenStore
	o.OpenStore = func() (checkpoint.Store, error) {
		store, err := open()
		if err != nil {
			return nil, err
		}
		return modeStore{store, cfg, f}, nil
	}
}

// modeStore records source.mode in the checkpoint, and refuses a checkpoint of the other mode.
type modeStore struct {
	checkpoint.Store

	cfg   *config.Config
	flags RunOptions
}

func (s modeStore) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, err := s.Store.Load(ctx)
	if err == nil {
		err = s.flags.checkMode(s.cfg, c)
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

// checkMode returns a ConfigError if c was saved in the other mode.
func (f RunOptions) checkMode(cfg *config.Config, c *checkpoint.Checkpoint) error {
	switch {
	case c.Polling == cfg.Source.Polls():
		return nil
	case c.Polling:
		return ConfigError("this relay has been polling, so it has no binlog position; set source.mode to poll, " +
			"or stop all its instances and run: " + f.CompleteAdvice("outbox-relay switch-mode binlog"))
	}
	return ConfigError("this relay has been reading the binlog, and polling would publish its unmarked rows again; " +
		"set source.mode to binlog, or stop all its instances and run: " + f.CompleteAdvice("outbox-relay switch-mode poll"))
}

// trickleSaveInterval spares the binlog, to which each save in the MySQL store adds several kilobytes. A user who has
// shortened checkpoint.interval gets every save.
func trickleSaveInterval(cfg *config.Config) time.Duration {
	if cfg.Checkpoint.Store != config.StoreMySQL || cfg.Checkpoint.Interval < time.Second {
		return 0
	}
	return 10 * time.Second
}
