package fix

import (
	"context"
	"strings"
	"testing"

	"outbox-relay/internal/problem/loss"
)

// tenantWorld has some tables that match every pattern.
type tenantWorld struct {
	*world

	tables []string
}

func (w tenantWorld) Tables(context.Context, string) ([]string, error) { return w.tables, nil }

func TestALossOfAPatternNeedsARuleForEachOfItsTables(t *testing.T) {
	for name, c := range map[string]struct{ rules, tables, lacking string }{
		"the pattern is back":       {rules: "app_%.o", tables: "app_1.o app_2.o"},
		"each table has a rule":     {rules: "app_1.o app_2.o", tables: "app_1.o app_2.o"},
		"one table has none":        {rules: "app_1.o", tables: "app_1.o app_2.o", lacking: "app_2.o"},
		"the account sees no table": {rules: "app_1.o", lacking: "app_%.o"},
	} {
		w := tenantWorld{new(world), strings.Fields(c.tables)}
		w.stored.Tables = strings.Fields(c.rules)
		pr := &problemRun{Job: &Job{Source: w}}

		err := pr.requireRules(t.Context(), loss.Loss{Reason: loss.UnwatchedTable, Open: true, Tables: []string{"app_%.o"}})
		if (err != nil) != (c.lacking != "") || err != nil && !strings.Contains(err.Error(), c.lacking) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
