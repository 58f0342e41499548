package start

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
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/timearg"
)

// OtherStoresTimeout bounds the search of stores that are not configured. A first start must not depend on them.
const OtherStoresTimeout = 2 * time.Second

// First returns the position of a run without a checkpoint. cfg is the run's identity.
func First(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, servers *json.RawMessage, log *slog.Logger,
) (*gtid.Set, error) {
	position, err := setup.FirstPosition(ctx, cfg, servers, log) // first, so that the search does not move "latest"
	if err != nil {
		return nil, err
	}
	if err := CheckGrowth(ctx, cfg, f); err != nil {
		return nil, err
	}
	if err := CheckOtherStores(ctx, cfg, f, OtherStoresTimeout); err != nil {
		return nil, err
	}
	attrs := []any{"position", position.String(), "checkpoint", setup.AbsoluteLocation(cfg)}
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

// CheckOtherStores refuses a start at latest if the relay has a checkpoint where earlier settings would have put it.
func CheckOtherStores(ctx context.Context, cfg *config.Config, f setup.RunOptions, timeout time.Duration) error {
	if !Skips(cfg) || f.DryRun {
		return nil
	}
	store, c := NewestElsewhere(ctx, cfg, f, timeout)
	if c == nil {
		return nil
	}
	refusal := &checkpoint.Error{
		Op: "loading checkpoint", Path: setup.AbsoluteLocation(cfg),
		Err: setup.ConfigError(fmt.Sprintf("there is none, but this relay has one in %s, and source.start: %s would "+
			"skip the rows written since", setup.AbsoluteLocation(store), cfg.Source.Start)),
	}
	return refusal.Advise(moveAdvice(store, cfg)...)
}

// NewestElsewhere returns the newest checkpoint of the other stores and the configuration that leads to it, or nil.
func NewestElsewhere(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, timeout time.Duration,
) (store *config.Config, newest *checkpoint.Checkpoint) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stores := otherStores(cfg, f)
	found := make([]*checkpoint.Checkpoint, len(stores))
	var wg sync.WaitGroup
	for i, store := range stores {
		wg.Go(func() { found[i], _ = setup.ReadCheckpoint(ctx, store) }) // an error proves nothing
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
func otherStores(cfg *config.Config, f setup.RunOptions) (others []*config.Config) {
	add := func(store, path string) {
		other := *cfg
		other.Checkpoint.Store, other.Checkpoint.Path = store, path
		if setup.AbsoluteLocation(&other) != setup.AbsoluteLocation(cfg) {
			others = append(others, &other)
		}
	}
	path := cfg.Checkpoint.Path
	add(config.StoreFile, path)
	if !filepath.IsAbs(path) {
		add(config.StoreFile, filepath.Join(filepath.Dir(cfg.File), path))
	}
	if f.Sink != setup.SinkStdout { // printing needs no further connections
		add(config.StoreMySQL, path)
		add(config.StoreKafka, path)
	}
	return others
}

// moveAdvice says how to give up the checkpoint in the store of from, and last how to continue from it.
func moveAdvice(from, to *config.Config) problem.Steps {
	location := setup.AbsoluteLocation(from)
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
			problem.Do("to continue from it, make checkpoint.path absolute, or run in "+setup.Absolute(filepath.Dir(to.File))))
	}
	return append(steps, problem.Run(problem.Fix, "to move it, run", move))
}

// PeekCheckpoint returns relay.Options.PeekCheckpoint. It is nil if source.start repeats the binlog.
func PeekCheckpoint(cfg *config.Config, f setup.RunOptions) func(context.Context) error {
	if s := cfg.Source.Start; s != "" && s != config.StartLatest && s != config.StartSnapshot && !movesWithClock(s) {
		return nil
	}
	return func(ctx context.Context) error {
		_, err := setup.ReadCheckpoint(ctx, f.Identity(cfg))
		if f.Sink == setup.SinkStdout && errors.Is(err, checkpoint.ErrNotFound) {
			_, err = setup.ReadCheckpoint(ctx, cfg)
		}
		return err
	}
}
