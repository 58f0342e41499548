package check

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
)

// snapshotLookBack exceeds the time for which MySQL keeps binlogs by default.
const snapshotLookBack = 60 * 24 * time.Hour

// checkDeletedBeforeSnapshot warns if rows were deleted from the tables that a snapshot is going to read. The search
// goes back as far as checkPatience allows, whereas the relay later reads the whole binlog. stored may be nil.
func checkDeletedBeforeSnapshot(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, stored *checkpoint.Checkpoint,
) []preflight.Item {
	var added []string
	for _, t := range cfg.Tables {
		if stored == nil && cfg.Source.Start == config.StartSnapshot || stored != nil && awaitsSnapshot(t, stored) {
			added = append(added, setup.NameOf(t.Table))
		}
	}
	if len(added) == 0 || cfg.Source.Polls() {
		return nil
	}

	added = inspect.Gaps{Config: cfg, Flags: f}.NotInherited(ctx, added)
	ofAdded := *cfg
	ofAdded.Tables = slices.DeleteFunc(slices.Clone(cfg.Tables), func(t config.Table) bool {
		return !slices.Contains(added, setup.NameOf(t.Table))
	})
	search := &poll.VanishedSearch{AnyDelete: true}
	found := searchOnPrimary(ctx, &ofAdded, search, time.Now().Add(-snapshotLookBack))
	if found.Rows == 0 {
		return nil
	}

	what := fmt.Sprintf("the snapshot cannot see the rows that were deleted from %s (the binlog has at least %d, "+
		"the last at %s); the relay will report a possible loss unless Kafka has them",
		found.Table, found.Rows, quote.UTC(found.At))
	way := "if no other publisher has sent those rows, run outbox-relay fix after the snapshot, which publishes them " +
		"after the newer rows"
	if stored == nil {
		way += "; to publish them in order, set source.start to earliest or to a time instead"
	}
	result := checks.New(checks.Warning, "deleted rows of", found.Table.String(), what, problem.Do(way))
	return []preflight.Item{areaRules.item(result)}
}
