package check

import (
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// Some applications delete each outbox row in the transaction that inserts it. Advice about the rows that such a table
// keeps is noise: there is nothing to clean up, and a snapshot has nothing to put in order. A new table is empty too,
// and needs that advice, so the advice is left out only if the binlog shows such a transaction.

// keepsNoRows reports whether a table, or every table of a pattern, is empty because its rows are deleted by the
// transactions that insert them. It returns false if it cannot tell.
func keepsNoRows(ctx context.Context, cfg *config.Config, table router.TableName) bool {
	one := *cfg
	one.Tables = nil
	for _, rule := range setup.RulesCovering(cfg, table, true) {
		rule.Table = config.TableName{Schema: table.Schema, Table: table.Name}
		one.Tables = append(one.Tables, rule)
	}
	rows, err := inspect.OutboxReader(ctx, &one)
	if err != nil {
		return false
	}

	scan := outboxread.Scan{Last: 1, ConnCache: new(outboxread.ConnCache)}
	defer scan.ConnCache.Close()
	stop := func(*outboxread.Row) error { return errors.New("the table has a row") }
	for _, t := range rows.Tables {
		t.OrderBy = "" // the column may have no index
		if _, err := rows.ReadTable(ctx, &t, outboxread.Selection{}, scan, stop); err != nil {
			return false
		}
	}

	lasting := func(*event.Table) bool { return false }
	found, _ := FindVanished(ctx, &one, time.Now().Add(-checkLookBack), checkPatience, lasting)
	return found.Rows > 0
}

// withoutOrderOfEmptyTables removes the warning about the order of a snapshot for each table that keeps no rows.
func withoutOrderOfEmptyTables(ctx context.Context, items []preflight.Item, cfg *config.Config) []preflight.Item {
	ctx, cancel := context.WithTimeout(ctx, checkPatience)
	defer cancel()
	return slices.DeleteFunc(items, func(i preflight.Item) bool {
		table, err := router.ParseTableName(i.ID.Subject)
		unordered := i.ID.Is(checks.Source, checks.SnapshotOf) && i.State == preflight.Warning
		return unordered && err == nil && keepsNoRows(ctx, cfg, table)
	})
}

// WithoutNeedlessCleanups removes from the results of Recommend the cleanup of each table that keeps no rows. A rule
// that several sources share keeps its recommendation if one of them needs it.
func WithoutNeedlessCleanups(ctx context.Context, all []Recommendation) (needed []Recommendation) {
	ctx, cancel := context.WithTimeout(ctx, checkPatience)
	defer cancel()
	for _, r := range all {
		r.Under = slices.DeleteFunc(slices.Clone(r.Under), func(under string) bool {
			needs := func(c cleanupOf) bool { return c.under == under && !keepsNoRows(ctx, c.source, c.table) }
			return len(r.cleanups) > 0 && !slices.ContainsFunc(r.cleanups, needs)
		})
		if len(r.Under) > 0 {
			needed = append(needed, r)
		}
	}
	return needed
}
