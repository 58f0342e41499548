package prefilter

import (
	"encoding/binary"
	"math"
	"slices"
)

const (
	// Items on disk are divided by the leading partBits of their groups.
	partBits = 8
	parts    = 1 << partBits

	itemBytes   = 32
	maxRunItems = math.MaxUint16 // items that are written at once

	sideBits, sizeBits = 3, 16
)

// itemRef is an item's side, and where the log has its data.
type itemRef uint64

func newItemRef(side Side, offset int64, size int) itemRef {
	return (itemRef(offset)<<sizeBits|itemRef(size))<<sideBits | itemRef(side)
}

func (p itemRef) side() Side    { return Side(p & (1<<sideBits - 1)) }
func (p itemRef) size() int     { return int(p >> sideBits & MaxData) }
func (p itemRef) offset() int64 { return int64(p >> (sideBits + sizeBits)) }

type item struct {
	Digest

	ref itemRef
}

func (it *item) part() int { return int(it.Group >> (64 - partBits)) }

func (it *item) encode(b []byte) {
	binary.LittleEndian.PutUint64(b, it.Group)
	binary.LittleEndian.PutUint64(b[8:], it.Content)
	binary.LittleEndian.PutUint64(b[16:], it.Row)
	binary.LittleEndian.PutUint64(b[24:], uint64(it.ref))
}

func (it *item) decode(b []byte) {
	it.Group = binary.LittleEndian.Uint64(b)
	it.Content = binary.LittleEndian.Uint64(b[8:])
	it.Row = binary.LittleEndian.Uint64(b[16:])
	it.ref = itemRef(binary.LittleEndian.Uint64(b[24:]))
}

// partitions keeps items so that those of a group can be read together. While they fit in memory they are one part.
type partitions struct {
	tempFile

	limit    int // of held
	inMemory []item
	runs     []spilledRun
	buf      []byte
}

// spilledRun is the items of one write, in the order of their parts.
type spilledRun struct {
	offset int64
	starts [parts + 1]uint16 // of each part, in items
}

func (p *partitions) add(it item) error {
	if p.inMemory = append(p.inMemory, it); len(p.inMemory) < p.limit {
		return nil
	}
	return p.spill()
}

func (p *partitions) spill() error {
	r := spilledRun{offset: p.written}
	for i := range p.inMemory {
		r.starts[p.inMemory[i].part()+1]++
	}
	for part := range parts {
		r.starts[part+1] += r.starts[part]
	}
	p.buf = slices.Grow(p.buf[:0], len(p.inMemory)*itemBytes)[:len(p.inMemory)*itemBytes]
	next := r.starts
	for i := range p.inMemory {
		it := &p.inMemory[i]
		it.encode(p.buf[int(next[it.part()])*itemBytes:])
		next[it.part()]++
	}
	p.inMemory, p.runs = p.inMemory[:0], append(p.runs, r)
	return p.write(p.buf)
}

// finish must follow the last item.
func (p *partitions) finish() (err error) {
	if len(p.runs) > 0 {
		err = p.spill()
		p.inMemory, p.buf = nil, nil
	}
	return err
}

// count returns the number of parts.
func (p *partitions) count() int {
	if len(p.runs) == 0 {
		return 1
	}
	return parts
}

// size returns the number of items in a part.
func (p *partitions) size(part int) int {
	n := len(p.inMemory)
	for i := range p.runs {
		n += int(p.runs[i].starts[part+1] - p.runs[i].starts[part])
	}
	return n
}

func (p *partitions) each(part int, visit func(*item) error) error {
	for i := range p.inMemory {
		if err := visit(&p.inMemory[i]); err != nil {
			return err
		}
	}
	var it item
	for i := range p.runs {
		r := &p.runs[i]
		from, size := int64(r.starts[part])*itemBytes, int(r.starts[part+1]-r.starts[part])*itemBytes
		p.buf = slices.Grow(p.buf[:0], size)[:size]
		if err := p.readAt(p.buf, r.offset+from); err != nil {
			return err
		}
		for b := p.buf; len(b) > 0; b = b[itemBytes:] {
			it.decode(b)
			if err := visit(&it); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *partitions) close() {
	p.tempFile.close()
	p.inMemory, p.runs, p.buf = nil, nil, nil
}
