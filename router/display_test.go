package router_test

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

// paddedRow has an id BIGINT(5) ZEROFILL, a price FLOAT(10,2), an amount DECIMAL(2) ZEROFILL and a NULL.
func paddedRow() (*event.Table, []event.Cell) {
	zerofill := func(name string, t event.ColumnType, meta uint16, width uint8) event.Column {
		return event.Column{Name: name, Type: t, Meta: meta, Unsigned: true, Display: event.Display{Width: width}}
	}
	price := ofType("price", event.ColumnFloat, 4)
	price.Display = event.Display{Fixed: true, Decimals: 2}
	nothing := zerofill("nothing", event.ColumnLong, 0, 3)
	nothing.Nullable = true

	return table(zerofill("id", event.ColumnLongLong, 0, 5), price, zerofill("amount", event.ColumnDecimal, 2<<8, 2),
			nothing, varchar("kind")),
		[]event.Cell{
			bigint(42), raw(binary.LittleEndian.AppendUint32(nil, math.Float32bits(12345.6))), raw([]byte{0x87}),
			null, text("order"),
		}
}

func TestTemplatesPadNumbersExceptInJSON(t *testing.T) {
	t.Parallel()
	tbl, cells := paddedRow()
	for template, want := range map[string]string{
		`{id}`:                            `00042`,
		`{id}/{price}/{amount}`:           `00042/12345.60/07`,
		`{nothing|or:id} {id|epoch_ms}`:   `00042 42`,
		`{{"n":{id},"p":{price}}}`:        `{"n":42,"p":12345.60}`,
		` [{nothing|or:id},{id|json}]`:    ` [42,"00042"]`,
		`["{id}","\"{id}","\\",{amount}]`: `["00042","\"00042","\\",7]`,
	} {
		if got := mustRoute(t, tbl, cells, valueRule(template)).Value; string(got) != want {
			t.Errorf("%s = %s, want %s", template, got, want)
		}
	}
	if p, _ := poisoned(t, tbl, cells, valueRule("{nothing}")); p.Reason != router.ReasonNullValue {
		t.Errorf("a NULL gives %v", p)
	}
}

func TestAValueThatIsReadAsJSONHasNoLeadingZeros(t *testing.T) {
	t.Parallel()
	tbl, cells := paddedRow()
	withSchema := valueRule("{id}")
	withSchema.Subject = "s"
	cloudEvent := router.Rule{
		Table: "app.t", Preset: "cloudevents", Topic: "t", Key: "k", Value: "{id}",
		CloudEvents: &router.CloudEvents{
			Mode: "binary", ID: "{id}", Source: "/s", Type: "t", Subject: "s", DataContentType: "application/json",
		},
	}
	for _, rule := range []router.Rule{withSchema, cloudEvent} {
		if got := mustRoute(t, tbl, cells, rule).Value; string(got) != "42" {
			t.Errorf("preset %s: the value is %s, want 42", rule.Preset, got)
		}
	}
}

func TestPaddingChangesNeitherTheRowIDNorTheNumbersOfARecord(t *testing.T) {
	t.Parallel()
	tbl, cells := paddedRow()
	rule := valueRule("v")
	rule.Key, rule.Partition, rule.Timestamp = "{id}", "id", "id"
	rule.Headers = []router.HeaderRule{{Name: "id", Value: "{id}"}}

	rec := mustRoute(t, tbl, cells, rule)
	if string(rec.Key) != "00042" || string(rec.Headers[0].Value) != "00042" {
		t.Errorf("the key is %s and the header %s, want 00042", rec.Key, rec.Headers[0].Value)
	}
	if string(rec.ID) != "42" || rec.Partition != 42 || rec.TimestampMillis != 42 {
		t.Errorf("the id is %s, the partition %d and the time %d, want 42", rec.ID, rec.Partition, rec.TimestampMillis)
	}

	rule.Headers[0].Name = "*"
	if err := bind(t, tbl, rule); !errors.As(err, new(*router.KindError)) {
		t.Errorf("spreading a number into headers gives %v", err)
	}
}

func TestTheDebeziumPresetPadsNothing(t *testing.T) {
	t.Parallel()
	tbl, cells := paddedRow()
	rule := router.Rule{Table: "app.t", Preset: "debezium", Debezium: &debezium.Options{
		Key: "amount", Payload: "price", RouteBy: "kind",
	}}
	padded := mustRoute(t, tbl, cells, rule)

	for i := range tbl.Columns {
		tbl.Columns[i].Display = event.Display{}
	}
	plain := mustRoute(t, tbl, cells, rule)
	if !slices.Equal(padded.Key, plain.Key) || !slices.Equal(padded.Value, plain.Value) ||
		!slices.Equal(padded.Headers[0].Value, plain.Headers[0].Value) {
		t.Errorf("got %+v, want %+v", padded, plain)
	}
}

func TestAConditionMatchesANumberWithOrWithoutItsPadding(t *testing.T) {
	t.Parallel()
	tbl, cells := paddedRow()
	for _, c := range []struct {
		column, value     string
		matches, doubtful bool
	}{
		{"id", "42", true, false},
		{"id", "00042", true, false},
		{"id", "00043", false, false},
		{"id", "042", false, true},
		{"amount", "07", true, false},
		{"price", "12345.6", true, false},
		{"price", "12345.60", true, false},
		{"price", "12345.61", false, false},
		{"price", "12345.5996", false, false}, // the same FLOAT, but not a text that the column prints
	} {
		rule := valueRule("v")
		rule.When, rule.Otherwise = map[string][]string{c.column: {c.value}}, "ignore"
		r, b := prepare(t, tbl, rule)
		outcome, _ := r.Route(b, cells, router.Meta{}, 0, new(router.Record))
		if (outcome == router.Routed) != c.matches || (len(b.Doubts()) > 0) != c.doubtful {
			t.Errorf("%s = %s: %v, with the doubts %v", c.column, c.value, outcome, b.Doubts())
		}
	}
}
