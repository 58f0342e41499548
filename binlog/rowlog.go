package binlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/support/spool"
)

// A rowLog holds the row events of one open transaction, in order. They stay in memory up to a limit that all open
// transactions share. Beyond it they go to a file, which is unlinked at once so that a crash leaves nothing behind. It
// is not safe for concurrent use.
//
// An entry is the same in memory and in the file: body length u32, table index u16, event type u8, flags u8, body. The
// body is that of a row event. For an oversized row it ends with the bitmap of the columns in the original image and
// that image's size, u64.
type rowLog struct {
	mem     *memory
	spool   *spoolSpace
	tables  []*event.Table // by table index
	full    [][]byte       // full pages in memory; no entry spans two pages
	buf     []byte         // the page being filled
	file    *os.File       // nil while everything is in memory
	written int64          // bytes in the file
	entries int

	savepoints []savepoint
}

const (
	entryHead = 8
	// entryTooLarge flags a row over the row limit, of which only short values are kept.
	entryTooLarge = 1
	// pageSize is the size of a page, unless one entry is larger. A small transaction gets a smaller page.
	pageSize = 256 << 10
	// spoolChunk is how much a spooling log buffers before each write.
	spoolChunk = pageSize
	// keepBuffer is the largest buffer kept for the next transaction.
	keepBuffer = 1 << 20
)

// memory allocates and counts the pages of all open transactions of a Reader.
type memory struct {
	limit, used int64
	free        [][]byte // pages of pageSize for reuse; with used, they stay within the limit
}

// has reports whether size more bytes fit within the limit.
func (m *memory) has(size int) bool { return m.used+int64(size) <= m.limit }

// take returns an empty page, regardless of the limit.
func (m *memory) take(size int) []byte {
	if len(m.free) > 0 && size == pageSize {
		m.used += pageSize
		return m.pop()
	}
	m.add(size)
	return make([]byte, 0, size)
}

// add counts size more bytes as used, and drops the free pages that no longer fit within the limit.
func (m *memory) add(size int) {
	m.used += int64(size)
	for len(m.free) > 0 && !m.has(len(m.free)*pageSize) {
		m.pop()
	}
}

func (m *memory) pop() []byte {
	last := len(m.free) - 1
	b := m.free[last]
	m.free[last] = nil
	m.free = m.free[:last]
	return b
}

// put releases a page.
func (m *memory) put(b []byte) {
	m.used -= int64(cap(b))
	if cap(b) == pageSize && m.has((len(m.free)+1)*pageSize) {
		m.free = append(m.free, b[:0])
	}
}

// spoolSpace is the disk space that open transactions share.
type spoolSpace struct {
	dir   string
	limit int64
	used  int64

	reserve func(size int64) bool // Options.ReserveSpool
}

// free subtracts n bytes from those in use.
func (s *spoolSpace) free(n int64) {
	s.used -= n
	if s.reserve != nil {
		s.reserve(s.used)
	}
}

// errSpoolTaken is returned when Options.ReserveSpool refuses.
var errSpoolTaken = errors.New("a transaction is waiting for the part of limits.spool that stalled topics take")

// errSpoolFull is returned when open transactions need more than limits.spool.
var errSpoolFull = errors.New("spool limit reached")

// entry is one row event kept in a log.
type entry struct {
	table    *event.Table
	kind     byte // event type: WRITE_ROWS v1 or v2
	body     []byte
	tooLarge uint64 // size of an oversized row, or 0
	present  []byte // for an oversized row, the bitmap of the columns in its original image
}

// add appends a copy of a row event.
func (l *rowLog) add(t *event.Table, kind byte, body []byte) error {
	return l.reserve(t, kind, len(body), func(dst []byte) error { copy(dst, body); return nil })
}

// addTooLarge is like add, for an oversized row.
func (l *rowLog) addTooLarge(t *event.Table, kind byte, body []byte) error {
	err := l.add(t, kind, body)
	if err == nil {
		l.buf[len(l.buf)-len(body)-1] = entryTooLarge
	}
	return err
}

// addFrom appends a row event of n bytes that is read from r.
func (l *rowLog) addFrom(t *event.Table, kind byte, n int, r io.Reader) error {
	return l.reserve(t, kind, n, func(dst []byte) error {
		_, err := io.ReadFull(r, dst)
		return err
	})
}

// addSplit appends each row of the splitter's event as a separate entry. limit is the row limit.
func (l *rowLog) addSplit(t *event.Table, s *event.Splitter, limit int64) error {
	for {
		more, err := l.addNext(t, s, limit)
		if err != nil || !more {
			return err
		}
	}
}

func (l *rowLog) addNext(t *event.Table, s *event.Splitter, limit int64) (more bool, err error) {
	i, err := l.tableIndex(t)
	if err != nil {
		return false, err
	}
	if l.entries > 0 && l.mustSpool(int(min(uint64(limit), s.Left()))) {
		if err := l.flush(); err != nil {
			return false, err
		}
	}
	at, room := len(l.buf), cap(l.buf)
	buf, err := s.Next(append(l.buf, make([]byte, entryHead)...))
	l.buf = buf[:at]
	l.mem.add(cap(l.buf) - room)
	if errors.Is(err, io.EOF) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	flags := byte(0)
	if s.TooLarge() {
		flags = entryTooLarge
		buf = append(buf, s.Present()...)
		buf = binary.LittleEndian.AppendUint64(buf, s.Size())
		l.mem.add(cap(buf) - cap(l.buf))
	}
	l.buf = buf
	putHead(buf[at:], len(buf)-at-entryHead, i, byte(event.TypeWriteRows), flags)
	l.entries++
	return true, nil
}

func putHead(b []byte, n int, table uint16, kind, flags byte) {
	binary.LittleEndian.PutUint32(b, uint32(n))
	binary.LittleEndian.PutUint16(b[4:], table)
	b[6], b[7] = kind, flags
}

func (l *rowLog) reserve(t *event.Table, kind byte, n int, put func([]byte) error) error {
	i, err := l.tableIndex(t)
	if err != nil {
		return err
	}
	if l.entries > 0 && l.mustSpool(entryHead+n) {
		if err := l.flush(); err != nil {
			return err
		}
	}
	l.grow(entryHead + n)
	at := len(l.buf) - entryHead - n
	putHead(l.buf[at:], n, i, kind, 0)
	if err := put(l.buf[at+entryHead:]); err != nil {
		l.buf = l.buf[:at]
		return err
	}
	l.entries++
	return nil
}

// mustSpool reports whether the log must be flushed before n more bytes are added.
func (l *rowLog) mustSpool(n int) bool {
	if len(l.buf) == 0 {
		return false
	}
	if l.file != nil {
		return len(l.buf)+n > spoolChunk
	}
	return len(l.buf)+n > cap(l.buf) && !l.mem.has(max(n, min(2*cap(l.buf), pageSize)))
}

// grow extends buf by n bytes. It doubles a small page, and starts a new one after a full page.
func (l *rowLog) grow(n int) {
	need := len(l.buf) + n
	switch {
	case need <= cap(l.buf):
	case len(l.buf) == 0 || need <= pageSize:
		b := append(l.mem.take(max(need, min(2*cap(l.buf), pageSize), 4<<10)), l.buf...)
		l.mem.put(l.buf)
		l.buf = b
	default:
		l.full = append(l.full, l.buf)
		l.buf, need = l.mem.take(max(n, pageSize)), n
	}
	l.buf = l.buf[:need]
}

func (l *rowLog) tableIndex(t *event.Table) (uint16, error) {
	for i := len(l.tables) - 1; i >= 0; i-- {
		if l.tables[i] == t {
			return uint16(i), nil
		}
	}
	if len(l.tables) > 0xffff {
		return 0, fmt.Errorf("transaction with more than %d table versions", len(l.tables))
	}
	l.tables = append(l.tables, t)
	return uint16(len(l.tables) - 1), nil
}

// flush moves the entries in memory to the file.
func (l *rowLog) flush() error {
	if len(l.buf) == 0 {
		return nil
	}
	if l.spool.used+int64(l.size()) > l.spool.limit {
		return fmt.Errorf("%w: open transactions need more than %d bytes on disk", errSpoolFull, l.spool.limit)
	}
	if reserve := l.spool.reserve; reserve != nil && !reserve(l.spool.used+int64(l.size())) {
		return errSpoolTaken
	}
	if l.file == nil {
		f, err := spool.CreateUnlinked(l.spool.dir)
		if err != nil {
			return fmt.Errorf("%w: %w", errSpoolDisk, err)
		}
		l.file = f
	}
	for _, page := range l.full {
		if err := l.write(page); err != nil {
			return err
		}
	}
	l.releaseFull()
	if err := l.write(l.buf); err != nil {
		return err
	}
	if cap(l.buf) > spoolChunk {
		l.release()
	}
	l.buf = l.buf[:0]
	return nil
}

func (l *rowLog) write(page []byte) error {
	n, err := l.file.Write(page)
	l.spool.used += int64(n)
	l.written += int64(n)
	if err != nil {
		return fmt.Errorf("%w in %s: %w", errSpoolDisk, l.spool.dir, err)
	}
	return nil
}

// size returns the number of bytes in memory.
func (l *rowLog) size() (n int) {
	for _, page := range l.full {
		n += len(page)
	}
	return n + len(l.buf)
}

// release frees the page being filled.
func (l *rowLog) release() {
	l.mem.put(l.buf)
	l.buf = nil
}

// releaseFull frees the full pages.
func (l *rowLog) releaseFull() {
	for i, page := range l.full {
		l.mem.put(page)
		l.full[i] = nil
	}
	l.full = l.full[:0]
}

// hold shrinks the log of a prepared XA branch, which may be kept for long. The log moves to the file if it exceeds a
// quarter of the memory limit, or if all logs together exceed half of it.
func (l *rowLog) hold() error {
	if int64(l.size()) > l.mem.limit/4 || l.mem.used > l.mem.limit/2 || l.file != nil {
		if err := l.flush(); err != nil {
			return err
		}
		l.release()
		return nil
	}
	if cap(l.buf) > len(l.buf) {
		b := append(l.mem.take(len(l.buf)), l.buf...)
		l.mem.put(l.buf)
		l.buf = b
	}
	return nil
}

// reset empties the log for the next transaction.
func (l *rowLog) reset() {
	if l.file != nil {
		l.file.Close()
		l.spool.free(l.written)
		l.file, l.written = nil, 0
	}
	l.releaseFull()
	if cap(l.buf) > keepBuffer {
		l.release()
	}
	l.buf = l.buf[:0]
	clear(l.tables)
	l.tables = l.tables[:0]
	l.entries, l.savepoints = 0, l.savepoints[:0]
}

// discard empties the log and frees its buffer.
func (l *rowLog) discard() {
	l.reset()
	l.release()
}

// A logReader walks the entries of a rowLog once, the file first, then the memory.
type logReader struct {
	log  *rowLog
	off  int64  // read offset in the file
	page []byte // page[r:w] was read from the file and not yet returned
	r, w int
	full int // pages of log.full that were read
	pos  int // read offset in the next page, which is log.buf after the full ones
}

// next returns the next entry, or false after the last one. The entry's body is valid until the next call.
func (r *logReader) next(e *entry) (bool, error) {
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

func (r *logReader) fillEntry(e *entry, head, body []byte) {
	e.table = r.log.tables[binary.LittleEndian.Uint16(head[4:])]
	e.kind = head[6]
	e.body = body
	e.tooLarge = 0
	e.present = nil
	if head[7]&entryTooLarge != 0 {
		at := len(body) - 8
		e.tooLarge = binary.LittleEndian.Uint64(body[at:])
		body = body[:at]
		at -= (len(e.table.Columns) + 7) / 8
		e.body, e.present = body[:at], body[at:]
	}
}

func (r *logReader) nextSpooled(e *entry) (bool, error) {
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
func (r *logReader) load(n int) error {
	if r.w-r.r >= n {
		return nil
	}
	rest := r.page[r.r:r.w]
	if n > cap(r.page) {
		r.page = make([]byte, max(n, spoolChunk))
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
