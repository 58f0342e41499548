package binlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/support/quote"
)

// conversion turns the rows of a MariaDB table into what SELECT shows. It drops hidden columns and history rows,
// inflates COMPRESSED columns, and prints UUID and INET values. No later stage needs to know of those.
type conversion struct {
	logged, selected *event.Table
	layout           ddl.Layout // of the first columns of logged; the rest are hidden
	needed           bool       // false if the row images are the same for both tables
}

// conversionOf returns the conversion for a table map of MariaDB.
func (r *Reader) conversionOf(t *event.Table) (*conversion, error) {
	d := &r.watched.dialect
	if c := d.conversions[t]; c != nil {
		return c, nil
	}
	selected := uncompressed(t)
	c := &conversion{logged: t, selected: selected}
	for i, col := range t.Columns {
		if col.Type == event.ColumnOldTime || col.Type == event.ColumnOldDatetime || col.Type == event.ColumnOldTimestamp {
			return nil, r.stop(ReasonColumnsUnknown,
				fmt.Sprintf("column %d of %s has the time format of MariaDB 5.3, whose length is not in the binlog",
					i+1, quote.Terminal(t.Schema+"."+t.Name)),
				"with mysql56_temporal_format=ON, run ALTER TABLE ... FORCE; "+hintInsertAgain, nil)
		}
		c.needed = c.needed || col.Compressed
	}
	c.layout = ddl.LayoutOf(selected.Columns)
	if ddl.NeedsLayout(t) {
		layout, err := r.columns.layoutOf(selected)
		if err != nil {
			return nil, err
		}
		c.layout = slices.Clone(layout)
	}
	for i := range c.layout {
		l := &c.layout[i]
		if t.HasNames { // the binlog can show members that information_schema cannot
			l.Members = t.Columns[i].Members
			l.Collation = t.Columns[i].Collation
		}
		c.needed = c.needed || l.Role != ""
	}
	selected.Columns = catalog.MariaDBColumns(c.layout)
	selected.HasNames = true
	selected.HasSigns = true
	c.needed = c.needed || len(selected.Columns) != len(t.Columns)
	if d.conversions == nil || len(d.conversions) >= 2*maxMatched {
		d.conversions = map[*event.Table]*conversion{}
	}
	d.conversions[t] = c
	return c, nil
}

// uncompressed returns a copy of t in which the COMPRESSED columns have their declared lengths.
func uncompressed(t *event.Table) *event.Table {
	out := *t
	out.Columns = slices.Clone(t.Columns)
	for i, col := range t.Columns {
		if col.Compressed && col.Type == event.ColumnVarchar {
			out.Columns[i].Meta-- // the header byte
		}
	}
	return &out
}

// converter applies conversions. The zero value is ready, and reuses its memory.
type converter struct {
	rows        event.Rows
	cells       []event.Cell
	values      []convertedValue
	row, text   []byte
	out         []byte
	packed      bytes.Reader
	data        deflated
	*conversion // of the current event
	log         *rowLog
	limit       int        // of a row
	kind        event.Type // of the converted rows
}

// convertedValue is a column of the selected table in the current row.
type convertedValue struct {
	event.Cell
	size       int  // of the value once it is inflated
	compressed bool // Raw must be inflated
}

// begin prepares for an event.
func (v *converter) begin(c *conversion, log *rowLog, limit int64) {
	v.conversion = c
	v.log = log
	v.limit = int(limit)
	v.cells = slices.Grow(v.cells[:0], len(c.logged.Columns))[:len(c.logged.Columns)]
}

// end releases the buffers after a large row.
func (v *converter) end() {
	if cap(v.row)+cap(v.out) > keepBuffer {
		*v = converter{}
	}
}

// addSplit converts the rows of an event that is not in memory.
func (v *converter) addSplit(s *event.Splitter) (err error) {
	for err == nil {
		if v.row, err = s.Next(v.row[:0]); errors.Is(err, io.EOF) {
			return nil
		} else if err == nil {
			err = v.add(event.TypeWriteRows, v.row, s)
		}
	}
	return err
}

// add converts the rows of an event and appends them to the log. split, if not nil, made the event.
func (v *converter) add(t event.Type, body []byte, split *event.Splitter) error {
	v.kind = event.TypeWriteRowsV1
	if deletesRows(t) {
		v.kind = event.TypeDeleteRowsV1
	}
	h, err := event.ParseRowsHeader(t, body)
	if err == nil {
		err = v.rows.Reset(v.logged, h, body)
	}
	for err == nil && v.rows.Next(v.cells) {
		atLeast := 0
		if split != nil && split.TooLarge() {
			atLeast = int(split.Size())
			markDropped(v.cells, split.Present())
		}
		if !v.isHistory(v.cells) {
			err = v.addRow(atLeast)
		}
	}
	if err != nil {
		return err
	}
	return v.rows.Err()
}

// isHistory reports whether the row is the old version that an UPDATE inserts under system versioning. A current row
// ends at the largest TIMESTAMP, which is in 2038 or, from MariaDB 11.5, in 2106.
func (c *conversion) isHistory(cells []event.Cell) bool {
	for i := range c.layout {
		if raw := cells[i].Raw; c.layout[i].Role == ddl.RowEnd && len(raw) >= 4 {
			return binary.BigEndian.Uint32(raw)|1<<31 != 1<<32-1
		}
	}
	return false
}

func (v *converter) addRow(atLeast int) error {
	size, err := v.measure()
	if err != nil {
		return err
	}
	size = max(size, atLeast)
	if size > v.limit {
		v.dropLargeValues()
	}
	if err := v.encode(); err != nil {
		return err
	}
	if size <= v.limit {
		return v.log.add(v.selected, byte(v.kind), v.out)
	}
	v.appendBitmap(func(s event.CellState) (bool, bool) { return true, s != event.CellAbsent })
	v.out = binary.LittleEndian.AppendUint64(v.out, uint64(size))
	return v.log.addTooLarge(v.selected, byte(v.kind), v.out)
}

// measure fills values and returns the size of the converted row, without inflating anything.
func (v *converter) measure() (size int, err error) {
	v.values, v.text = v.values[:0], v.text[:0]
	for i := range v.layout {
		value, role := convertedValue{Cell: v.cells[i]}, v.layout[i].Role
		switch {
		case v.layout[i].Hidden:
			continue
		case value.State != event.CellValue:
		case role.Size() > 0:
			from := len(v.text)
			v.text = appendAddress(v.text, role, value.Raw)
			value.Raw = v.text[from:]
		case v.logged.Columns[i].Compressed && len(value.Raw) > 0:
			value.compressed = value.Raw[0] != 0
			if !value.compressed {
				value.Raw = value.Raw[1:]
			}
		}
		value.size = len(value.Raw)
		if value.compressed {
			if err := v.open(value.Raw); err != nil {
				return 0, err
			}
			value.size = v.data.left
		}
		if value.State == event.CellValue {
			size += v.selected.Columns[len(v.values)].LengthBytes() + value.size
		}
		v.values = append(v.values, value)
	}
	return size + (len(v.values)+7)/8, nil
}

func (v *converter) open(raw []byte) error {
	v.packed.Reset(raw)
	return v.data.open(&v.packed)
}

// dropLargeValues shortens an oversized row as event.Splitter would.
func (v *converter) dropLargeValues() {
	kept := 0
	for i := range v.values {
		if value := &v.values[i]; value.size > event.KeptValue || kept+value.size > event.KeptRow {
			value.State = event.CellDropped
		} else {
			kept += value.size
		}
	}
}

// encode makes out a WRITE_ROWS_V1 of one row.
func (v *converter) encode() error {
	inImage := func(s event.CellState) bool { return s == event.CellValue || s == event.CellNull }
	v.out = appendCount(binary.LittleEndian.AppendUint64(v.out[:0], 0), len(v.values))
	v.appendBitmap(func(s event.CellState) (bool, bool) { return true, inImage(s) })
	v.appendBitmap(func(s event.CellState) (bool, bool) { return inImage(s), s == event.CellNull })
	for i, value := range v.values {
		if value.State != event.CellValue {
			continue
		}
		prefix := v.selected.Columns[i].LengthBytes()
		if prefix > 0 && value.size>>(8*prefix) != 0 {
			return fmt.Errorf("%w: %d bytes do not fit column %d", errCorrupt, value.size, i+1)
		}
		v.out = binary.LittleEndian.AppendUint32(v.out, uint32(value.size))[:len(v.out)+prefix]
		if !value.compressed {
			v.out = append(v.out, value.Raw...)
			continue
		}
		if err := v.open(value.Raw); err != nil {
			return err
		}
		v.out = append(v.out, make([]byte, value.size)...)
		if _, err := io.ReadFull(&v.data, v.out[len(v.out)-value.size:]); err != nil {
			return err
		}
	}
	return nil
}

// appendBitmap appends one bit for each value that counts.
func (v *converter) appendBitmap(bit func(event.CellState) (counts, set bool)) {
	n := 0
	for i := range v.values {
		counts, set := bit(v.values[i].State)
		if !counts {
			continue
		}
		if n%8 == 0 {
			v.out = append(v.out, 0)
		}
		if set {
			v.out[len(v.out)-1] |= 1 << (n % 8)
		}
		n++
	}
}
