package value_test

import (
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
)

// Package fidelity compares random values of these types with real servers.
func TestNumbersArePaddedAsSelectPadsThem(t *testing.T) {
	t.Parallel()
	fixed := func(width, decimals uint8) event.Display {
		return event.Display{Width: width, Fixed: true, Decimals: decimals}
	}
	for _, c := range []struct {
		typ          event.ColumnType
		display      event.Display
		stored, want string
	}{
		{event.ColumnLong, event.Display{}, "42", "42"},
		{event.ColumnLong, event.Display{Width: 5}, "42", "00042"},
		{event.ColumnLong, event.Display{Width: 5}, "1234", "01234"},
		{event.ColumnLong, event.Display{Width: 5}, "1234567", "1234567"},
		{event.ColumnDecimal, event.Display{Width: 7}, "0.50", "0000.50"},
		{event.ColumnFloat, event.Display{Width: 12}, "1.5e20", "0000001.5e20"},
		{event.ColumnFloat, fixed(0, 2), "12345.67", "12345.67"},
		{event.ColumnFloat, fixed(0, 6), "151.20929", "151.209290"},
		{event.ColumnFloat, fixed(0, 0), "-7", "-7"},
		{event.ColumnDouble, fixed(0, 3), "1e20", "100000000000000000000.000"},
		{event.ColumnDouble, fixed(0, 20), "0.1", "0.10000000000000000000"},
		{event.ColumnDouble, fixed(8, 2), "1.5", "00001.50"},
	} {
		col := &event.Column{Type: c.typ, Meta: 6<<8 | 2, Display: c.display}
		raw, err := value.AppendImage(nil, col, []byte(c.stored))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := value.AppendDisplayed([]byte("x."), col, raw); err != nil || string(got) != "x."+c.want {
			t.Errorf("%s %+v: got %s, %v, want x.%s", c.typ, c.display, got, err, c.want)
		}
		if got, err := value.AppendDisplayed([]byte("x."), col, raw[1:]); err == nil || string(got) != "x." {
			t.Errorf("%s %+v: a damaged value gives %s, %v", c.typ, c.display, got, err)
		}
	}
}
