package rowbuf

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/ddl"
)

// Conversion turns the rows of a MariaDB table into what SELECT shows. It drops hidden columns and history rows,
// inflates COMPRESSED columns, and prints UUID and INET values. No later stage needs to know of those.
type Conversion struct {
	Logged, Selected *event.Table
	Layout           ddl.Layout // of the first columns of Logged; the rest are hidden
	Needed           bool       // false if the row images are the same for both tables
}

// Converter applies conversions. The zero value is ready, and reuses its memory.
type Converter struct {
	rows        event.Rows
	cells       []event.Cell
	values      []convertedValue
	row, text   []byte
	out         []byte
	packed      bytes.Reader
	data        wire.Deflated
	*Conversion // of the current event
	log         *Log
	limit       int        // of a row
	kind        event.Type // of the converted rows
}

// convertedValue is a column of the selected table in the current row.
type convertedValue struct {
	event.Cell
	size       int  // of the value once it is inflated
	compressed bool // Raw must be inflated
}

// Begin prepares for an event.
func (v *Converter) Begin(c *Conversion, log *Log, limit int64) {
	v.Conversion = c
	v.log = log
	v.limit = int(limit)
	v.cells = slices.Grow(v.cells[:0], len(c.Logged.Columns))[:len(c.Logged.Columns)]
}

// End releases the buffers after a large row.
func (v *Converter) End() {
	if cap(v.row)+cap(v.out) > keepBuffer {
		*v = Converter{}
	}
}

// AddSplit converts the rows of an event that is not in memory.
func (v *Converter) AddSplit(s *event.Splitter) (err error) {
	for err == nil {
		if v.row, err = s.Next(v.row[:0]); errors.Is(err, io.EOF) {
			return nil
		} else if err == nil {
			err = v.Add(event.TypeWriteRows, v.row, s)
		}
	}
	return err
}

// Add converts the rows of an event and appends them to the log. split, if not nil, made the event.
func (v *Converter) Add(t event.Type, body []byte, split *event.Splitter) error {
	v.kind = event.TypeWriteRowsV1
	if DeletesRows(t) {
		v.kind = event.TypeDeleteRowsV1
	}
	h, err := event.ParseRowsHeader(t, body)
	if err == nil {
		err = v.rows.Reset(v.Logged, h, body)
	}
	for err == nil && v.rows.Next(v.cells) {
		atLeast := 0
		if split != nil && split.TooLarge() {
			atLeast = int(split.Size())
			MarkDropped(v.cells, split.Present())
		}
		if !v.IsHistory(v.cells) {
			err = v.addRow(atLeast)
		}
	}
	if err != nil {
		return err
	}
	return v.rows.Err()
}

// IsHistory reports whether the row is the old version that an UPDATE inserts under system versioning. A current row
// ends at the largest TIMESTAMP, which is in 2038 or, from MariaDB 11.5, in 2106.
func (c *Conversion) IsHistory(cells []event.Cell) bool {
	for i := range c.Layout {
		if raw := cells[i].Raw; c.Layout[i].Role == ddl.RowEnd && len(raw) >= 4 {
			return binary.BigEndian.Uint32(raw)|1<<31 != 1<<32-1
		}
	}
	return false
}

func (v *Converter) addRow(atLeast int) error {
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
		return v.log.Add(v.Selected, byte(v.kind), v.out)
	}
	v.appendBitmap(func(s event.CellState) (bool, bool) { return true, s != event.CellAbsent })
	v.out = binary.LittleEndian.AppendUint64(v.out, uint64(size))
	return v.log.addTooLarge(v.Selected, byte(v.kind), v.out)
}

// measure fills values and returns the size of the converted row, without inflating anything.
func (v *Converter) measure() (size int, err error) {
	v.values, v.text = v.values[:0], v.text[:0]
	for i := range v.Layout {
		value, role := convertedValue{Cell: v.cells[i]}, v.Layout[i].Role
		switch {
		case v.Layout[i].Hidden:
			continue
		case value.State != event.CellValue:
		case role.Size() > 0:
			from := len(v.text)
			v.text = AppendAddress(v.text, role, value.Raw)
			value.Raw = v.text[from:]
		case v.Logged.Columns[i].Compressed && len(value.Raw) > 0:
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
			value.size = v.data.Len()
		}
		if value.State == event.CellValue {
			size += v.Selected.Columns[len(v.values)].LengthBytes() + value.size
		}
		v.values = append(v.values, value)
	}
	return size + (len(v.values)+7)/8, nil
}

func (v *Converter) open(raw []byte) error {
	v.packed.Reset(raw)
	return v.data.Open(&v.packed)
}

// dropLargeValues shortens an oversized row as event.Splitter would.
func (v *Converter) dropLargeValues() {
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
func (v *Converter) encode() error {
	inImage := func(s event.CellState) bool { return s == event.CellValue || s == event.CellNull }
	v.out = wire.AppendCount(binary.LittleEndian.AppendUint64(v.out[:0], 0), len(v.values))
	v.appendBitmap(func(s event.CellState) (bool, bool) { return true, inImage(s) })
	v.appendBitmap(func(s event.CellState) (bool, bool) { return inImage(s), s == event.CellNull })
	for i, value := range v.values {
		if value.State != event.CellValue {
			continue
		}
		prefix := v.Selected.Columns[i].LengthBytes()
		if prefix > 0 && value.size>>(8*prefix) != 0 {
			return fmt.Errorf("%w: %d bytes do not fit column %d", wire.ErrCorrupt, value.size, i+1)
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
func (v *Converter) appendBitmap(bit func(event.CellState) (counts, set bool)) {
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

// DeletesRows reports whether events of that type hold deleted rows.
func DeletesRows(t event.Type) bool { return t == event.TypeDeleteRows || t == event.TypeDeleteRowsV1 }

// MarkDropped marks the absent cells that the row had before it was shortened.
func MarkDropped(cells []event.Cell, present []byte) {
	for i := range cells {
		if cells[i].State == event.CellAbsent && present[i/8]>>(i%8)&1 != 0 {
			cells[i].State = event.CellDropped
		}
	}
}
