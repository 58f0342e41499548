package rowbuf

import (
	"encoding/binary"
	"fmt"
	"io"

	"outbox-relay/binlog/event"
)

// Entry is one row event kept in a log.
type Entry struct {
	Table    *event.Table
	Kind     byte // event type: WRITE_ROWS v1 or v2
	Body     []byte
	TooLarge uint64 // size of an oversized row, or 0
	Present  []byte // for an oversized row, the bitmap of the columns in its original image
}

// A Cursor walks the entries of a Log once, the file first, then the memory.
type Cursor struct {
	log  *Log
	off  int64  // read offset in the file
	page []byte // page[r:w] was read from the file and not yet returned
	r, w int
	full int // pages of log.full that were read
	pos  int // read offset in the next page, which is log.buf after the full ones
}

// Start begins a walk at the first entry of l.
func (r *Cursor) Start(l *Log) { *r = Cursor{log: l, page: r.page} }

// Started reports whether a walk has begun and was not stopped.
func (r *Cursor) Started() bool { return r.log != nil }

// Stop ends the walk. It drops the log, and a buffer that a large row has grown.
func (r *Cursor) Stop() {
	r.log = nil
	if cap(r.page) > keepBuffer {
		r.page = nil
	}
}

// Next returns the next entry, or false after the last one. The entry's body is valid until the next call.
func (r *Cursor) Next(e *Entry) (bool, error) {
	l := r.log
	if l.file != nil && (r.off < l.written || r.r < r.w) {
		return r.nextSpooled(e)
	}
	in := l.buf
	if r.full < len(l.full) {
		in = l.full[r.full]
	}
	if r.pos == len(in) {
		return false, nil
	}
	head := in[r.pos:]
	n := int(binary.LittleEndian.Uint32(head))
	r.fillEntry(e, head, head[entryHead:entryHead+n])
	r.pos += entryHead + n
	if r.pos == len(in) && r.full < len(l.full) {
		r.full, r.pos = r.full+1, 0
	}
	return true, nil
}

func (r *Cursor) fillEntry(e *Entry, head, body []byte) {
	e.Table = r.log.tables[binary.LittleEndian.Uint16(head[4:])]
	e.Kind = head[6]
	e.Body = body
	e.TooLarge = 0
	e.Present = nil
	if head[7]&entryTooLarge != 0 {
		at := len(body) - 8
		e.TooLarge = binary.LittleEndian.Uint64(body[at:])
		body = body[:at]
		at -= (len(e.Table.Columns) + 7) / 8
		e.Body, e.Present = body[:at], body[at:]
	}
}

func (r *Cursor) nextSpooled(e *Entry) (bool, error) {
	if err := r.load(entryHead); err != nil {
		return false, err
	}
	n := int(binary.LittleEndian.Uint32(r.page[r.r:]))
	if err := r.load(entryHead + n); err != nil {
		return false, err
	}
	head := r.page[r.r:]
	r.fillEntry(e, head, head[entryHead:entryHead+n])
	r.r += entryHead + n
	return true, nil
}

// load makes n bytes of the file available at page[r.r:].
func (r *Cursor) load(n int) error {
	if r.w-r.r >= n {
		return nil
	}
	rest := r.page[r.r:r.w]
	if n > cap(r.page) {
		r.page = make([]byte, max(n, SpoolChunk))
	}
	r.page = r.page[:cap(r.page)]
	r.w = copy(r.page, rest)
	r.r = 0
	want := int(min(int64(len(r.page)-r.w), r.log.written-r.off))
	m, err := r.log.file.ReadAt(r.page[r.w:r.w+want], r.off)
	r.w += m
	r.off += int64(m)
	if r.w < n {
		if err == nil {
			err = io.ErrUnexpectedEOF
		}
		return fmt.Errorf("reading a spooled transaction: %w", err)
	}
	return nil
}
