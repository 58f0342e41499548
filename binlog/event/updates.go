package event

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
)

const (
	// keptImage is about how many bytes Updates keeps of a streamed row image.
	keptImage = 1 << 20
	// partialJSON is the option of an image whose JSON columns may hold changes in place of values.
	partialJSON = 1
)

var errUpdateCutOff = fmt.Errorf("%w: an update is cut off", ErrMalformed)

// Updates iterates over the rows of an UPDATE_ROWS or PARTIAL_UPDATE_ROWS event of any size. The zero value is ready
// for Reset. Reusing it for events in memory does not allocate.
type Updates struct {
	// Before and After are the images of the current row. A JSON column that was changed in part, and a large value of a
	// streamed event, are CellDropped, with a Raw that only serves Cell.SameBytes.
	Before, After []Cell

	table       *Table
	widths      []width
	jsonColumns int
	partial     bool
	present     [2][]byte
	nullBytes   [2]int

	rest     []byte // the unread part of an event in memory
	in       *bufio.Reader
	streamed int    // unread bytes of in
	row      []byte // what is kept of a streamed row
	err      error
}

// SameBytes reports whether two cells of one column are known to hold the same bytes.
func (c Cell) SameBytes(other Cell) bool {
	switch {
	case c.State == other.State:
		return c.State != CellAbsent && bytes.Equal(c.Raw, other.Raw)
	case c.State == CellValue && other.State == CellDropped:
		sum := sha256.Sum256(c.Raw)
		return bytes.Equal(sum[:], other.Raw)
	case c.State == CellDropped && other.State == CellValue:
		return other.SameBytes(c)
	}
	return false
}

// Reset starts on an event of table t. body is what follows the table id and the flags.
func (u *Updates) Reset(t *Table, typ Type, body []byte) {
	u.rest = body
	u.streamed = 0
	u.readHead(t, typ)
}

// ResetStream is like Reset for a body of size bytes that is not in memory.
func (u *Updates) ResetStream(t *Table, typ Type, body io.Reader, size int) {
	if u.in == nil {
		u.in = bufio.NewReaderSize(nil, splitBuffer)
	}
	u.in.Reset(io.LimitReader(body, int64(size)))
	u.rest = nil
	u.streamed = size
	u.readHead(t, typ)
}

func (u *Updates) setTable(t *Table) {
	widths, err := widthsOf(nil, t)
	if err != nil {
		u.err = fmt.Errorf("%w: %w", ErrMalformed, err)
		return
	}
	u.table = t
	u.widths = widths
	u.Before = make([]Cell, len(widths))
	u.After = make([]Cell, len(widths))
	u.jsonColumns = 0
	for i := range t.Columns {
		if t.Columns[i].Type == ColumnJSON {
			u.jsonColumns++
		}
	}
}

// readHead reads the rest of what ParseRowsHeader describes.
func (u *Updates) readHead(t *Table, typ Type) {
	u.err = nil
	u.row = u.row[:0]
	u.partial = typ == TypePartialUpdateRows
	if u.table != t {
		u.setTable(t)
	}
	if typ != TypeUpdateRowsV1 {
		u.take(u.number(2) - 2)
	}
	columns := u.number(1)
	if columns == 0xfc {
		columns = u.number(2)
	}
	for i := range u.present {
		u.present[i] = append(u.present[i][:0], u.take((columns+7)/8)...)
		u.nullBytes[i] = (countBits(u.present[i], columns) + 7) / 8
	}
	if u.err == nil && (columns != len(t.Columns) || u.nullBytes[0] == 0) {
		u.err = malformed(typ, "its columns are not those of %s.%s", t.Schema, t.Name)
	}
}

// Next reads a row. It returns false at the end or on an error; see Err.
func (u *Updates) Next() bool {
	if u.err != nil || len(u.rest)+u.streamed == 0 {
		return false
	}
	u.row = u.row[:0]
	u.readImage(u.Before, 0)
	var changedInPart []byte // a bit for each JSON column of the table
	if u.partial && u.number(1)&partialJSON != 0 {
		changedInPart = u.take((u.jsonColumns + 7) / 8)
	}
	u.readImage(u.After, 1)
	if len(changedInPart) > 0 {
		u.markPartial(changedInPart)
	}
	return u.err == nil
}

// Err returns the error that ended the iteration. It comes from the body's reader or wraps ErrMalformed.
func (u *Updates) Err() error { return u.err }

func (u *Updates) readImage(cells []Cell, which int) {
	nulls := u.take(u.nullBytes[which])
	n := 0 // index among the present columns
	for i := 0; i < len(cells) && u.err == nil; i++ {
		if !bit(u.present[which], i) {
			cells[i] = Cell{}
			continue
		}
		if bit(nulls, n) {
			cells[i] = Cell{State: CellNull}
		} else {
			cells[i] = u.value(u.widths[i])
		}
		n++
	}
}

func (u *Updates) value(w width) Cell {
	size := int(w.size)
	if w.prefix > 0 {
		size = u.number(w.prefix)
	}
	if size > u.streamed || size <= max(KeptValue, keptImage/len(u.widths)) {
		return Cell{Raw: u.take(size), State: CellValue}
	}
	u.streamed -= size
	sum := sha256.New()
	_, err := io.CopyN(sum, u.in, int64(size))
	u.err = unexpectedEOF(err)
	return Cell{Raw: sum.Sum(nil), State: CellDropped}
}

func (u *Updates) markPartial(changedInPart []byte) {
	n := 0
	for i := range u.After {
		if u.table.Columns[i].Type != ColumnJSON {
			continue
		}
		switch c := &u.After[i]; {
		case !bit(changedInPart, n) || c.State != CellValue:
		case len(c.Raw) == 0: // an empty list of changes
			*c = u.Before[i]
		default:
			c.State = CellDropped
		}
		n++
	}
}

// number reads an integer of 1 to 4 bytes. It returns 0 on an error.
func (u *Updates) number(size uint8) int {
	var b [4]byte
	copy(b[:], u.take(int(size)))
	return int(binary.LittleEndian.Uint32(b[:]))
}

// take returns the next n bytes, which are valid until the next row, or nil on an error.
func (u *Updates) take(n int) []byte {
	if uint(n) > uint(len(u.rest)) {
		return u.takeStreamed(n)
	}
	b := u.rest[:n:n]
	u.rest = u.rest[n:]
	return b
}

func (u *Updates) takeStreamed(n int) []byte {
	if u.err == nil && uint(n) > uint(u.streamed) {
		u.err = errUpdateCutOff
	}
	if u.err != nil {
		return nil
	}
	at := len(u.row)
	u.row = slices.Grow(u.row, n)[:at+n]
	u.streamed -= n
	if _, err := io.ReadFull(u.in, u.row[at:]); err != nil {
		u.err = unexpectedEOF(err)
		return nil
	}
	return u.row[at:]
}
