package prefilter

import (
	"fmt"
	"os"
	"slices"

	"outbox-relay/internal/support/spool"
)

// file is an unlinked temporary file, which the first write creates.
type file struct {
	dir     string
	handle  *os.File
	written int64
}

func (f *file) write(b []byte) (err error) {
	if f.handle == nil {
		if f.handle, err = spool.CreateUnlinked(f.dir); err != nil {
			return err
		}
	}
	n, err := f.handle.Write(b)
	f.written += int64(n)
	return err
}

func (f *file) readAt(b []byte, offset int64) error {
	if _, err := f.handle.ReadAt(b, offset); err != nil {
		return fmt.Errorf("reading a temporary file: %w", err)
	}
	return nil
}

func (f *file) close() {
	if f.handle != nil {
		f.handle.Close()
	}
	f.handle, f.written = nil, 0
}

// logBuffer is how much a log writes at once.
const logBuffer = 64 << 10

// log has the data of the items. Little of it is ever read.
type log struct {
	file

	tail []byte // not written yet
	buf  []byte
}

func (l *log) add(data []byte) (offset int64, err error) {
	if len(l.tail)+len(data) > logBuffer {
		err = l.write(l.tail)
		l.tail = l.tail[:0]
	}
	offset = l.written + int64(len(l.tail))
	l.tail = append(l.tail, data...)
	return offset, err
}

// read returns data that is valid until the next call.
func (l *log) read(offset int64, size int) ([]byte, error) {
	if offset >= l.written {
		return l.tail[offset-l.written:][:size], nil
	}
	l.buf = slices.Grow(l.buf[:0], size)[:size]
	return l.buf, l.readAt(l.buf, offset)
}

func (l *log) close() {
	l.file.close()
	l.tail, l.buf = nil, nil
}
