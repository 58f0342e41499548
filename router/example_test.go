package router_test

import (
	"fmt"

	"outbox-relay/binlog/event"
	"outbox-relay/router"
)

// A rule turns a row into a record. In a relay, the table and the cells come from a binlog.Row.
func Example() {
	routes, err := router.New(router.Options{Rules: []router.Rule{{
		Table: "shop.outbox", Preset: "none",
		Topic: "events.{kind|lower}", Key: "{payload->>$.id}", Value: "{payload}",
	}}})
	if err != nil {
		panic(err)
	}

	const utf8mb4 = 255
	binding, err := routes.Bind(&event.Table{Schema: "shop", Name: "outbox", HasNames: true, Columns: []event.Column{
		{Name: "kind", Type: event.ColumnVarchar, Meta: 200, Collation: utf8mb4},
		{Name: "payload", Type: event.ColumnVarchar, Meta: 4000, Collation: utf8mb4},
	}})
	if err != nil {
		panic(err)
	}

	cells := []event.Cell{
		{State: event.CellValue, Raw: []byte("Order")},
		{State: event.CellValue, Raw: []byte(`{"id": 42, "total": 99}`)},
	}
	var record router.Record
	outcome, err := routes.Route(binding, cells, router.Meta{}, 0, &record)
	if err != nil {
		panic(err)
	}
	if outcome == router.Routed {
		fmt.Printf("%s %s %s\n", record.Topic, record.Key, record.Value)
	}
	// Output: events.order 42 {"id": 42, "total": 99}
}
