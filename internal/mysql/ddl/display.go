package ddl

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
)

// A table map never says how SELECT pads a number, not even with binlog_row_metadata=FULL. This file reads that from
// the column's definition, and passes it from layouts to table maps.

// defaultWidths are the widths of ZEROFILL columns that declare none.
var defaultWidths = map[event.ColumnType]uint8{
	event.ColumnTiny: 3, event.ColumnShort: 5, event.ColumnInt24: 8, event.ColumnLong: 10, event.ColumnLongLong: 20,
	event.ColumnDecimal: 10, event.ColumnFloat: 12, event.ColumnDouble: 22,
}

// mayHaveDisplay reports whether the type that a table map shows can have a Display. ZEROFILL implies UNSIGNED.
func mayHaveDisplay(t event.ColumnType, unsigned bool) bool {
	return isFloating(t) || unsigned && defaultWidths[t] != 0
}

func isFloating(t event.ColumnType) bool { return t == event.ColumnFloat || t == event.ColumnDouble }

// typeSize is the (M) or (M,D) after the name of a numeric type.
type typeSize struct {
	digits, decimals uint8
	hasDecimals      bool
}

// peekSize reads the size that follows a type's name, if there is one.
func (p *parser) peekSize() (size typeSize) {
	ahead := p.Scanner
	number := func() uint8 {
		n, _ := strconv.ParseUint(ahead.Next().Name(), 10, 8) // the server has accepted it
		return uint8(n)
	}

	ahead.Accept("PRECISION") // of DOUBLE PRECISION
	if ahead.Accept("(") {
		size.digits = number()
		if size.hasDecimals = ahead.Accept(","); size.hasDecimals {
			size.decimals = number()
		}
	}
	return size
}

// setDisplay sets the Display of a column whose type and sign are known.
func (c *Column) setDisplay(size typeSize, zerofill bool) {
	if !mayHaveDisplay(c.Type, c.Unsigned) {
		return
	}

	c.Display = new(event.Display)
	switch {
	case isFloating(c.Type) && size.hasDecimals:
		c.Display.Fixed, c.Display.Decimals = true, size.decimals
	case isFloating(c.Type):
		size.digits = 0 // FLOAT(p) counts bits
	case c.Type == event.ColumnDecimal && size.decimals > 0:
		size.digits++ // M counts the decimal point in FLOAT(M,D), but not in DECIMAL(M,D)
	}
	if zerofill {
		c.Display.Width = cmp.Or(size.digits, defaultWidths[c.Type])
	}
}

// DescribeDisplay sets the Display of a column whose type and sign are known, from its COLUMN_TYPE in
// information_schema, such as "float(7,3) unsigned zerofill".
func (c *Column) DescribeDisplay(columnType string) {
	p := newParser(Statement{Text: []byte(columnType)})
	p.Next()
	c.setDisplay(p.peekSize(), strings.Contains(columnType, " zerofill"))
}

// displayOf returns the Display that l has for a column with that name, type and sign, or nil.
func (l Layout) displayOf(name string, t event.ColumnType, unsigned bool) *event.Display {
	if i := l.index(name); i >= 0 && l[i].Type == t && l[i].Unsigned == unsigned {
		return l[i].Display
	}
	return nil
}

// HasDisplay reports whether SELECT pads any column.
func (l Layout) HasDisplay() bool {
	return slices.ContainsFunc(l, func(c Column) bool { return c.display() != event.Display{} })
}

func (c *Column) display() event.Display {
	if c.Display == nil {
		return event.Display{}
	}
	return *c.Display
}

// FillDisplays sets the Display of the columns of a table map with names. It reports whether l knows the Display of
// every column whose type can be padded. The other columns are not changed.
func (l Layout) FillDisplays(t *event.Table) (complete bool) {
	complete = true
	for i := range t.Columns {
		m := &t.Columns[i]
		if !mayHaveDisplay(m.Type, m.Unsigned) {
			continue
		}
		if d := l.displayOf(m.Name, m.Type, m.Unsigned); d != nil {
			m.Display = *d
		} else {
			complete = false
		}
	}
	return complete
}

// WithDisplays returns a copy of l in which each unknown Display is taken from other. A column that other does not have
// gets the zero Display.
func (l Layout) WithDisplays(other Layout) Layout {
	out := slices.Clone(l)
	for i := range out {
		if c := &out[i]; c.Display == nil && mayHaveDisplay(c.Type, c.Unsigned) {
			c.Display = cmp.Or(other.displayOf(c.Name, c.Type, c.Unsigned), new(event.Display))
		}
	}
	return out
}
