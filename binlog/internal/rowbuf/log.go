package rowbuf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/spool"
)

// A Log holds the row events of one open transaction, in order. They stay in memory up to a limit that all open
// transactions share. Beyond it they go to a file, which is unlinked at once so that a crash leaves nothing behind. It
// is not safe for concurrent use.
//
// An entry is the same in memory and in the file: body length u32, table index u16, event type u8, flags u8, body. The
// body is that of a row event. For an oversized row it ends with the bitmap of the columns in the original image and
// that image's size, u64.
type Log struct {
	mem     *Memory
	spool   *Spool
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
	// SpoolChunk is how much a spooling log buffers before each write.
	SpoolChunk = pageSize
	// keepBuffer is the largest buffer kept for the next transaction.
	keepBuffer = 1 << 20
)

// NewLog returns an empty log that shares mem and disk with the other open transactions.
func NewLog(mem *Memory, disk *Spool) *Log { return &Log{mem: mem, spool: disk} }

// Len returns the number of entries.
func (l *Log) Len() int { return l.entries }

// HasTable reports whether an entry was added for t since the last Reset.
func (l *Log) HasTable(t *event.Table) bool { return slices.Contains(l.tables, t) }

// Add appends a copy of a row event.
func (l *Log) Add(t *event.Table, kind byte, body []byte) error {
	return l.reserve(t, kind, len(body), func(dst []byte) error { copy(dst, body); return nil })
}

// addTooLarge is like Add, for an oversized row.
func (l *Log) addTooLarge(t *event.Table, kind byte, body []byte) error {
	err := l.Add(t, kind, body)
	if err == nil {
		l.buf[len(l.buf)-len(body)-1] = entryTooLarge
	}
	return err
}

// AddFrom appends a row event of n bytes that is read from r.
func (l *Log) AddFrom(t *event.Table, kind byte, n int, r io.Reader) error {
	return l.reserve(t, kind, n, func(dst []byte) error {
		_, err := io.ReadFull(r, dst)
		return err
	})
}

// AddSplit appends each row of the splitter's event as a separate entry. limit is the row limit.
func (l *Log) AddSplit(t *event.Table, s *event.Splitter, limit int64) error {
	for {
		more, err := l.addNext(t, s, limit)
		if err != nil || !more {
			return err
		}
	}
}

func (l *Log) addNext(t *event.Table, s *event.Splitter, limit int64) (more bool, err error) {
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

func (l *Log) reserve(t *event.Table, kind byte, n int, put func([]byte) error) error {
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
func (l *Log) mustSpool(n int) bool {
	if len(l.buf) == 0 {
		return false
	}
	if l.file != nil {
		return len(l.buf)+n > SpoolChunk
	}
	return len(l.buf)+n > cap(l.buf) && !l.mem.has(max(n, min(2*cap(l.buf), pageSize)))
}

// grow extends buf by n bytes. It doubles a small page, and starts a new one after a full page.
func (l *Log) grow(n int) {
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

func (l *Log) tableIndex(t *event.Table) (uint16, error) {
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
func (l *Log) flush() error {
	if len(l.buf) == 0 {
		return nil
	}
	if l.spool.Used+int64(l.size()) > l.spool.Limit {
		return fmt.Errorf("%w: open transactions need more than %s on disk", ErrSpoolFull, quote.Bytes(l.spool.Limit))
	}
	if reserve := l.spool.Reserve; reserve != nil && !reserve(l.spool.Used+int64(l.size())) {
		return ErrSpoolTaken
	}
	if l.file == nil {
		f, err := spool.CreateUnlinked(l.spool.Dir)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrSpoolDisk, err)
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
	if cap(l.buf) > SpoolChunk {
		l.release()
	}
	l.buf = l.buf[:0]
	return nil
}

func (l *Log) write(page []byte) error {
	n, err := l.file.Write(page)
	l.spool.Used += int64(n)
	l.written += int64(n)
	if err != nil {
		return fmt.Errorf("%w in %s: %w", ErrSpoolDisk, l.spool.Dir, err)
	}
	return nil
}

// size returns the number of bytes in memory.
func (l *Log) size() (n int) {
	for _, page := range l.full {
		n += len(page)
	}
	return n + len(l.buf)
}

// release frees the page being filled.
func (l *Log) release() {
	l.mem.put(l.buf)
	l.buf = nil
}

// releaseFull frees the full pages.
func (l *Log) releaseFull() {
	for i, page := range l.full {
		l.mem.put(page)
		l.full[i] = nil
	}
	l.full = l.full[:0]
}

// Hold shrinks the log of a prepared XA branch, which may be kept for long. The log moves to the file if it exceeds a
// quarter of the memory limit, or if all logs together exceed half of it.
func (l *Log) Hold() error {
	if int64(l.size()) > l.mem.Limit/4 || l.mem.Used > l.mem.Limit/2 || l.file != nil {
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

// Reset empties the log for the next transaction.
func (l *Log) Reset() {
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

// Discard empties the log and frees its buffer.
func (l *Log) Discard() {
	l.Reset()
	l.release()
}
