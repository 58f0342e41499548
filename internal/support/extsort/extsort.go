// Package extsort sorts more items than fit in memory. Its temporary file is unlinked as soon as it is created, so
// nothing is left behind even after a kill.
package extsort

import (
	"bufio"
	"cmp"
	"container/heap"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"os"
	"slices"

	"outbox-relay/internal/support/spool"
)

const (
	itemBytes = 48 // of an item while it is sorted, without its data
	headBytes = 20 // of an item on disk, without its data
	// The runs of a merge divide the memory among their buffers, within these bounds.
	minBuffer, maxBuffer = 1 << 10, 32 << 10
	// maxRuns bounds the read buffers of a merge. More runs are first merged into one.
	maxRuns = 1024
)

// Key orders items by Group, then by Rank. Items with equal keys come in any order.
type Key struct{ Group, Rank uint64 }

// Compare returns -1, 0 or 1 as k comes before, with or after other.
func (k Key) Compare(other Key) int {
	if k.Group != other.Group {
		return cmp.Compare(k.Group, other.Group)
	}
	return cmp.Compare(k.Rank, other.Rank)
}

type item struct {
	key      Key
	from, to uint32 // in Sorter.data
}

// Sorter collects items. One goroutine uses it, and calls Close.
type Sorter struct {
	dir    string
	memory int
	items  []item
	spare  []item // for sort
	data   []byte
	file   *os.File
	ends   []int64 // of the sorted runs in file
}

// New returns a Sorter that holds about memory bytes, and writes the rest to a file in dir.
func New(dir string, memory int) *Sorter { return &Sorter{dir: dir, memory: memory} }

// Add adds a copy of data.
func (s *Sorter) Add(ctx context.Context, key Key, data []byte) error {
	s.items = append(s.items, item{key, uint32(len(s.data)), uint32(len(s.data) + len(data))})
	s.data = append(s.data, data...)
	if len(s.data)+itemBytes*len(s.items) < s.memory {
		return nil
	}
	return s.spill(ctx)
}

// Visit receives an item, whose data is valid during the call.
type Visit func(key Key, data []byte) error

// Each visits all items in order. Afterwards more may be added, and Each may be called again.
func (s *Sorter) Each(ctx context.Context, visit Visit) error {
	if s.file == nil {
		return s.eachInMemory(ctx, visit)
	}
	if err := s.spill(ctx); err != nil {
		return err
	}
	s.items = nil
	s.spare = nil
	s.data = nil
	return s.merge(ctx, visit)
}

// Close drops all items.
func (s *Sorter) Close() {
	if s.file != nil {
		s.file.Close()
	}
	*s = Sorter{dir: s.dir, memory: s.memory}
}

func (s *Sorter) eachInMemory(ctx context.Context, visit Visit) error {
	s.sort()
	for _, it := range s.items {
		if err := visit(it.key, s.data[it.from:it.to]); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// sort first distributes the items by the leading bits of Group. If those are hashes, little is left to compare.
func (s *Sorter) sort() {
	width := bits.Len(uint(len(s.items) / 4))
	next := make([]int32, 1<<width+1) // where each bucket continues
	for _, it := range s.items {
		next[it.key.Group>>(64-width)+1]++
	}
	for i := 1; i < len(next); i++ {
		next[i] += next[i-1]
	}
	s.items, s.spare = slices.Grow(s.spare[:0], len(s.items))[:len(s.items)], s.items
	for _, it := range s.spare {
		bucket := it.key.Group >> (64 - width)
		s.items[next[bucket]] = it
		next[bucket]++
	}
	var from int32
	for _, end := range next {
		slices.SortFunc(s.items[from:end], func(a, b item) int { return a.key.Compare(b.key) })
		from = end
	}
}

func (s *Sorter) spill(ctx context.Context) error {
	err := s.writeRun(ctx, s.eachInMemory)
	s.items, s.data = s.items[:0], s.data[:0]
	if err == nil && len(s.ends) >= maxRuns {
		old := Sorter{memory: s.memory, file: s.file, ends: s.ends}
		defer old.Close()
		s.file, s.ends = nil, nil
		err = s.writeRun(ctx, old.merge)
	}
	if err != nil {
		return fmt.Errorf("writing a temporary file: %w", err)
	}
	return nil
}

func (s *Sorter) writeRun(ctx context.Context, each func(context.Context, Visit) error) (err error) {
	if s.file == nil {
		if s.file, err = spool.CreateUnlinked(s.dir); err != nil {
			return err
		}
	}
	w := bufio.NewWriterSize(s.file, maxBuffer)
	err = each(ctx, func(key Key, data []byte) error {
		b := binary.LittleEndian.AppendUint64(w.AvailableBuffer(), key.Group)
		b = binary.LittleEndian.AppendUint64(b, key.Rank)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(data)))
		_, err := w.Write(append(b, data...))
		return err
	})
	if err := cmp.Or(err, w.Flush()); err != nil {
		return err
	}
	end, err := s.file.Seek(0, io.SeekCurrent)
	s.ends = append(s.ends, end)
	return err
}

func (s *Sorter) merge(ctx context.Context, visit Visit) error {
	buffer := min(max(s.memory/max(len(s.ends), 1), minBuffer), maxBuffer)
	var open runs
	var from int64
	for _, end := range s.ends {
		if end == from {
			continue
		}
		r := &run{in: bufio.NewReaderSize(io.NewSectionReader(s.file, from, end-from), buffer)}
		if err := r.next(); err != nil {
			return err
		}
		heap.Push(&open, r)
		from = end
	}
	for len(open) > 0 && ctx.Err() == nil {
		if err := visit(open[0].key, open[0].data); err != nil {
			return err
		}
		switch err := open[0].next(); {
		case err == nil:
			heap.Fix(&open, 0)
		case errors.Is(err, io.EOF):
			heap.Pop(&open)
		default:
			return err
		}
	}
	return ctx.Err()
}

// run reads one sorted part of the file.
type run struct {
	key  Key
	data []byte
	in   *bufio.Reader
	head [headBytes]byte
}

func (r *run) next() error {
	if _, err := io.ReadFull(r.in, r.head[:]); err != nil {
		return err
	}
	r.key = Key{binary.LittleEndian.Uint64(r.head[:]), binary.LittleEndian.Uint64(r.head[8:])}
	size := int(binary.LittleEndian.Uint32(r.head[16:]))
	r.data = slices.Grow(r.data[:0], size)[:size]
	_, err := io.ReadFull(r.in, r.data)
	return err
}

// runs is a heap, by the key of each run's current item.
type runs []*run

func (h runs) Len() int           { return len(h) }
func (h runs) Less(i, j int) bool { return h[i].key.Compare(h[j].key) < 0 }
func (h runs) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *runs) Push(r any)        { *h = append(*h, r.(*run)) }

func (h *runs) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
