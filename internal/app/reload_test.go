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
