package rowbuf

import "errors"

// Memory allocates and counts the pages of all open transactions of a Reader.
type Memory struct {
	Limit, Used int64
	free        [][]byte // pages of pageSize for reuse; with Used, they stay within the limit
}

// has reports whether size more bytes fit within the limit.
func (m *Memory) has(size int) bool { return m.Used+int64(size) <= m.Limit }

// take returns an empty page, regardless of the limit.
func (m *Memory) take(size int) []byte {
	if len(m.free) > 0 && size == pageSize {
		m.Used += pageSize
		return m.pop()
	}
	m.add(size)
	return make([]byte, 0, size)
}

// add counts size more bytes as used, and drops the free pages that no longer fit within the limit.
func (m *Memory) add(size int) {
	m.Used += int64(size)
	for len(m.free) > 0 && !m.has(len(m.free)*pageSize) {
		m.pop()
	}
}

func (m *Memory) pop() []byte {
	last := len(m.free) - 1
	b := m.free[last]
	m.free[last] = nil
	m.free = m.free[:last]
	return b
}

// put releases a page.
func (m *Memory) put(b []byte) {
	m.Used -= int64(cap(b))
	if cap(b) == pageSize && m.has((len(m.free)+1)*pageSize) {
		m.free = append(m.free, b[:0])
	}
}

// Spool is the disk space that open transactions share.
type Spool struct {
	Dir   string
	Limit int64
	Used  int64

	Reserve func(size int64) bool // Options.ReserveSpool
}

// free subtracts n bytes from those in use.
func (s *Spool) free(n int64) {
	s.Used -= n
	if s.Reserve != nil {
		s.Reserve(s.Used)
	}
}

// ErrSpoolTaken is returned when Options.ReserveSpool refuses.
var ErrSpoolTaken = errors.New("a transaction is waiting for the part of limits.spool that stalled topics take")

// ErrSpoolFull is returned when open transactions need more than limits.spool.
var ErrSpoolFull = errors.New("spool limit reached")

// ErrSpoolDisk marks a failure to create or write a spool file.
var ErrSpoolDisk = errors.New("the spool cannot be written")
