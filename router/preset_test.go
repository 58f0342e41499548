package router_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/router"
)

// optionalColumn is a column that a table may have beside those that the presets need, with its value in one row.
type optionalColumn struct {
	event.Column

	cell event.Cell
}

func notNull(c event.Column) event.Column {
	c.Nullable = false
	return c
}

// presetRow returns a table with the columns that the presets need and some others, and one row of it.
func presetRow(aggregateType string, others ...optionalColumn) (*event.Table, []event.Cell) {
	t := table(varchar("id"), varchar("aggregate_type"), varchar("aggregate_id"), varchar("event_type"),
		varchar("payload"))
	cells := []event.Cell{text("7"), text(aggregateType), text("k"), text("E"), text("{}")}
	for _, c := range others {
		t.Columns, cells = append(t.Columns, c.Column), append(cells, c.cell)
	}
	return t, cells
}

func TestPresetsAdaptToTheTable(t *testing.T) {
	t.Parallel()
	type columns = []optionalColumn
	type names = map[string]string
	var (
		key         = optionalColumn{notNull(varchar("idempotency_key")), text("once")}
		nullableKey = optionalColumn{varchar("idempotency_key"), null}
		binaryKey   = optionalColumn{notNull(varbinary("idempotency_key")), text("\xff")}
		inJSON      = optionalColumn{ofType("headers", event.ColumnJSON, 4), raw(jsonDocument(member{"source", "shop"}))}
		inText      = optionalColumn{varchar("HEADERS"), text(`{"source": "shop"}`)}
		metadata    = optionalColumn{varchar("metadata"), text(`{"tenant": "acme"}`)}
	)
	spread := []router.HeaderRule{{Name: "*", Value: "{headers}"}}
	cloudEvents := func(id string, renamed names) router.Rule {
		return router.Rule{
			Preset: "cloudevents", Columns: renamed, CloudEvents: &router.CloudEvents{ID: id, Source: "/s", Type: "E"},
		}
	}

	for name, c := range map[string]struct {
		rule    router.Rule
		columns columns
		want    string // the headers that depend on the table
	}{
		"the recommended table": {columns: columns{inJSON, key}, want: `idempotency_key="once" source="shop"`},
		"headers as text":       {columns: columns{inText}, want: `outbox_id="7" source="shop"`},
		"headers as bytes":      {columns: columns{{varbinary("headers"), text("\xac\xed")}}, want: `outbox_id="7"`},
		"headers as a number": {
			columns: columns{{ofType("headers", event.ColumnLong, 0), integer(3)}}, want: `outbox_id="7"`,
		},
		"a key that may be NULL": {columns: columns{nullableKey}, want: `idempotency_key=NULL outbox_id="7"`},
		"the rule spreads the column": {
			rule: router.Rule{Headers: spread}, columns: columns{inJSON}, want: `outbox_id="7" source="shop"`,
		},
		"the rule reads a member": {
			rule:    router.Rule{Headers: []router.HeaderRule{{Name: "from", Value: "{headers->>$.source}"}}},
			columns: columns{inJSON}, want: `outbox_id="7" from="shop"`,
		},
		"turned off": {
			rule: router.Rule{Columns: names{"headers": "none", "outbox_id": "none"}}, columns: columns{inJSON},
		},
		"other columns": {
			rule:    router.Rule{Columns: names{"headers": "metadata", "id": "aggregate_id"}},
			columns: columns{inJSON, metadata}, want: `outbox_id="k" tenant="acme"`,
		},
		"members with the names of other headers": {
			columns: columns{nullableKey, {varchar("headers"), text(`{"outbox_id": "x", "idempotency_key": "own"}`)}},
			want:    `idempotency_key=NULL outbox_id="7" idempotency_key="own"`,
		},
		"such members, if the rule asks for them": {
			rule:    router.Rule{Headers: spread},
			columns: columns{{varchar("headers"), text(`{"outbox_id": "x"}`)}}, want: `outbox_id="7" outbox_id="x"`,
		},
		"a member with the name of the event's id": {
			rule: cloudEvents("", nil), columns: columns{{varchar("headers"), text(`{"ce_id": "x"}`)}}, want: `ce_id="7"`,
		},
		"no preset": {
			rule: router.Rule{Preset: "none", Topic: "t", Key: "k", Value: "v"}, columns: columns{inJSON},
		},

		"an event with a key": {
			rule: cloudEvents("", nil), columns: columns{key, inJSON}, want: `ce_id="once" outbox_id="7" source="shop"`,
		},
		"an event without a key":         {rule: cloudEvents("", nil), want: `ce_id="7"`},
		"an event whose key may be NULL": {rule: cloudEvents("", nil), columns: columns{nullableKey}, want: `ce_id="7"`},
		"an event with a binary key":     {rule: cloudEvents("", nil), columns: columns{binaryKey}, want: `ce_id="7"`},
		"an event with a converted key": {
			rule:    cloudEvents("", names{"idempotency_key": "idempotency_key|hex"}),
			columns: columns{binaryKey}, want: `ce_id="ff" outbox_id="7"`,
		},
		"an event with a chosen id": {rule: cloudEvents("{id}", nil), columns: columns{key}, want: `ce_id="7"`},
		"an event with a chosen column": {
			rule: cloudEvents("", names{"id": "aggregate_id"}), columns: columns{key}, want: `ce_id="k"`,
		},
	} {
		c.rule.Table = "app.t"
		tbl, cells := presetRow("order", c.columns...)
		got := slices.DeleteFunc(showHeaders(t, mustRoute(t, tbl, cells, c.rule).Headers), func(h string) bool {
			name, _, _ := strings.Cut(h, "=")
			fixed := []string{"id", "event_type", "aggregate_type", router.PositionHeader}
			return slices.Contains(fixed, name) || strings.HasPrefix(name, "ce_") && name != "ce_id"
		})
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestAnotherRuleDoesNotTakeTheHeadersAway(t *testing.T) {
	t.Parallel()
	tbl, cells := presetRow("order", optionalColumn{varchar("headers"), text(`{"source": "shop"}`)})
	rec := mustRoute(t, tbl, cells,
		router.Rule{Table: "app.t", Value: "{headers}", When: map[string][]string{"event_type": {"Other"}}},
		router.Rule{Table: "app.t"})
	if got := showHeaders(t, rec.Headers); !slices.Contains(got, `source="shop"`) {
		t.Errorf("got %s", got)
	}
}

func TestTheTopicOfAPresetKeepsTypesApart(t *testing.T) {
	t.Parallel()
	for aggregateType, want := range map[string]string{
		"order": "order", `App\Models\Order`: "App.Models.Order", "Shop::Order": "Shop.Order", "a → b": "a.b",
		"订单": "", "주문": "", "Bestätigung": "", "cafe\u0301": "", "order٣": "", "order²": "",
	} {
		for _, rule := range []router.Rule{
			{}, {Preset: "cloudevents"}, {Topic: "outbox.event.{aggregate_type|topic}"},
			{Columns: map[string]string{"aggregate_type": "aggregate_type|or:'x'"}},
		} {
			rule.Table = "app.t"
			tbl, cells := presetRow(aggregateType)
			if want != "" {
				if got := mustRoute(t, tbl, cells, rule).Topic; got != "outbox.event."+want {
					t.Errorf("%q goes to %s with %+v", aggregateType, got, rule)
				}
			} else if p, rec := poisoned(t, tbl, cells, rule); p.Reason != router.ReasonInvalidFilter || rec.Topic != "" {
				t.Errorf("%q is poison for the reason %s, with the topic %q", aggregateType, p.Reason, rec.Topic)
			}
		}
	}
}

func TestATableWhoseNameHasNoTopicIsRefused(t *testing.T) {
	t.Parallel()
	tbl, _ := presetRow("order")
	tbl.Name = "订单"
	err := bind(t, tbl, router.Rule{Table: "app.订单", Topic: "events.{@table|topic}"})
	if unsuitable, ok := errors.AsType[*router.KindError](err); !ok || unsuitable.Column != "@table" {
		t.Errorf("got %v", err)
	}
}
