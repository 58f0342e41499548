package router_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/router"
)

func boundTo(t *testing.T, rule router.Rule, column event.Column) (*router.Router, *router.Binding) {
	t.Helper()
	r, err := router.New(router.Options{Rules: []router.Rule{rule}})
	if err != nil {
		t.Fatal(err)
	}
	b, err := r.Bind(table(varchar("k"), varchar("v"), column))
	if err != nil {
		t.Fatal(err)
	}
	return r, b
}

func TestTrueAndFalseMatchIntegersAndBits(t *testing.T) {
	t.Parallel()
	for _, column := range []event.Column{ofType("c", event.ColumnTiny, 0), ofType("c", event.ColumnBit, 1)} {
		for _, change := range []func(*router.Rule){
			func(r *router.Rule) { r.When = map[string][]string{"c": {"false"}} },
			func(r *router.Rule) { r.When = map[string][]string{"c|or:'0'": {"FALSE"}} },
			func(r *router.Rule) { r.WhenNot = map[string][]string{"c": {"True"}} },
		} {
			rule := none(change)
			r, b := boundTo(t, rule, column)
			for stored, want := range []router.Outcome{router.Routed, router.Unmatched} {
				row := []event.Cell{text("k"), text("v"), raw([]byte{byte(stored)})}
				if got, _ := r.Route(b, row, router.Meta{}, 0, &router.Record{}); got != want {
					t.Errorf("%v%v on %s %d: %s, want %s", rule.When, rule.WhenNot, column.Type, stored, got, want)
				}
			}
		}
	}
}

func TestValuesThatNoRowCanHaveAreNamed(t *testing.T) {
	t.Parallel()
	members := func(kind event.ColumnType) event.Column {
		return event.Column{Name: "c", Type: kind, Meta: 1, Collation: utf8mb4, Members: []string{"new", "é"}}
	}
	char := event.Column{Name: "c", Type: event.ColumnString, Meta: 12, Collation: utf8mb4}
	id := event.Column{Name: "c", Type: event.ColumnString, Meta: 16, Collation: event.CollationBinary}
	const uuid = "abababab-abab-abab-abab-abababababab"
	for _, c := range []struct {
		column                    event.Column
		key, possible, impossible string
	}{
		{ofType("c", event.ColumnTiny, 0), "c", "-128|127|true|" + router.Null, "128|yes|01|1.0|"},
		{event.Column{Name: "c", Type: event.ColumnLongLong, Unsigned: true}, "c", "18446744073709551615", "-1"},
		{ofType("c", event.ColumnBit, 1), "c", "0|false", "2"},
		{ofType("c", event.ColumnDecimal, 5<<8|2), "c", "1.50|-0.25", "1.5|1"},
		{ofType("c", event.ColumnDouble, 8), "c", "1|1.5|1e20", "1.0|x"},
		{ofType("c", event.ColumnDatetime, 3), "c", "2026-03-04 05:06:07.000", "2026-03-04|2026-03-04 05:06:07|null"},
		{members(event.ColumnEnum), "c", "new|é", "NEW|1|" + router.Null},
		{members(event.ColumnSet), "c", "|é|new,é", "é,new|old"},
		{char, "c", "äöü|", "true|a "},
		{char, "c|lower", "a", "A"},
		{id, "c", "0123456789abcdef", uuid},
		{id, "c|uuid", uuid, strings.ToUpper(uuid)},
		{ofType("c", event.ColumnJSON, 4), "c->$.a", `"a"|true|` + router.Null, "a"},
	} {
		for list, want := range map[string]int{c.possible: 0, c.impossible: 1} {
			for v := range strings.SplitSeq(list, "|") {
				_, b := boundTo(t, none(func(r *router.Rule) { r.When = map[string][]string{c.key: {v}} }), c.column)
				if got := b.Doubts(); len(got) != want || want == 1 && !got[0].Certain {
					t.Errorf("%s %s = %q: %v", c.column.Type, c.key, v, got)
				}
			}
		}
	}
}

func TestColumnNamesWithoutBracesAreDoubted(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]string{
		"C": "{C}", "{{c}}": "{c}", "${c}": "{c}", "c->>$.id": "{c->>$.id}", "cc": "", "c-{c}": "", "{{}}": "",
	} {
		_, b := boundTo(t, none(func(r *router.Rule) { r.Key = key }), varchar("c"))
		got := b.Doubts()
		if len(got) != min(len(want), 1) || want != "" && (got[0].Certain || !strings.HasSuffix(got[0].Text, want)) {
			t.Errorf("%s: %v", key, got)
		}
	}
	_, b := boundTo(t, none(func(r *router.Rule) { r.Topic = "topic" }), varchar("topic"))
	if got := fmt.Sprint(b.Doubts()); !strings.Contains(got, `tables[0].topic: "topic" is a constant`) {
		t.Error(got)
	}
}

func TestDoubledBracesAreQuotedAsWritten(t *testing.T) {
	t.Parallel()
	_, b := boundTo(t, none(func(r *router.Rule) { r.Key = "{{c}}" }), varchar("c"))
	if got := fmt.Sprint(b.Doubts()); !strings.Contains(got, `"{{c}}" is a constant`) {
		t.Error(got)
	}
}
