package app

import (
	"testing"

	"outbox-relay/internal/problem/checks"
	"outbox-relay/relay/preflight"
)

func TestAFailingRuleDoesNotExcuseAnotherAtItsIndex(t *testing.T) {
	t.Parallel()
	old := preflight.Item{Name: "tables[1].schema", State: preflight.Failed, Detail: "no subject a"}
	old.ID = checks.ID{Part: checks.Registry, Name: checks.Schema}
	moved, other := old, old
	moved.Name, other.Detail = "tables[2].schema", "no subject b"
	if !sameFinding(old, moved) {
		t.Error("moving a rule made its failure new")
	}
	if sameFinding(old, other) {
		t.Error("another rule's failure counts as known")
	}
}

// With MySQL down, the item of a rule's schema once passed for that of a table, by its name.
func TestOnlyTheSourcesTablesShowThatRulesWereCompared(t *testing.T) {
	t.Parallel()
	schema := areaRegistry.item(checks.New(checks.OK, checks.Schema, "", ""))
	schema.Name = "tables[0].schema"
	table := checks.New(checks.OK, checks.Table, "a.b", "")
	renamed := areaSource.item(table)
	renamed.Area, renamed.Name = "any", "thing"
	if comparesTable(schema) || comparesTable(areaMarking.item(table)) || !comparesTable(renamed) {
		t.Error("a reload decides by displayed names")
	}
}
