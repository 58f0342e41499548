package outboxread

import (
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/router"
)

func TestRulesThatLackAColumnAreBoundOnlyOnce(t *testing.T) {
	rules, err := router.New(router.Options{
		Rules: []router.Rule{{Table: "a.b", Preset: "none", Topic: "t", Key: "{id}", Value: "{gone}"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	r, row := Reader{Router: rules}, new(Row)
	row.Table = &event.Table{Schema: "a", Name: "b", Columns: []event.Column{{Name: "id", Type: event.ColumnLong}}}

	allocations := testing.AllocsPerRun(10, func() { _, err = r.bindingOf(row) })
	if err == nil || allocations > 0 {
		t.Errorf("a later row takes %v allocations, and has the error %v", allocations, err)
	}
}
