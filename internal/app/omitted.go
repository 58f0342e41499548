package app

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/loss"
	"outbox-relay/internal/support/timearg"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// startSkips reports whether source.start leaves out rows each time it applies, as after a lost checkpoint.
func startSkips(cfg *config.Config) bool {
	return !cfg.Source.Polls() && (cfg.Source.Start == config.StartLatest || movesWithClock(cfg.Source.Start))
}

// omittedAtStart returns the possible loss of a start without a checkpoint, or nil if it leaves out nothing.
func omittedAtStart(ctx context.Context, cfg *config.Config) *loss.Loss {
	if !startSkips(cfg) {
		return nil
	}
	found := &loss.Loss{
		Reason: loss.StartLatest,
		Detail: fmt.Sprintf("there was no checkpoint, and source.start: %s left out existing rows", cfg.Source.Start),
	}
	found.To, _ = timearg.Parse(cfg.Source.Start, time.Now()) // zero for latest
	names, err := tablesNow(ctx, cfg, Login(cfg), namesOf(cfg))
	if err == nil {
		err = onSource(ctx, cfg, func(c *binlog.Conn, _ binlog.Login) (err error) {
			found.Tables, err = tablesWithRows(ctx, c, names)
			return err
		})
	}
	switch {
	case err != nil:
		found.Detail += ", if there were any: " + err.Error()
	case len(found.Tables) == 0:
		return nil
	}
	return found
}

func tablesWithRows(ctx context.Context, c *binlog.Conn, names []string) (filled []string, err error) {
	for _, name := range names {
		n, err := router.ParseTableName(name)
		if err != nil {
			return nil, err
		}
		has, err := c.Query(ctx, readTimeout, "SELECT EXISTS (SELECT 1 FROM "+sqlname.QuoteTable(n)+")")
		if err != nil && !binlog.TableMissing(err) {
			return nil, fmt.Errorf("reading %s: %w", name, err)
		}
		if has == "1" {
			filled = append(filled, name)
		}
	}
	return filled, nil
}

// withStartWarning adds a warning for as long as a lost checkpoint would skip rows.
func withStartWarning(items []preflight.Item, cfg *config.Config) []preflight.Item {
	const area = "checkpoint"
	at := slices.IndexFunc(items, func(item preflight.Item) bool { return item.Area == area })
	if !startSkips(cfg) || at < 0 {
		return items
	}
	return slices.Insert(items, at, preflight.Item{
		Area: area, Name: "source.start", State: preflight.Warning,
		Detail: cfg.Source.Start + " leaves out existing rows whenever there is no checkpoint, also after one is lost",
		Remedy: "after the first start, set source.start to snapshot, or remove it",
	})
}
