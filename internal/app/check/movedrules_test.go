package check

import (
	"testing"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
)

func TestOnlyThePreviousSourceOfAMovedRuleIsNoWarning(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		state       checks.State
		name, table string
		kept        int
	}{
		{checks.Warning, checks.Pollers, "app_1.o", 0},
		{checks.Warning, checks.OldRowsOf, "app_1.o", 0},
		{checks.Failed, checks.Pollers, "app_1.o", 1},
		{checks.Warning, checks.Pollers, "shop.o", 1},
		{checks.Warning, checks.SnapshotOf, "app_1.o", 1},
	} {
		items := []preflight.Item{areaSource.item(checks.New(c.state, c.name, c.table, "detail"))}
		if kept := withoutTracesOfPreviousSource(items, []string{"app_%.o"}); len(kept) != c.kept {
			t.Errorf("%+v: %d items are kept", c, len(kept))
		}
	}
}
