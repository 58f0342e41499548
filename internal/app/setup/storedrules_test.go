package setup

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// recordUnder routes a row of the recommended table, and describes the result.
func recordUnder(t *testing.T, rules []config.Table, aggregateType string) string {
	t.Helper()
	table := &event.Table{Schema: "app", Name: "o", HasNames: true, HasSigns: true}
	var cells []event.Cell
	for _, c := range [][2]string{
		{"id", "7"}, {"aggregate_type", aggregateType}, {"aggregate_id", "k"}, {"event_type", "E"}, {"payload", "{}"},
		{"headers", `{"source": "shop"}`}, {"idempotency_key", "once"},
	} {
		table.Columns = append(table.Columns, event.Column{Name: c[0], Type: event.ColumnVarchar, Meta: 400, Collation: 255})
		cells = append(cells, event.Cell{State: event.CellValue, Raw: []byte(c[1])})
	}

	routes, err := router.New(router.Options{Rules: Rules(&config.Config{Name: "n", Tables: rules})})
	if err != nil {
		t.Fatal(err)
	}
	binding, err := routes.Bind(table)
	if err != nil {
		return "does not fit"
	}
	var rec router.Record
	if _, err := routes.Route(binding, cells, router.Meta{}, 0, &rec); err != nil {
		return "poison"
	}
	described := rec.Topic
	for _, h := range rec.Headers {
		if h.Key == "ce_id" || h.Key == "source" || h.Key == router.RowIDHeader {
			described += fmt.Sprintf(" %s=%s", h.Key, h.Value)
		}
	}
	return described
}

func TestTheRulesOfAnEarlierReleaseKeepTheirRecords(t *testing.T) {
	t.Parallel()
	// The settings are those that release 0.11.0 stores.
	const rest = `"NullKey":"poison","Otherwise":"poison","Poison":{"Policy":"halt"}`
	const outbox, none = `{` + rest + `,"Preset":"outbox"`, `{"Key":"k",` + rest + `,"Preset":"none","Value":"v"`
	for _, c := range []struct {
		settings, aggregateType, want string
		changes                       bool
	}{
		{outbox + `}`, "order", "outbox.event.order", true},
		{outbox + `}`, "a b", "poison", true},
		{outbox + `,"Columns":{"aggregate_type":"event_type|lower"}}`, "order", "outbox.event.e", true},
		{outbox + `,"Columns":{"aggregate_type":"aggregate_type | topic"}}`, "a订单", "outbox.event.a.", true},
		{outbox + `,"Headers":[{"Name":"*","Value":"{headers}"}]}`, "order", "outbox.event.order source=shop", true},
		{
			`{"CloudEvents":{"ID":"{id}","Mode":"binary","Type":"{event_type}"},` + rest + `,"Preset":"cloudevents"}`,
			"order", "outbox.event.order ce_id=7", true,
		},
		{none + `,"Topic":"t.{aggregate_type|topic|upper}"}`, "bestätigt", "t.BEST.TIGT", true},
		{none + `,"Topic":"t.{aggregate_type}"}`, "order", "t.order", false},
	} {
		stored := rulehistory.Rules{{Table: "app.o", Settings: json.RawMessage(c.settings)}}
		if got := recordUnder(t, RestoredRules(stored), c.aggregateType); got != c.want {
			t.Errorf("%s publishes %q as %q, want %q", c.settings, c.aggregateType, got, c.want)
		}
		if got := UpgradeChanges(stored); got != c.changes {
			t.Errorf("UpgradeChanges is %v for %s", got, c.settings)
		}
	}
}

func TestStoredRulesKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	name := config.TableName{Schema: "app", Table: "o"}
	events := config.CloudEvents{Type: "{event_type}"}
	for _, c := range []struct {
		rule config.Table
		// want is the record of a row. afterRollback is what release 0.11.0 can rebuild of it.
		want, afterRollback string
	}{
		{config.Table{Preset: "outbox"}, "outbox.event.a.b source=shop", "outbox.event.a.b"},
		{
			config.Table{Preset: "outbox", Columns: map[string]string{"headers": "none"}},
			"outbox.event.a.b", "outbox.event.a.b",
		},
		{
			config.Table{Preset: "cloudevents", CloudEvents: events},
			"outbox.event.a.b ce_id=once outbox_id=7 source=shop", "outbox.event.a.b ce_id=once",
		},
		{config.Table{Preset: "none", Topic: "{aggregate_type|topic}", Key: "k", Value: "v"}, "a.b", "a.b"},
	} {
		c.rule.Table = name
		stored := StoredRules(&config.Config{Tables: []config.Table{c.rule}})
		if got := recordUnder(t, RestoredRules(stored), "a b"); got != c.want || UpgradeChanges(stored) {
			t.Errorf("%s publishes %q, want %q", stored[0].Settings, got, c.want)
		}
		if Rules(&config.Config{Tables: []config.Table{c.rule}})[0].Revision == 0 {
			t.Errorf("the hashes of %s are those of release 0.11.0", stored[0].Settings)
		}

		// Release 0.11.0 ignores the member Revised. If the rule does not fit, it tries the rule without its headers.
		stored[0].Settings = json.RawMessage(strings.Replace(string(stored[0].Settings), `"Revised"`, `"Ignored"`, 1))
		seen := RestoredRules(stored)
		if got := recordUnder(t, seen, "a b"); (got == "does not fit") != (c.rule.Preset != "none") {
			t.Errorf("release 0.11.0 expects the complete record %q from %s", got, stored[0].Settings)
		}
		seen[0].Headers = nil
		if got := recordUnder(t, seen, "a b"); got != c.afterRollback {
			t.Errorf("release 0.11.0 expects %q, want %q", got, c.afterRollback)
		}
	}
}
