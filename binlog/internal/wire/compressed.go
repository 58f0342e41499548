package wire

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zlib"

	"outbox-relay/binlog/event"
)

// Deflated reads MariaDB's compressed data, which is alike in events and in COMPRESSED columns:
//
//	u8 0x80 | 0x08 if there is no zlib frame | n · n bytes of inflated length, big-endian · deflate data
//
// The zero value is ready for Open, and reuses its memory.
type Deflated struct {
	source       trackedReader
	in           *bufio.Reader
	framed, bare io.ReadCloser
	out          io.Reader // one of the two
	left         int
	probe        [1]byte
}

// trackedReader remembers a failure of the connection, so that it is not taken for damaged data.
type trackedReader struct {
	io.Reader
	err error
}

func (t *trackedReader) Read(b []byte) (int, error) {
	n, err := t.Reader.Read(b)
	if err != nil && err != io.EOF { //nolint:errorlint // a wrapped EOF is a lost connection
		t.err = err
	}
	return n, err
}

// maxInflated is the server's own limit for a packet, and so for a statement or a value.
const maxInflated = 1<<30 + 1<<20

// Open reads the header of the compressed data in source.
func (d *Deflated) Open(source io.Reader) error {
	const zlibMethod, unframed, lengthMask = 0x80, 0x08, 0x07
	if d.in == nil {
		d.in = bufio.NewReader(nil)
	}
	d.source, d.left = trackedReader{Reader: source}, 0
	d.in.Reset(&d.source)
	head, err := d.in.ReadByte()
	var size uint64
	for i := byte(0); i < head&lengthMask && err == nil; i++ {
		var b byte
		b, err = d.in.ReadByte()
		size = size<<8 | uint64(b)
	}
	switch {
	case err != nil:
	case head&0xf0 != zlibMethod || size > maxInflated:
		err = fmt.Errorf("header %#x with length %d", head, size)
	case head&unframed != 0:
		if d.bare == nil {
			d.bare = flate.NewReader(d.in)
		}
		d.out, err = d.bare, d.bare.(flate.Resetter).Reset(d.in, nil)
	case d.framed == nil:
		d.framed, err = zlib.NewReader(d.in)
		d.out = d.framed
	default:
		d.out, err = d.framed, d.framed.(zlib.Resetter).Reset(d.in, nil)
	}
	if err != nil {
		return d.failed(err)
	}
	d.left = int(size)
	return nil
}

// Len returns the number of inflated bytes that are not yet read.
func (d *Deflated) Len() int { return d.left }

func (d *Deflated) failed(err error) error {
	if d.source.err != nil {
		return d.source.err
	}
	return fmt.Errorf("%w: compressed data: %v", ErrCorrupt, err)
}

// Read returns exactly the announced length, or an error.
func (d *Deflated) Read(b []byte) (int, error) {
	if d.left == 0 {
		return 0, io.EOF
	}
	n, err := io.ReadFull(d.out, b[:min(len(b), d.left)])
	d.left -= n
	if err == nil && d.left == 0 {
		if _, err = io.ReadFull(d.out, d.probe[:]); errors.Is(err, io.EOF) { // which verifies the checksum
			return n, nil
		} else if err == nil {
			err = errors.New("longer than announced")
		}
	}
	if err != nil {
		return 0, d.failed(err) // with a full count, io.ReadFull would drop the error
	}
	return n, nil
}

// InflatedEvent is the body of a compressed event as it would be without compression. It implements BigBody.
type InflatedEvent struct {
	packed Event
	small  bytes.Reader // over packed.Body
	source io.Reader
	buf    []byte
	head   []byte // the unread part of buf, which precedes the compressed data
	data   Deflated
}

func (e *InflatedEvent) begin(ev *Event) {
	e.packed = *ev
	e.source = ev.Big
	e.buf = e.buf[:0]
	if ev.Big == nil {
		e.small.Reset(ev.Body)
		e.source = &e.small
	}
}

// takePlain appends n uncompressed bytes to buf.
func (e *InflatedEvent) takePlain(n int) error {
	if e.packed.Big == nil && n > e.small.Len() || e.packed.Big != nil && n > e.packed.Big.Len() {
		return fmt.Errorf("%w: %s is cut off", ErrCorrupt, e.packed.Type)
	}
	e.buf = append(e.buf, make([]byte, n)...)
	_, err := io.ReadFull(e.source, e.buf[len(e.buf)-n:])
	return err
}

// replace makes ev the inflated event, which is held in memory if it has at most limit bytes.
func (e *InflatedEvent) replace(ev *Event, t event.Type, limit int) error {
	if err := e.data.Open(e.source); err != nil {
		return err
	}
	ev.Type = t
	ev.Body = nil
	ev.Big = e
	e.head = e.buf
	if e.Len() > limit {
		return nil
	}
	e.buf = append(e.buf, make([]byte, e.data.left)...)
	if _, err := io.ReadFull(&e.data, e.buf[len(e.head):]); err != nil {
		return err
	}
	ev.Body, ev.Big = e.buf, nil
	return e.Skip()
}

// Len returns the number of unread body bytes.
func (e *InflatedEvent) Len() int { return len(e.head) + e.data.left }

// Skip discards the rest of the event.
func (e *InflatedEvent) Skip() error { return e.packed.Skip() }

func (e *InflatedEvent) Read(b []byte) (int, error) {
	if len(e.head) == 0 {
		return e.data.Read(b)
	}
	n := copy(b, e.head)
	e.head = e.head[n:]
	return n, nil
}

// Query inflates a QUERY_COMPRESSED, in which only the statement's text is compressed.
func (e *InflatedEvent) Query(ev *Event, limit int) error {
	e.begin(ev)
	if err := e.takePlain(QueryPostHeader); err != nil {
		return err
	}
	status, schema := int(binary.LittleEndian.Uint16(e.buf[11:])), int(e.buf[8])
	if err := e.takePlain(status + schema + 1); err != nil {
		return err
	}
	return e.replace(ev, event.TypeQuery, limit)
}

// Rows inflates a compressed row event, in which only the row images are compressed. Before and after the call,
// bigHead holds the start of an event that is not in memory.
func (e *InflatedEvent) Rows(ev *Event, columns int, bigHead []byte, limit int) error {
	e.begin(ev)
	if ev.Big != nil {
		e.buf = append(e.buf, bigHead...)
	}
	bitmaps := (columns + 7) / 8
	if ev.Type == event.TypeUpdateRowsCompressed {
		bitmaps *= 2
	}
	var count [3]byte
	if err := e.takePlain(RowsHeadSize - len(e.buf) + len(AppendCount(count[:0], columns)) + bitmaps); err != nil {
		return err
	}
	if err := e.replace(ev, event.TypeWriteRowsV1, limit); err != nil || ev.Big == nil {
		return err
	}
	_, err := io.ReadFull(e, bigHead)
	return err
}

// AppendCount appends a number of columns as a length-encoded integer.
func AppendCount(dst []byte, n int) []byte {
	if n < 0xfb {
		return append(dst, byte(n))
	}
	return append(dst, 0xfc, byte(n), byte(n>>8))
}
