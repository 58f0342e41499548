package ddl_test

import (
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/ddl"
)

func created(columns string) ddl.Layout {
	return ddl.Effects(ddl.Statement{Text: []byte("CREATE TABLE o (" + columns + ")"), Schema: "d"})[0].Layout
}

func TestADefinitionShowsHowItsNumbersArePadded(t *testing.T) {
	t.Parallel()
	for definition, want := range map[string]event.Display{
		"INT(5) UNSIGNED":                   {},
		"INT(5) ZEROFILL":                   {Width: 5},
		"INT(0) ZEROFILL UNSIGNED":          {Width: 10},
		"MEDIUMINT ZEROFILL":                {Width: 8},
		"INT UNSIGNED COMMENT ' zerofill'":  {},
		"DECIMAL ZEROFILL":                  {Width: 10},
		"DECIMAL(6, 0) ZEROFILL":            {Width: 6},
		"DECIMAL(6, 2) ZEROFILL":            {Width: 7},
		"FLOAT(10)":                         {},
		"FLOAT(10) ZEROFILL":                {Width: 12},
		"FLOAT(30) ZEROFILL":                {Width: 22},
		"FLOAT(10, 0)":                      {Fixed: true},
		"DOUBLE PRECISION(255, 3) ZEROFILL": {Width: 255, Fixed: true, Decimals: 3},
	} {
		if got := created("c " + definition)[0].Display; got == nil || *got != want {
			t.Errorf("%s: got %+v, want %+v", definition, got, want)
		}
	}
}

// Undoing a MODIFY leaves today's definition as a hint, which says nothing about a column that had another type.
func TestThePaddingOfAnotherTypeIsNotUsed(t *testing.T) {
	t.Parallel()
	today := created("c INT(5) ZEROFILL")
	hint := created("c INT(5) ZEROFILL")
	hint[0].Known = ddl.NameOnly

	for _, logged := range []event.Column{{Type: event.ColumnDouble, Unsigned: true}, {Type: event.ColumnLong}} {
		table := &event.Table{Columns: []event.Column{logged}, HasSigns: true}
		layout, err := hint.Verify(table)
		if err != nil {
			t.Fatal(err)
		}
		if layout.WithDisplays(today).HasDisplay() {
			t.Errorf("%+v has the width of an INT ZEROFILL", logged)
		}
	}
}
