package check

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// longSnapshot is the number of rows from which a snapshot takes more than a few seconds.
const longSnapshot = 200_000

// checkAddedTables warns if the snapshot of new rules would hold up the tables that a relay already publishes.
func checkAddedTables(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, stored *checkpoint.Checkpoint,
) []preflight.Item {
	added := snapshotsAhead(cfg, stored)
	if len(added) == 0 {
		return nil
	}

	// The checks of the source report its errors.
	var rows int64
	names, _ := setup.TablesNow(ctx, cfg, setup.Login(cfg), added)
	_ = setup.OnSource(ctx, cfg, func(c *binlog.Conn) error {
		for _, t := range setup.SnapshotTables(cfg, names) {
			n, err := rowscan.Examined(ctx, c.Conn, t.Name, t.Where)
			if err != nil {
				return err
			}
			rows += n
		}
		return nil
	})
	if rows < longSnapshot {
		return nil
	}

	what := fmt.Sprintf("the snapshot of the new rules reads about %d rows, and the other tables are not published "+
		"until it has finished", rows)
	way := "to keep publishing the other tables, add an entry to sources with start: snapshot, the same address and " +
		"the new rules"
	if f.Source == "" {
		way += ", and give the entry for the existing rules relay_name: " + cfg.Name
	}
	step := problem.Do(way + "; see docs/run/sources.md#adding-a-large-table")
	return []preflight.Item{areaRules.item(checks.New(checks.Warning, "long snapshot", "", what, step))}
}

// snapshotsAhead returns the new tables and patterns for whose snapshot other tables would wait. stored may be nil.
func snapshotsAhead(cfg *config.Config, stored *checkpoint.Checkpoint) (added []string) {
	if stored == nil || cfg.Source.Polls() {
		return nil
	}
	watched := func(name string) bool { return router.Watches(stored.Tables, name) }
	if !slices.ContainsFunc(setup.NamesOf(cfg), watched) {
		return nil
	}

	for _, t := range cfg.Tables {
		if awaitsSnapshot(t, stored) {
			added = append(added, setup.NameOf(t.Table))
		}
	}
	return added
}

// awaitsSnapshot reports whether a rule is new to a checkpoint, and will publish the rows that its tables have.
func awaitsSnapshot(rule config.Table, stored *checkpoint.Checkpoint) bool {
	return rule.From == config.StartSnapshot && !router.Watches(stored.Tables, setup.NameOf(rule.Table))
}

// ComingSnapshot returns a table's snapshot.where if that snapshot has yet to begin, or "". stored may be nil.
func ComingSnapshot(cfg *config.Config, table router.TableName, stored *checkpoint.Checkpoint) string {
	rules := setup.RulesCovering(cfg, table, true)
	switch {
	case len(rules) == 0, cfg.Source.Polls():
	case stored == nil && cfg.Source.Start == config.StartSnapshot, stored != nil && awaitsSnapshot(rules[0], stored):
		return rules[0].Snapshot.Where
	}
	return ""
}

// checkFirstSnapshot warns of a rule that asks for a snapshot which the first start would not take.
func checkFirstSnapshot(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) []preflight.Item {
	rule := slices.IndexFunc(cfg.Tables, func(t config.Table) bool { return t.From == config.StartSnapshot })
	startsInBinlog := !cfg.Source.Polls() && cfg.Source.Start != "" && cfg.Source.Start != config.StartSnapshot
	if stored != nil || rule < 0 || !startsInBinlog {
		return nil
	}
	if _, err := setup.ReadCheckpoint(ctx, cfg); !errors.Is(err, checkpoint.ErrNotFound) {
		return nil
	}

	const what = "the first start ignores this rule's from setting, so rows that were written before source.start will " +
		"not be published"
	step := problem.Do("set start: snapshot on this source, or remove the rule's from setting if you do not " +
		"need those rows")
	table := setup.NameOf(cfg.Tables[rule].Table)
	return []preflight.Item{areaRules.item(checks.New(checks.Warning, "no snapshot of", table, what, step))}
}
