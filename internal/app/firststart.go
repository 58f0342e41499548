package app

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/timearg"
)

// otherStoresTimeout bounds the search of stores that are not configured. A first start must not depend on them.
const otherStoresTimeout = 2 * time.Second

// firstStart returns the position of a run without a checkpoint. cfg is the run's identity.
func (f RunOptions) firstStart(
	ctx context.Context, cfg *config.Config, servers *json.RawMessage, log *slog.Logger,
) (*gtid.Set, error) {
	position, err := firstPosition(ctx, cfg, servers, log) // first, so that the search does not move "latest"
	if err != nil {
		return nil, err
	}
	if err := f.checkGrowth(ctx, cfg); err != nil {
		return nil, err
	}
	if err := f.checkOtherStores(ctx, cfg, otherStoresTimeout); err != nil {
		return nil, err
	}
	attrs := []any{"position", position.String(), "checkpoint", absoluteLocation(cfg)}
	if cfg.Source.Start == config.StartLatest {
		log.Warn("no checkpoint: starting at latest, so earlier rows are not published", attrs...)
	} else {
		log.Info("no checkpoint: starting", append(attrs, "start", cfg.Source.Start)...)
	}
	return position, nil
}

// movesWithClock reports whether source.start is an age or a time of day. Like latest, it skips rows if applied again.
func movesWithClock(start string) bool {
	today, err := timearg.Parse(start, time.Now())
	tomorrow, _ := timearg.Parse(start, time.Now().AddDate(0, 0, 1))
	return err == nil && !today.Equal(tomorrow)
}

// absoluteStart returns source.start with a time or an age in the form that binlog.StartOptions takes.
func absoluteStart(start string) string {
	if t, err := timearg.Parse(start, time.Now()); err == nil {
		return t.Format(time.RFC3339Nano)
	}
	return start
}

// checkOtherStores refuses a start at latest if the relay has a checkpoint where earlier settings would have put it.
func (f RunOptions) checkOtherStores(ctx context.Context, cfg *config.Config, timeout time.Duration) error {
	if !startSkips(cfg) || f.DryRun {
		return nil
	}
	store, c := f.newestElsewhere(ctx, cfg, timeout)
	if c == nil {
		return nil
	}
	refusal := &checkpoint.Error{
		Op: "loading checkpoint", Path: absoluteLocation(cfg),
		Err: ConfigError(fmt.Sprintf("there is none, but this relay has one in %s, and source.start: %s would "+
			"skip the rows written since", absoluteLocation(store), cfg.Source.Start)),
	}
	return refusal.Advise(moveAdvice(store, cfg)...)
}

// newestElsewhere returns the newest checkpoint of the other stores and the configuration that leads to it, or nil.
func (f RunOptions) newestElsewhere(
	ctx context.Context, cfg *config.Config, timeout time.Duration,
) (store *config.Config, newest *checkpoint.Checkpoint) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stores := f.otherStores(cfg)
	found := make([]*checkpoint.Checkpoint, len(stores))
	var wg sync.WaitGroup
	for i, store := range stores {
		wg.Go(func() { found[i], _ = ReadCheckpoint(ctx, store) }) // an error proves nothing
	}
	wg.Wait()
	for i, c := range found {
		if c != nil && (newest == nil || c.Time.After(newest.Time)) {
			store, newest = stores[i], c
		}
	}
	return store, newest
}

// otherStores returns cfg with each other store, and as if run from the directory of the configuration file.
func (f RunOptions) otherStores(cfg *config.Config) (others []*config.Config) {
	add := func(store, path string) {
		other := *cfg
		other.Checkpoint.Store, other.Checkpoint.Path = store, path
		if absoluteLocation(&other) != absoluteLocation(cfg) {
			others = append(others, &other)
		}
	}
	path := cfg.Checkpoint.Path
	add(config.StoreFile, path)
	if !filepath.IsAbs(path) {
		add(config.StoreFile, filepath.Join(filepath.Dir(cfg.File), path))
	}
	if f.Sink != SinkStdout { // printing needs no further connections
		add(config.StoreMySQL, path)
		add(config.StoreKafka, path)
	}
	return others
}

// moveAdvice says how to give up the checkpoint in the store of from, and last how to continue from it.
func moveAdvice(from, to *config.Config) problem.Steps {
	location := absoluteLocation(from)
	remove := "outbox-relay checkpoint reset --set checkpoint.store=" + from.Checkpoint.Store
	move := "outbox-relay checkpoint move --from checkpoint.store=" + from.Checkpoint.Store
	if from.Checkpoint.Store == config.StoreFile {
		remove = "rm -f " + quote.Shell(location) + " " + quote.Shell(location+".backup")
		move += " --from " + quote.Shell("checkpoint.path="+location)
	} else if to.Kafka.Delivery == config.DeliveryExactlyOnce {
		remove += " --set kafka.delivery=at-least-once"
	}
	if to.Kafka.Delivery == config.DeliveryExactlyOnce {
		move += " --from kafka.delivery=at-least-once"
	}
	steps := problem.Steps{problem.Run(problem.GiveUp, "to start afresh without those rows, remove it with", remove)}
	if from.Checkpoint.Store == to.Checkpoint.Store {
		return append(steps,
			problem.Do("to continue from it, make checkpoint.path absolute, or run in "+Absolute(filepath.Dir(to.File))))
	}
	return append(steps, problem.Run(problem.Fix, "to move it, run", move))
}

// peekCheckpoint returns relay.Options.PeekCheckpoint. It is nil if source.start repeats the binlog.
func (f RunOptions) peekCheckpoint(cfg *config.Config) func(context.Context) error {
	if s := cfg.Source.Start; s != "" && s != config.StartLatest && s != config.StartSnapshot && !movesWithClock(s) {
		return nil
	}
	return func(ctx context.Context) error {
		_, err := ReadCheckpoint(ctx, f.identity(cfg))
		if f.Sink == SinkStdout && errors.Is(err, checkpoint.ErrNotFound) {
			_, err = ReadCheckpoint(ctx, cfg)
		}
		return err
	}
}

func absoluteLocation(cfg *config.Config) string {
	if cfg.Checkpoint.Store == config.StoreFile {
		return Absolute(cfg.Checkpoint.Path)
	}
	return StoreLocation(cfg)
}

// Absolute returns the absolute form of path, or path if the working directory is unknown.
func Absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}
