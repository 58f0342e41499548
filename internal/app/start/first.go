package start

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/support/timearg"
)

// First returns the position of a run without a checkpoint. cfg is the run's identity.
func First(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, servers *json.RawMessage, log *slog.Logger,
) (*gtid.Set, error) {
	position, err := setup.FirstPosition(ctx, cfg, servers, log) // first, so that the search does not move "latest"
	if errors.As(err, new(setup.ConfigError)) || errors.As(err, new(*binlog.SourceError)) {
		// With its checkpoint, the relay would need no usable source.start.
		return nil, cmp.Or(CheckOtherStores(ctx, cfg, f, OtherStoresTimeout), err)
	}
	if err != nil {
		return nil, err
	}

	if err := CheckGrowth(ctx, cfg, f); err != nil {
		return nil, err
	}
	if left := FindLeftover(ctx, cfg, f, OtherStoresTimeout); left != nil {
		if left.Refuses {
			return nil, left.refusal(cfg)
		}
		log.Warn("no checkpoint: ignoring an old one in another store", "reason", left.What)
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

// MaySkipRows reports whether applying source.start at a later time, as at a takeover without a checkpoint, can skip
// rows. Otherwise it reads the binlog again from a fixed position.
func MaySkipRows(cfg *config.Config) bool {
	s := cfg.Source.Start
	return s == "" || s == config.StartLatest || s == config.StartSnapshot || movesWithClock(s)
}
