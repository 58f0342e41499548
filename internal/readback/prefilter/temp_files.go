package prefilter

import (
	"fmt"
	"os"
	"slices"

	"outbox-relay/internal/support/spool"
)

// A Filter may receive more rows and records than fit in memory. This file has the two types with which it stores them
// on disk: tempFile, an append-only file, and dataLog, which buffers many small writes to such a file.

// tempFile is an append-only temporary file. The first write creates the file, so small inputs never touch the disk.
// The file is unlinked from its directory, so it disappears even if the process is killed.
type tempFile struct {
	dir     string
	handle  *os.File // nil before the first write
	written int64    // the size of the file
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

// logBufferSize is the number of bytes that a dataLog collects before it writes them to its file.
const logBufferSize = 64 << 10

// dataLog stores the data that the caller of Filter.Add attaches to each row or record. The data is needed again only
// for the few items that are not matched, so writes are buffered and reads are not.
type dataLog struct {
	tempFile

	unwritten []byte // the end of the log, which is not in the file yet
	buf       []byte // reused for the results of read
}

// add appends data to the log, and returns the offset from which read can retrieve it. The data is never split between
// the file and the buffer.
func (l *dataLog) add(data []byte) (offset int64, err error) {
	if len(l.unwritten)+len(data) > logBufferSize {
		err = l.write(l.unwritten)
		l.unwritten = l.unwritten[:0]
	}

	offset = l.written + int64(len(l.unwritten))
	l.unwritten = append(l.unwritten, data...)
	return offset, err
}

// read returns the size bytes that add has stored at offset. The result is valid until the next call of read or add.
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
