package check

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/table/rulehistory"
)

// ranWith returns the checkpoint of a relay that has run with a configuration. It needs no server.
func ranWith(t *testing.T, cfg *config.Config) *checkpoint.Checkpoint {
	t.Helper()
	history := inspect.RuleHistory(cfg)
	history.Contents = func(context.Context, []string) map[string]rulehistory.Content { return nil }
	history.Unread = nil
	stored := &checkpoint.Checkpoint{GTIDSet: new(gtid.Set)}
	stored.RuleHistory = history.Continue(t.Context(), stored, time.Now())
	stored.Tables = slices.Compact(setup.NamesOf(cfg))
	return stored
}

func TestAShorterRetentionIsReported(t *testing.T) {
	t.Parallel()
	rule := func(table, action, retention string) *config.Config {
		cleanup := settings{"action": action}
		if retention != "" {
			cleanup["retention"] = retention
		}
		source := settings{"address": "127.0.0.1:1", "user": "relay"}
		return loadRule(t, source, settings{"table": table, "after_publish": cleanup})
	}

	day := rule("a.o", "delete", "24h")
	for name, c := range map[string]struct {
		before, after *config.Config
		want          string
	}{
		"a wrong unit":  {day, rule("a.o", "delete", "24m"), "from 24h to 24m0s;"},
		"none at all":   {day, rule("a.o", "delete", ""), "from 24h to 0s;"},
		"marked rows":   {rule("a.o", "mark", "48h"), rule("a.o", "mark", "1h"), "from 48h to 1h;"},
		"to a pattern":  {day, rule("a.%", "delete", "1h"), "from 24h to 1h;"},
		"to a list":     {rule("a.%", "delete", "24h"), rule("a.o", "delete", "1h"), "from 24h to 1h;"},
		"the same":      {day, day, ""},
		"a longer one":  {day, rule("a.o", "delete", "25h"), ""},
		"kept for ever": {day, rule("a.o", "mark", ""), ""},
		"another table": {day, rule("a.p", "delete", "1h"), ""},
	} {
		var got string
		for _, r := range shorterRetentions(c.after, rulehistory.Decode(ranWith(t, c.before).RuleHistory)) {
			got += r.What
		}
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestARuleThatNoRowMatchesIsNotTakenForHarmless(t *testing.T) {
	t.Parallel()
	refunds := settings{"when": settings{"event_type": "Refund"}}
	for name, c := range map[string]struct {
		before, after settings
		edit          inspect.RuleEdit
		want          string
	}{
		"a matching row":    {nil, settings{"key": "{id}"}, inspect.RuleEdit{}, "ok: the edit changes no record of 1"},
		"only the old form": {nil, refunds, inspect.RuleEdit{}, "warning: the edit turns 1 of 1"},
		"an edited rule":    {nil, nil, inspect.RuleEdit{Before: 1, After: 1}, "no row was found that matches rule 2"},
		"a removed rule":    {nil, nil, inspect.RuleEdit{Before: 1, After: -1}, "matches the former rule 2"},
		"no rule matches":   {refunds, refunds, inspect.RuleEdit{}, "no row was found that matches rule 1"},
	} {
		comparison := comparisonOf(t, c.before, c.after)
		comparison.untried = []inspect.RuleEdit{c.edit}
		if got := described(t, comparison, sampleRow(1)); len(got) != 1 || !strings.Contains(got[0], c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
