package verify

import (
	"slices"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

// haltedVersion is a row with the columns of a sample, and a number.
type haltedVersion struct {
	id, value, headers string
	number             int8
}

func (v haltedVersion) row(logged bool, micros int64) *outboxread.Row {
	row := sample{transaction: 1, id: v.id, topic: "t", key: "k", value: v.value, ik: v.headers}.row(logged)
	layout := *row.Table
	layout.Columns = slices.Concat(layout.Columns, []event.Column{{Name: "n", Type: event.ColumnTiny}})
	row.Table, row.Micros = &layout, micros
	row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: []byte{byte(v.number)}})
	return row
}

func TestWhichChangesCorrectTheRowOfAHalt(t *testing.T) {
	t.Parallel()
	type version = haltedVersion
	var (
		spreads = router.Rule{Headers: []router.HeaderRule{{Name: "*", Value: "{ik}"}}}
		dates   = router.Rule{Timestamp: "n"}
		places  = router.Rule{Partition: "n"}
	)

	for name, c := range map[string]struct {
		rule        router.Rule
		insert, now version
		corrected   bool
	}{
		"nothing":                {spreads, version{headers: "[1]"}, version{headers: "[1]"}, false},
		"other bad headers":      {spreads, version{headers: "[1]"}, version{headers: "[2]"}, false},
		"no headers":             {spreads, version{headers: "[1]"}, version{headers: "{}"}, true},
		"good headers":           {spreads, version{headers: "[1]"}, version{headers: `{"a":"b"}`}, true},
		"a time before 1970":     {dates, version{number: -1}, version{number: 1}, true},
		"a time that is refused": {dates, version{number: 1}, version{number: 2}, true},
		"the same time":          {dates, version{number: 1}, version{number: 1}, false},
		"a negative partition":   {places, version{number: -5}, version{}, true},
		"an absent partition":    {places, version{number: 9}, version{}, true},
		"the same partition":     {places, version{number: 9}, version{number: 9}, false},
		"a smaller value":        {router.Rule{}, version{value: "large"}, version{value: "s"}, true},
		"an unused column":       {router.Rule{}, version{number: 1}, version{number: 2}, false},
		"a later row is equal":   {router.Rule{}, version{id: "8"}, version{id: "7"}, true},
	} {
		c.rule.Table, c.rule.Preset, c.rule.Topic, c.rule.Key, c.rule.Value = "shop.outbox_0", "none", "t", "{k}", "{v}"
		rules, err := router.New(router.Options{Rules: []router.Rule{c.rule}})
		sandbox.Require(t, err)
		rows := &outboxread.Reader{Router: rules, Binlog: new(outboxread.Binlog)}
		v := &Verifier{Rows: rows, SkipsPoison: func(int) bool { return false }}

		for _, atHalt := range []bool{true, false} {
			r := v.newRun(Request{DetectsChangedRows: atHalt})
			now, insert := c.now.row(false, 5e6), c.insert.row(true, 6e6)
			var d expectedSet
			sandbox.Require(t, r.builder.buildExpected(t.Context(), now, &d))
			r.store.rememberEnvelopes(now, &d)
			sandbox.Require(t, r.builder.buildExpected(t.Context(), insert, &d))

			if got, want := r.store.mayBeInFlight(insert, &d.expectedRecord), !atHalt || !c.corrected; got != want {
				t.Errorf("%s, at a halt %t: in flight is %t", name, atHalt, got)
			}
		}
	}
}

func TestACorrectedRowDoesNotBecomeItsPoisonInsert(t *testing.T) {
	t.Parallel()
	r := bareRun(Request{})
	p := insertPairing{runParams: r.runParams, tables: r.tables, ruleHistory: &r.builder.ruleHistory,
		row: entry{kind: kindTableRow}}
	number := p.tables.numberOf(catalog.TableName{Schema: "a", Name: "b"})
	p.tables.list[number].usesCommitOrder = true

	p.merge(&entry{kind: kindBinlogRow, routing: isPoison})

	if p.row.status = Missing; !p.row.isRepairable() || p.row.kind != kindTableRow {
		t.Errorf("a repair would not publish the table's row: %+v", p.row)
	}
}
