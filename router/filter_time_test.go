package router_test

import (
	"fmt"
	"strings"
	"testing"
	_ "time/tzdata"

	"outbox-relay/binlog/event"
	"outbox-relay/router"
)

func timesRow() (*event.Table, []event.Cell) {
	local := func(name string) event.Column { return ofType(name, event.ColumnDatetime, 6) }
	tbl := table(local("winter"), local("summer"), local("early"), local("zero"), local("nothing"),
		ofType("stamp", event.ColumnTimestamp, 0), ofType("millis", event.ColumnLongLong, 0),
		ofType("seconds", event.ColumnLong, 0), varchar("doc"))

	return tbl, []event.Cell{
		datetime(2026, 1, 2, 0, 4, 5, 999900), datetime(2026, 7, 2, 3, 4, 5, 0), datetime(1969, 12, 31, 23, 59, 59, 999500),
		datetime(0, 0, 0, 0, 0, 0, 0), null, timestamp(1767312245), bigint(1767312245250), integer(1767312245),
		text(`{"at": "2026-01-02T08:04:05.5+08:00", "day": "2026-01-02", "micros": 1767312245250000}`),
	}
}

func TestFiltersPrintATime(t *testing.T) {
	t.Parallel()
	tbl, cells := timesRow()
	for template, want := range map[string]string{
		"{winter|iso8601}":                           "2026-01-02T00:04:05.9999Z",
		"{summer|iso8601}":                           "2026-07-02T03:04:05Z",
		"{winter|iso8601:0}":                         "2026-01-02T00:04:05Z",
		"{winter| iso8601: 3 }":                      "2026-01-02T00:04:05.999Z",
		"{summer|iso8601:9}":                         "2026-07-02T03:04:05.000000000Z",
		"{winter|epoch_ms}":                          "1767312245999",
		"{winter|epoch_us}":                          "1767312245999900",
		"{early|epoch_us}":                           "-500",
		"{stamp|epoch_us} {millis|epoch_us}":         "1767312245000000 1767312245250000",
		"{winter|from_zone:+01:00|epoch_us}":         "1767308645999900",
		"{early|epoch_ms}":                           "-1",
		"{stamp|iso8601} {stamp|epoch_ms}":           "2026-01-02T00:04:05Z 1767312245000",
		"{millis|iso8601:3}":                         "2026-01-02T00:04:05.250Z",
		"{doc->>$.at|epoch_ms}":                      "1767312245500",
		"{doc->>$.day|iso8601}":                      "2026-01-02T00:00:00Z",
		"{winter|from_zone:Europe/Berlin|iso8601:0}": "2026-01-01T23:04:05Z",
		"{summer|from_zone:Europe/Berlin|iso8601:0}": "2026-07-02T01:04:05Z",
		"{summer|from_zone:-03:30}":                  "2026-07-02T06:34:05Z",
		"{doc->>$.at|from_zone:Europe/Berlin}":       "2026-01-02T00:04:05.5Z",
		"[{nothing|iso8601|json}]":                   "[null]",
		"{nothing|or:stamp|epoch_ms}":                "1767312245000",
	} {
		if got := mustRoute(t, tbl, cells, valueRule(template)).Value; string(got) != want {
			t.Errorf("%s = %s, want %s", template, got, want)
		}
	}

	for template, want := range map[string]router.Reason{
		"{zero|iso8601}":           router.ReasonInvalidFilter,
		"{doc|epoch_ms}":           router.ReasonInvalidFilter,
		"{doc->>$.micros|iso8601}": router.ReasonInvalidFilter,
		"{nothing|epoch_ms}":       router.ReasonNullValue,
	} {
		if p, _ := poisoned(t, tbl, cells, valueRule(template)); p.Reason != want {
			t.Errorf("%s: %v, want %s", template, p, want)
		}
	}
}

func TestAMisusedTimeFilterIsRefusedBeforeAnyRow(t *testing.T) {
	t.Parallel()
	tbl, _ := timesRow()
	for template, want := range map[string]string{
		"{winter|iso8601:10}":       "0 to 9 digits",
		"{winter|iso8601:}":         "0 to 9 digits",
		"{winter|iso8601:3":         "{ without }",
		"{winter|from_zone:Local}":  "is not a zone",
		"{winter|from_zone:}":       "is not a zone",
		"{winter|from_zone:Berlin}": "is not a zone",
		"{stamp|from_zone:+01:00}":  "takes a DATETIME",
		"{seconds|epoch_us}":        "a BIGINT of milliseconds",
		"{seconds|iso8601}":         "a BIGINT of milliseconds",
	} {
		r, err := router.New(router.Options{Rules: []router.Rule{valueRule(template)}})
		if err == nil {
			_, err = r.Bind(tbl)
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", template, err, want)
		}
	}
}
