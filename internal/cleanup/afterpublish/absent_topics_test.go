package afterpublish

import (
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/router"
)

func TestWhichRowsAnAbsentTopicKeeps(t *testing.T) {
	type rules = []router.Rule
	const deleted, unknown = "-", ""
	when := func(column, value string) map[string][]string { return map[string][]string{column: {value}} }
	to := func(topic string) rules { return rules{{Topic: topic}} }

	// The row has the kind 7, and the topic t7 is absent.
	for name, c := range map[string]struct {
		present, earlier rules
		afterChange      bool
		topic, route     string
	}{
		"its topic":                {present: to("t{kind}"), topic: "t7", route: "`kind` = 7"},
		"another topic":            {present: to("u{kind}"), topic: deleted},
		"an earlier rule's":        {present: to("u"), earlier: to("t7"), topic: "t7", route: "TRUE"},
		"written after that rule":  {present: to("u"), earlier: to("t7"), afterChange: true, topic: deleted},
		"its column was dropped":   {present: to("u"), earlier: to("t{gone}"), topic: unknown},
		"a condition's was":        {present: to("u"), earlier: rules{{Topic: "v", When: when("gone", "1")}}, topic: deleted},
		"no rule":                  {topic: unknown},
		"a rule that ignores it":   {present: rules{{Topic: "t7", When: when("kind", "8")}, {Topic: "u"}}, topic: deleted},
		"the first rule that fits": {present: rules{{Topic: "u", When: when("kind", "7")}, {Topic: "t7"}}, topic: deleted},
		"a preset with other columns": {
			present: rules{{Columns: map[string]string{"aggregate_type": "kind"}}}, topic: deleted,
		},
		"a condition that marking changes": {
			present: rules{{Topic: "u", When: when("status", "1")}, {Topic: "t7"}}, topic: "t7", route: "TRUE",
		},
	} {
		columns := &event.Table{Schema: "app", Name: "o", HasNames: true, HasSigns: true}
		r := &binlog.Row{Table: columns}
		for i, name := range []string{"event_id", "kind", "status"} {
			columns.Columns = append(columns.Columns, event.Column{Name: name, Type: event.ColumnTiny, PrimaryKey: i == 0})
			r.Cells = append(r.Cells, event.Cell{State: event.CellValue, Raw: []byte{[]byte{5, 7, 1}[i]}})
		}
		table := tableWith(retains)
		table.Columns, table.Status = columns.Columns, &columns.Columns[2]

		o, written := options(), time.Now()
		for _, era := range []rules{c.present, c.earlier} {
			for i := range era {
				era[i].Table = "app.%"
			}
			o.Eras = append(o.Eras, cleanup.RulePeriod{Routes: router.Options{Rules: era}})
		}
		o.Eras[1].Until = written
		if c.afterChange {
			written = written.Add(time.Second)
		}

		topic, route := deleted, ""
		routes := o.newTopicRules(table, orders, columns)
		if missed := routes.findAbsentTopic(r.Cells, written,
			func(topic string) bool { return topic == "t7" }); missed != nil {
			topic, route = missed.topic, routes.sameTopicSQL(r, missed.period)
		}
		if topic != c.topic || route != c.route {
			t.Errorf("%s: kept for %q, with the rows where %q", name, topic, route)
		}
	}
}
