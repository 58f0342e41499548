// Package spool keeps many queues of messages in one temporary file. The file is unlinked at once, so a crash leaves
// nothing behind. Only a Budget is safe for concurrent use.
package spool

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

const (
	// maxBlocks bounds the memory that describes the file, whatever its limit.
	maxBlocks = 1 << 16
	minBlock  = 512
	// reserve is the disk space that is left for other files, such as the checkpoint.
	reserve = 32 << 20
	// headSize is that of a message's length and checksum.
	headSize = 8
	// extentBytes is the memory of an extent, with the spare capacity of its list.
	extentBytes = 96
)

// ErrFull is returned when the file has reached its limit.
var ErrFull = errors.New("the spool is full")

// Spool is the space that queues share. What the file cannot take is kept in memory, up to a limit.
type Spool struct {
	dir                string
	limit, memoryLimit int64
	blockSize          int64
	budget             *Budget

	file   *os.File // nil while no block is in use
	blocks int64    // in the file
	free   []int64  // offsets of unused blocks
	memory int64
	err    error
	buf    []byte
}

// New returns a spool of up to limit bytes in dir and memoryLimit bytes in memory. It creates no file yet.
func New(dir string, limit, memoryLimit int64) *Spool {
	return &Spool{
		dir: dir, limit: limit, memoryLimit: memoryLimit,
		blockSize: max(minBlock, limit/maxBlocks), budget: NewBudget(limit),
	}
}

// Share also keeps the file within b. It must precede the first Append.
func (s *Spool) Share(b *Budget) { s.budget = b }

// Err returns why the last message did not go to the file, or nil.
func (s *Spool) Err() error { return s.err }

// Exhausted reports whether the file takes no more and memory is at its limit.
func (s *Spool) Exhausted() bool { return s.memory >= s.memoryLimit }

// Room returns how many more bytes the file can take.
func (s *Spool) Room() int64 {
	growth := min(s.limit, s.budget.left()) - s.blocks*s.blockSize
	return int64(len(s.free))*s.blockSize + max(0, min(growth, s.diskRoom()))
}

func (s *Spool) diskRoom() int64 {
	var st unix.Statfs_t
	if unix.Statfs(s.dir, &st) != nil || st.Blocks == 0 { // a write will tell
		return s.limit
	}
	return int64(st.Bavail)*int64(st.Bsize) - reserve //nolint:unconvert // the types differ between systems
}

// Close frees the file. The queues must not be used afterwards.
func (s *Spool) Close() {
	if s.file != nil {
		s.file.Close()
	}
	s.file = nil
	s.blocks = 0
	s.free = nil
	s.budget.resize(0)
}

func (s *Spool) allocate() (offset int64, err error) {
	switch n := len(s.free); {
	case n > 0:
		offset, s.free = s.free[n-1], s.free[:n-1]
		return offset, nil
	case (s.blocks+1)*s.blockSize > s.limit:
		return 0, ErrFull
	case s.diskRoom() < s.blockSize:
		return 0, fmt.Errorf("the disk of %s is nearly full", s.dir)
	case !s.budget.resize((s.blocks + 1) * s.blockSize):
		return 0, ErrFull
	case s.file == nil:
		if s.file, err = CreateUnlinked(s.dir); err != nil {
			s.Close()
			return 0, err
		}
	}
	s.blocks++
	return (s.blocks - 1) * s.blockSize, nil
}

// CreateUnlinked returns a temporary file in dir that has no name, so that a crash leaves nothing behind.
func CreateUnlinked(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, ".outbox-relay-spool-*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (s *Spool) release(e extent) {
	if e.memory != nil {
		s.memory -= int64(len(e.memory)) + extentBytes
	} else if s.free = append(s.free, e.from-e.from%s.blockSize); int64(len(s.free)) == s.blocks {
		s.Close()
	}
}

// Queue is a queue of messages in a Spool. The zero value is empty.
type Queue struct {
	extents []extent
	count   int
}

// extent is the unread part of one block, or one message in memory. It is never empty.
type extent struct {
	from, to int64
	memory   []byte
}

// Len returns the number of messages.
func (q *Queue) Len() int { return q.count }

// Prepend moves the messages of front before those of q.
func (q *Queue) Prepend(front *Queue) {
	q.extents = append(front.extents, q.extents...)
	q.count += front.count
	*front = Queue{}
}

// Append adds a copy of a message to q. If the spool is exhausted it returns why and changes nothing, unless force is
// set.
func (s *Spool) Append(q *Queue, message []byte, force bool) error {
	b := binary.LittleEndian.AppendUint32(s.buf[:0], uint32(len(message)))
	b = append(binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(message)), message...)
	if cap(b) <= 1<<20 {
		s.buf = b
	}
	if s.err = s.write(q, b); s.err != nil {
		if s.Exhausted() && !force {
			return s.err
		}
		q.extents = append(q.extents, extent{to: int64(len(b)), memory: slices.Clone(b)})
		s.memory += int64(len(b)) + extentBytes
	}
	q.count++
	return nil
}

// write appends b to the blocks of q, whole or not at all.
func (s *Spool) write(q *Queue, b []byte) (err error) {
	before, end := len(q.extents), int64(0)
	if before > 0 {
		end = q.extents[before-1].to
	}
	for len(b) > 0 && err == nil {
		if n := len(q.extents); n == 0 || q.extents[n-1].memory != nil || q.extents[n-1].to%s.blockSize == 0 {
			var offset int64
			if offset, err = s.allocate(); err != nil {
				break
			}
			q.extents = append(q.extents, extent{from: offset, to: offset})
		}
		last := &q.extents[len(q.extents)-1]
		n := min(int64(len(b)), s.blockSize-last.to%s.blockSize)
		_, err = s.file.WriteAt(b[:n], last.to)
		last.to, b = last.to+n, b[n:]
	}
	if err != nil {
		for _, e := range q.extents[before:] {
			s.release(e)
		}
		q.extents = q.extents[:before]
		if before > 0 {
			q.extents[before-1].to = end
		}
	}
	return err
}

// First returns the first message of q, which must not be empty. The caller owns it.
func (s *Spool) First(q *Queue) ([]byte, error) {
	var head [headSize]byte
	if err := s.read(q, head[:]); err != nil {
		return nil, err
	}
	size := int64(binary.LittleEndian.Uint32(head[:]))
	if size > s.blocks*s.blockSize+s.memory {
		return nil, s.damaged()
	}
	b := make([]byte, headSize+size)
	if err := s.read(q, b); err != nil {
		return nil, err
	}
	if crc32.ChecksumIEEE(b[headSize:]) != binary.LittleEndian.Uint32(head[4:]) {
		return nil, s.damaged()
	}
	return b[headSize:], nil
}

func (s *Spool) damaged() error { return fmt.Errorf("the spool file in %s is damaged", s.dir) }

// read fills b from the start of q.
func (s *Spool) read(q *Queue, b []byte) error {
	for _, e := range q.extents {
		n := min(int64(len(b)), e.to-e.from)
		if e.memory != nil {
			copy(b, e.memory[e.from:])
		} else if _, err := s.file.ReadAt(b[:n], e.from); err != nil {
			return fmt.Errorf("reading the spool file in %s: %w", s.dir, err)
		}
		b = b[n:]
		if len(b) == 0 {
			return nil
		}
	}
	return s.damaged()
}

// Pop removes the first message of q, whose size First has shown.
func (s *Spool) Pop(q *Queue, size int) {
	for left := int64(headSize + size); left > 0; {
		e := &q.extents[0]
		if left < e.to-e.from {
			e.from += left
			break
		}
		left -= e.to - e.from
		s.release(*e)
		*e, q.extents = extent{}, q.extents[1:]
	}
	q.count--
}
