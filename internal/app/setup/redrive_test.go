package setup

import (
	"testing"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/support/stable"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// historyOf returns a history in which every list of rules but the last ended at the given time.
func historyOf(ended time.Time, periods ...[]config.Table) *rulehistory.History {
	if len(periods) == 0 {
		return nil
	}

	h := &rulehistory.History{}
	for _, tables := range periods {
		p := rulehistory.Period{End: &rulehistory.Boundary{At: ended.UnixMilli()}}
		for _, t := range tables {
			settings := map[string]any{"When": t.When, "Schema": t.Schema, "Headers": t.Headers, "Timestamp": t.Timestamp}
			p.Rules = append(p.Rules, rulehistory.Rule{Table: NameOf(t.Table), Settings: stable.JSON(settings)})
		}
		h.Periods = append(h.Periods, p)
	}
	h.Periods[len(periods)-1].End = nil
	return h
}

func TestADeadLetterNeverGetsTheSchemaOfAnotherRule(t *testing.T) {
	t.Parallel()
	rule := func(table, kind, version string) config.Table {
		return config.Table{
			Table: config.TableName{Schema: "app", Table: table}, When: map[string][]string{"kind": {kind}},
			Schema: config.ValueSchema{Format: "avro", Version: version},
		}
	}
	a, b, other := rule("o", "a", "1"), rule("o", "b", "2"), rule("other", "a", "9")
	newerA, likeA, withHeaders, timedB := rule("o", "a", "3"), rule("o", "c", "1"), a, b
	withHeaders.Headers = []config.Header{{Name: "*", Value: "{headers}"}}
	timedB.Timestamp = "at"
	type rules = []config.Table
	written, refused := time.UnixMilli(1.8e12), ""

	// The dead letter has the index 0.
	for name, c := range map[string]struct {
		history       []rules
		current       rules
		changedBefore bool // the rules changed before the dead letter's timestamp
		forgotten     bool
		wantVersion   string
	}{
		"unchanged":                {history: []rules{{a, b}}, current: rules{a, b}, wantVersion: "1"},
		"swapped":                  {history: []rules{{a, b}, {b, a}}, current: rules{b, a}, wantVersion: refused},
		"swapped only in the file": {history: []rules{{a, b}}, current: rules{b, a}, wantVersion: "1"},
		"its rule was removed":     {history: []rules{{a, b}, {b}}, current: rules{b}, wantVersion: refused},
		"removed only in the file": {history: []rules{{a, b}}, current: rules{b}, wantVersion: refused},
		"no rule is left":          {history: []rules{{a}}, current: rules{other}, wantVersion: refused},
		"its version was corrected": {
			history: []rules{{a, b}, {newerA, b}}, current: rules{newerA, b}, wantVersion: "3",
		},
		"its only rule was rewritten": {history: []rules{{a}, {b}}, current: rules{b}, wantVersion: "2"},
		"swapped, with the same schema": {
			history: []rules{{a, likeA}, {likeA, a}}, current: rules{likeA, a}, wantVersion: "1",
		},
		"no history, one schema":  {current: rules{other, a}, wantVersion: "1"},
		"no history, two schemas": {current: rules{a, b}, wantVersion: refused},
		"its period is forgotten": {
			history: []rules{{b, a}}, current: rules{b, a}, forgotten: true, wantVersion: refused,
		},
		"an upgrade added headers": {
			history: []rules{{a, b}, {withHeaders, b}}, current: rules{withHeaders, b}, wantVersion: "1",
		},
		"another table came first": {
			history: []rules{{a, b}, {other, b, a}}, current: rules{other, b, a}, wantVersion: "1",
		},
		"swapped before it was written": {
			history: []rules{{a, b}, {b, a}}, current: rules{b, a}, changedBefore: true, wantVersion: "2",
		},
		"a column may have postdated it": {
			history: []rules{{a, timedB}, {timedB, a}}, current: rules{timedB, a}, changedBefore: true, wantVersion: refused,
		},
	} {
		changed := written.Add(time.Hour)
		if c.changedBefore {
			changed = written.Add(-time.Hour)
		}
		history := historyOf(changed, c.history...)
		if c.forgotten {
			history.ForgottenUntil = &rulehistory.Boundary{At: changed.UnixMilli()}
		}

		rec := &router.Record{Table: "app.o", TimestampMillis: written.UnixMilli()}
		got := refused
		index, doubt := ruleOfDeadLetter(&config.Config{Tables: c.current}, history, rec)
		if doubt == "" {
			got = c.current[index].Schema.Version
		}
		if got != c.wantVersion {
			t.Errorf("%s: got version %q, want %q: %s", name, got, c.wantVersion, doubt)
		}
	}
}
