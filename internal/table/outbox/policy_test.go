package outbox

import (
	"testing"

	"outbox-relay/internal/mysql/catalog"
)

func TestFirstRuleThatCanMatchSetsThePolicy(t *testing.T) {
	rules := Rules{
		{Table: catalog.TableName{Schema: "app", Name: "kept"}},
		{
			Table: catalog.TableName{Schema: "app", Name: "%"}, Policy: Policy{Action: Delete},
			When: map[string][]string{"kind": {"a"}}, WhenNot: map[string][]string{"@table": {"offsets"}},
		},
	}
	for name, want := range map[string]Action{"kept": None, "offsets": None, "events": Delete} {
		got, watched := rules.PolicyOf(catalog.TableName{Schema: "app", Name: name}, false)
		if got.Action != want || !watched {
			t.Errorf("%s: action %d, want %d; watched: %t", name, got.Action, want, watched)
		}
	}
}
