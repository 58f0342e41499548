package check

import (
	"context"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// checkEventIDs warns of CloudEvents whose id is an AUTO_INCREMENT value although their table has an idempotency_key.
// Consumers deduplicate by that id, and MySQL can assign it twice.
func checkEventIDs(ctx context.Context, cfg *config.Config) (items []preflight.Item) {
	if !slices.ContainsFunc(cfg.Tables, usesRowIDAsEventID) {
		return nil
	}
	// The checks of the source report the errors of these lookups.
	names, _ := setup.TablesNow(ctx, cfg, setup.Login(cfg), setup.NamesOf(cfg))
	_ = setup.SourceRotation(cfg).First(ctx, func(c *mysqlconn.Conn) error {
		for _, name := range names {
			table, err := router.ParseTableName(name)
			if err != nil || !slices.ContainsFunc(setup.RulesCovering(cfg, table, true), usesRowIDAsEventID) {
				continue
			}
			described, err := catalog.Describe(ctx, c, setup.ReadTimeout, catalog.TableName(table))
			if err != nil || !hasBetterEventID(described) {
				continue
			}
			items = append(items, areaRules.item(checks.New(checks.Warning, "event ids of", name,
				"the event ids are AUTO_INCREMENT values, which MySQL can reuse after a failover, a restore or a TRUNCATE; "+
					"consumers would then drop new events as duplicates",
				problem.Do(`set the rule's cloudevents.id to "{idempotency_key}"`))))
		}
		return nil
	})
	return items
}

// usesRowIDAsEventID reports whether a rule publishes CloudEvents whose id is the column id.
func usesRowIDAsEventID(t config.Table) bool {
	return t.Preset == config.PresetCloudEvents && strings.EqualFold(t.CloudEvents.ID, "{id}") && t.Columns["id"] == ""
}

// hasBetterEventID reports whether a table has an AUTO_INCREMENT id, and an idempotency_key in every row.
func hasBetterEventID(t *catalog.Table) bool {
	id, key := t.Column("id"), t.Column("idempotency_key")
	return id != nil && id.AutoIncrement && key != nil && !key.Nullable
}
