package check

import (
	"testing"

	"outbox-relay/internal/problem/checks"
)

// With MySQL down, the item of a rule's schema once passed for that of a table, by its name.
func TestOnlyTheSourcesTablesShowThatRulesWereCompared(t *testing.T) {
	t.Parallel()
	schema := areaRegistry.item(checks.New(checks.OK, checks.Schema, "", ""))
	schema.Name = "tables[0].schema"
	table := checks.New(checks.OK, checks.Table, "a.b", "")
	renamed := areaSource.item(table)
	renamed.Area, renamed.Name = "any", "thing"
	if ComparesTable(schema) || ComparesTable(areaMarking.item(table)) || !ComparesTable(renamed) {
		t.Error("a reload decides by displayed names")
	}
}
