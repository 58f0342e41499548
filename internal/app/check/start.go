package check

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
)

// checkName fails if the active relay of this name has neither the tables of cfg nor those of its checkpoint, which
// may be nil.
func checkName(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) []preflight.Item {
	tables := setup.NamesOf(cfg)
	if stored != nil {
		tables = append(tables, stored.Tables...)
	}
	taken := slices.ContainsFunc(setup.SourceRotation(cfg).Servers(ctx), func(l mysqlconn.Login) bool {
		c, err := mysqlconn.Dial(ctx, l)
		if err != nil { // the checks of the source report it
			return false
		}
		defer c.Close()
		other, _ := c.Query(ctx, setup.ReadTimeout, mysqlsession.OtherTablesSQL(cfg.Name, tables))
		return other == "1"
	})
	if !taken {
		return nil
	}
	remedy := "set name to a value that no other relay on this server uses"
	if stored != nil && !stored.Polling {
		remedy += ", with a new checkpoint and source.start: " + quote.Shell(stored.GTIDSet.String())
	}
	what := "another relay is active under the name " + cfg.Name + ", with other tables and another checkpoint"
	return []preflight.Item{areaRelay.item(checks.New(checks.Failed, "name", "", what, problem.Do(remedy)))}
}

// withStartWarning adds a warning for as long as a lost checkpoint would skip rows.
func withStartWarning(items []preflight.Item, cfg *config.Config) []preflight.Item {
	if !start.Skips(cfg) {
		return items
	}
	return withItem(items, preflight.Item{
		Area: "checkpoint", Name: "source.start", State: preflight.Warning,
		Detail: cfg.Source.Start + " skips the existing rows whenever there is no checkpoint, including after the " +
			"checkpoint has been lost",
		Remedy: "after the first start, remove source.start, so that the relay refuses to run if its checkpoint is lost",
	})
}

// withNewerCopy adds a warning if the checkpoint is a file that a move has left behind.
func withNewerCopy(
	ctx context.Context, items []preflight.Item, cfg *config.Config, f setup.RunOptions, c *checkpoint.Checkpoint,
) []preflight.Item {
	if cfg.Checkpoint.Store != config.StoreFile || cfg.Source.Polls() {
		return items
	}
	newer := start.FindNewer(ctx, cfg, f, c, start.OtherStoresTimeout)
	if newer == nil {
		return items
	}
	return withItem(items, areaCheckpoint.item(checks.New(checks.Warning, "other store", "", newer.What, newer.Steps...)))
}

// withReview adds a warning if the next start would list a lost checkpoint or a restored server. c may be nil.
func withReview(
	ctx context.Context, items []preflight.Item, cfg *config.Config, f setup.RunOptions, c *checkpoint.Checkpoint,
) []preflight.Item {
	name, first := "restored server", c == nil
	if first {
		if cfg.Source.Polls() || start.Skips(cfg) || cfg.Source.Start == "" {
			return items
		}
		if _, err := setup.ReadCheckpoint(ctx, cfg); !errors.Is(err, checkpoint.ErrNotFound) {
			return items
		}
		if left := start.FindLeftover(ctx, cfg, f, start.OtherStoresTimeout); left != nil {
			if left.Refuses { // the position has failed for it
				return items
			}
			return withItem(items, areaCheckpoint.item(checks.New(checks.Warning, "other store", "", left.What, left.Steps...)))
		}
		name, c = "lost checkpoint", &checkpoint.Checkpoint{GTIDSet: new(gtid.Set)}
	}
	reviewer := start.Reviewer{Config: cfg, Flags: f}
	found := reviewer.Review(ctx, c, first)
	if found != nil && first && cfg.Source.Start != config.StartSnapshot { // only now is the search worth its time
		search, cancel := context.WithTimeout(ctx, setup.ReadTimeout)
		defer cancel()
		position, err := setup.FirstPosition(search, cfg, new(json.RawMessage), slog.New(slog.DiscardHandler))
		if err != nil {
			return items
		}
		found = reviewer.Review(ctx, &checkpoint.Checkpoint{GTIDSet: position}, true)
	}
	if found == nil {
		return items
	}
	return withItem(items, areaCheckpoint.item(checks.New(checks.Warning, name, "", found.What, found.Steps...)))
}
