package event

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

const (
	// KeptValue is the size of the largest value that a Splitter keeps from a row over the limit.
	KeptValue = 4 << 10
	// KeptRow bounds the total size of the values kept from such a row.
	KeptRow = 64 << 10
	// splitBuffer is what a Splitter reads ahead, so that short values do not cost a read each.
	splitBuffer = 16 << 10
)

// Splitter splits a WRITE_ROWS event that is too large for memory into events of one row each. It holds only the
// current row. Of a row over the limit it keeps only the short values, so that the row can still be identified. The
// zero value is ready for Reset.
type Splitter struct {
	table  *Table
	widths []width
	in     *bufio.Reader
	left   uint64 // bytes of the body not yet read
	limit  uint64

	head    []byte // of the output events, up to the bitmap
	present []byte // columns in the row images
	columns int    // ones in present
	nulls   []byte // null bitmap of the image

	// What is kept if the row turns out to be over the limit.
	kept   []byte // bitmap of columns: those whose value is NULL or in values
	values []byte
	image  []byte // null bitmap of the columns in kept

	count int
	size  uint64
	large bool
	blank bool // the next row has no column and takes no bytes, see Rows
}

// Reset starts on an event whose body of size bytes is read from body. t must be the table of the event's table id.
// limit is the largest row, in bytes, that is kept whole. Nothing is read past the end of the body.
func (s *Splitter) Reset(t *Table, typ Type, body io.Reader, size, limit uint64) error {
	if typ != TypeWriteRows && typ != TypeWriteRowsV1 {
		return malformed(typ, "has no inserted rows")
	}
	var err error
	if s.widths, err = widthsOf(s.widths[:0], t); err != nil {
		return err
	}
	if s.in == nil {
		s.in = bufio.NewReaderSize(nil, splitBuffer)
	}
	s.in.Reset(io.LimitReader(body, int64(size)))
	s.table = t
	s.left = size
	s.limit = limit
	s.count = 0
	s.size = 0
	s.large = false
	return s.readHead(typ)
}

// readHead reads what ParseRowsHeader describes.
func (s *Splitter) readHead(typ Type) error {
	var b [9]byte
	if err := s.read(b[:8]); err != nil {
		return err
	}
	s.head = append(s.head[:0], b[:8]...)
	if typ == TypeWriteRows {
		if err := s.read(b[:2]); err != nil {
			return err
		}
		extra := uint64(binary.LittleEndian.Uint16(b[:]))
		if extra < 2 {
			return malformed(typ, "extra data of %d bytes", extra)
		}
		if err := s.skip(extra - 2); err != nil {
			return err
		}
	}
	s.head = append(s.head, 2, 0) // no extra data
	if err := s.read(b[:1]); err != nil {
		return err
	}
	n := 1
	switch b[0] {
	case 0xfc:
		n = 3
	case 0xfd:
		n = 4
	case 0xfe:
		n = 9
	}
	if err := s.read(b[1:n]); err != nil {
		return err
	}
	c := cursor{b: b[:n]}
	if count := c.lenenc(); c.bad || count != uint64(len(s.table.Columns)) {
		return malformed(typ, "%d columns, table map of %s.%s has %d",
			count, s.table.Schema, s.table.Name, len(s.table.Columns))
	}
	s.head = append(s.head, b[:n]...)
	s.present = sized(s.present, (len(s.widths)+7)/8)
	if err := s.read(s.present); err != nil {
		return err
	}
	s.columns = countBits(s.present, len(s.widths))
	if s.columns == 0 && s.left > 0 {
		return malformed(typ, "rows without a column")
	}
	s.blank = s.columns == 0 && len(s.widths) > 0
	return nil
}

// Next appends the next row to dst, as the body of a TypeWriteRows event for ParseRowsHeader and Rows. It returns
// io.EOF after the last row. Other errors come from the body's reader or wrap ErrMalformed. The contents of dst are
// kept even on an error.
func (s *Splitter) Next(dst []byte) ([]byte, error) {
	if s.left == 0 && !s.blank {
		return dst, io.EOF
	}
	s.blank = false
	start := len(dst)
	out, err := s.row(dst)
	if err != nil {
		if errors.Is(err, ErrMalformed) {
			err = fmt.Errorf("row image %d of %s.%s: %w", s.count+1, s.table.Schema, s.table.Name, err)
		}
		return out[:start], err
	}
	s.count++
	return out, nil
}

// Left returns the number of unread bytes in the body.
func (s *Splitter) Left() uint64 { return s.left }

// Size returns the size of the last row in the original event, including dropped values.
func (s *Splitter) Size() uint64 { return s.size }

// TooLarge reports whether the last row is over the limit. If so, the columns that are in Present but not in the row's
// event had their values dropped.
func (s *Splitter) TooLarge() bool { return s.large }

// Present returns the bitmap of the columns in the original event's row images.
func (s *Splitter) Present() []byte { return s.present }

func (s *Splitter) row(dst []byte) ([]byte, error) {
	s.nulls = sized(s.nulls, (s.columns+7)/8)
	if err := s.read(s.nulls); err != nil {
		return dst, err
	}
	s.size = uint64(len(s.nulls))
	s.large = s.limit < uint64(len(s.nulls))
	s.kept, s.values = sized(s.kept, len(s.present)), s.values[:0]
	clear(s.kept)
	start := len(dst)
	if !s.large {
		dst = append(append(append(dst, s.head...), s.present...), s.nulls...)
	}
	n := 0 // index among the present columns
	for i := range s.widths {
		if !bit(s.present, i) {
			continue
		}
		isNull := bit(s.nulls, n)
		n++
		if isNull {
			s.keep(i)
			continue
		}
		var err error
		if dst, err = s.value(dst, start, i); err != nil {
			return dst, err
		}
	}
	if s.large {
		dst = s.appendKept(dst)
	}
	return dst, nil
}

// value reads one value. It appends it to dst while the row is within the limit, and truncates dst to start once the
// row is over it.
func (s *Splitter) value(dst []byte, start, i int) ([]byte, error) {
	var b [4]byte
	w := s.widths[i]
	lead := b[:w.prefix]
	if err := s.read(lead); err != nil {
		return dst, err
	}
	size := uint64(w.size)
	if w.prefix > 0 {
		size = uint64(prefix(lead, w.prefix))
	}
	if size > s.left {
		return dst, fmt.Errorf("%w: it is cut off in column %d", ErrMalformed, i+1)
	}
	s.size += uint64(w.prefix) + size
	if !s.large && s.size > s.limit {
		s.large = true
		dst = dst[:start]
	}
	if size <= KeptValue && len(s.values)+len(lead)+int(size) <= KeptRow {
		s.keep(i)
		at := len(s.values)
		s.values = append(s.values, lead...)
		if err := s.readTo(&s.values, int(size)); err != nil {
			return dst, err
		}
		if !s.large {
			dst = append(dst, s.values[at:]...)
		}
		return dst, nil
	}
	if s.large {
		return dst, s.skip(size)
	}
	dst = append(dst, lead...)
	return dst, s.readTo(&dst, int(size))
}

func (s *Splitter) keep(i int) { s.kept[i/8] |= 1 << (i % 8) }

// appendKept appends an event with the kept values of a row over the limit.
func (s *Splitter) appendKept(dst []byte) []byte {
	s.image = sized(s.image, (countBits(s.kept, len(s.widths))+7)/8)
	clear(s.image)
	n, k := 0, 0 // indexes among the present and the kept columns
	for i := range s.widths {
		if bit(s.kept, i) {
			if bit(s.nulls, n) {
				s.image[k/8] |= 1 << (k % 8)
			}
			k++
		}
		if bit(s.present, i) {
			n++
		}
	}
	dst = append(append(dst, s.head...), s.kept...)
	return append(append(dst, s.image...), s.values...)
}

// read fills b from the body.
func (s *Splitter) read(b []byte) error {
	if uint64(len(b)) > s.left {
		return fmt.Errorf("%w: it is cut off", ErrMalformed)
	}
	s.left -= uint64(len(b))
	_, err := io.ReadFull(s.in, b)
	return unexpectedEOF(err)
}

// readTo appends n bytes of the body to b; they are known to be there.
func (s *Splitter) readTo(b *[]byte, n int) error {
	at := len(*b)
	*b = slices.Grow(*b, n)[:at+n]
	return s.read((*b)[at:])
}

// skip discards n bytes of the body.
func (s *Splitter) skip(n uint64) error {
	if n > s.left {
		return fmt.Errorf("%w: it is cut off", ErrMalformed)
	}
	s.left -= n
	_, err := s.in.Discard(int(n))
	return unexpectedEOF(err)
}

// unexpectedEOF converts io.EOF, which here means that the body is shorter than its declared size.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// sized returns a slice of n bytes with undefined contents, reusing b if it is large enough.
func sized(b []byte, n int) []byte {
	if n <= cap(b) {
		return b[:n]
	}
	return make([]byte, n)
}
