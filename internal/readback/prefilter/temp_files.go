package prefilter

import (
	"fmt"
	"os"
	"slices"

	"outbox-relay/internal/support/spool"
)

// tempFile is an unlinked temporary file, which the first write creates.
type tempFile struct {
	dir     string
	handle  *os.File
	written int64
}

func (f *tempFile) write(b []byte) (err error) {
	if f.handle == nil {
		if f.handle, err = spool.CreateUnlinked(f.dir); err != nil {
			return err
		}
	}
	n, err := f.handle.Write(b)
	f.written += int64(n)
	return err
}

func (f *tempFile) readAt(b []byte, offset int64) error {
	if _, err := f.handle.ReadAt(b, offset); err != nil {
		return fmt.Errorf("reading a temporary file: %w", err)
	}
	return nil
}

func (f *tempFile) close() {
	if f.handle != nil {
		f.handle.Close()
	}
	f.handle, f.written = nil, 0
}

// logBufferSize is how much a log writes at once.
const logBufferSize = 64 << 10

// dataLog has the data of the items. Little of it is ever read.
type dataLog struct {
	tempFile

	unwritten []byte // not written yet
	buf       []byte
}

func (l *dataLog) add(data []byte) (offset int64, err error) {
	if len(l.unwritten)+len(data) > logBufferSize {
		err = l.write(l.unwritten)
		l.unwritten = l.unwritten[:0]
	}
	offset = l.written + int64(len(l.unwritten))
	l.unwritten = append(l.unwritten, data...)
	return offset, err
}

// read returns data that is valid until the next call.
func (l *dataLog) read(offset int64, size int) ([]byte, error) {
	if offset >= l.written {
		return l.unwritten[offset-l.written:][:size], nil
	}
	l.buf = slices.Grow(l.buf[:0], size)[:size]
	return l.buf, l.readAt(l.buf, offset)
}

func (l *dataLog) close() {
	l.tempFile.close()
	l.unwritten, l.buf = nil, nil
}
