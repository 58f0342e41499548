package check

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Two edits change no record, so comparing rows cannot show them: removing a table's rules, and shortening a retention.

// removedTables warns of the tables that the previous rules cover and those of cfg do not. That is also how tenants
// lose rows while their tables are renamed one by one. A table that was dropped or renamed gets no warning.
func removedTables(ctx context.Context, cfg *config.Config, previous []string) (results []checks.Result) {
	for _, name := range previous {
		table, err := router.ParseTableName(name)
		if err != nil || slices.Contains(setup.NamesOf(cfg), name) {
			continue
		}

		left, err := inspect.TablesWithoutRule(ctx, cfg, table)
		if err != nil {
			results = append(results, notCompared(name, "edit", err))
		} else if len(left) > 0 {
			what := fmt.Sprintf("removing this rule leaves %s without a rule, such as %s; this source will not publish "+
				"their new rows", quote.Count(len(left), "table"), router.TableName(left[0]))
			step := problem.Do("keep the rule if those tables are still written to or have yet to be renamed; " +
				"see docs/build/rules.md#removing-a-table")
			results = append(results, checks.New(checks.Warning, "removed rule", name, what, step))
		}
	}
	return results
}

// shorterRetentions warns of the tables whose published rows would be deleted sooner than before. history may be nil.
func shorterRetentions(cfg *config.Config, history *rulehistory.History) (results []checks.Result) {
	if history == nil {
		return nil
	}

	for _, now := range inspect.Retentions(cfg) {
		at := slices.IndexFunc(history.Retentions, func(old rulehistory.Retention) bool {
			overlaps := router.Watches([]string{old.Table}, now.Table) || router.Watches([]string{now.Table}, old.Table)
			return overlaps && now.Millis < old.Millis
		})
		if at < 0 {
			continue
		}

		what := fmt.Sprintf("the edit shortens after_publish.retention from %s to %s; the relay will also delete the "+
			"published rows that the table already has", history.Retentions[at], now)
		step := problem.Do("a deleted row can be published again only while the binlog has it, so check the value's unit")
		results = append(results, checks.New(checks.Warning, "shorter retention of", now.Table, what, step))
	}
	return results
}
