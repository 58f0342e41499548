package prefilter

import (
	"encoding/binary"
	"math"
	"slices"
)

// A Filter receives one item for each row or Kafka record, and must later read all items of a group together. (A group
// is the items with the same Digest.Group hash.) There may be too many items for memory, and sorting them would be
// slow. So this file divides the items into 256 parts by the first byte of the group's hash, which keeps each group
// within one part.
//
// Items collect in memory. Whenever the buffer is full, it is appended to a temporary file as a run, in which the items
// are arranged by part. To read part 5, for example, the method each reads the section for part 5 from every run.

const (
	// An item's part is the first partBits bits of its group's hash.
	partBits = 8
	parts    = 1 << partBits

	itemBytes   = 32             // the size of an encoded item
	maxRunItems = math.MaxUint16 // the most items in one run, so that spilledRun.starts fits in uint16

	sideBits, sizeBits = 3, 16 // the widths of two fields of an itemRef
)

// itemRef packs three values into 64 bits. From the highest bits to the lowest, they are the offset of the item's data
// in the Filter's dataLog, the size of that data, and the item's Side.
type itemRef uint64

func newItemRef(side Side, offset int64, size int) itemRef {
	return (itemRef(offset)<<sizeBits|itemRef(size))<<sideBits | itemRef(side)
}

// side, size and offset unpack an itemRef. MaxData has the lowest sizeBits bits set, so it serves as a mask.
func (p itemRef) side() Side    { return Side(p & (1<<sideBits - 1)) }
func (p itemRef) size() int     { return int(p >> sideBits & MaxData) }
func (p itemRef) offset() int64 { return int64(p >> (sideBits + sizeBits)) }

// item is a row or a record as the Filter stores it. The caller's data is stored separately, and ref points to it.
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

// partitions stores items so that they can be read one part at a time. If all items fit in memory, no file is written,
// and all items count as part 0.
type partitions struct {
	tempFile

	limit    int    // the number of items in memory at which they are written to the file
	inMemory []item // the items that have not been written
	runs     []spilledRun
	buf      []byte // reused for encoding and decoding
}

// spilledRun locates the items that one call of spill has written.
type spilledRun struct {
	offset int64             // where the run begins in the file, in bytes
	starts [parts + 1]uint16 // part i has the run's items from index starts[i] up to starts[i+1]
}

func (p *partitions) add(it item) error {
	if p.inMemory = append(p.inMemory, it); len(p.inMemory) < p.limit {
		return nil
	}
	return p.spill()
}

// spill appends the items in memory to the file as one run.
func (p *partitions) spill() error {
	// Count the items of each part, and add up the counts to get the index at which each part starts.
	r := spilledRun{offset: p.written}
	for i := range p.inMemory {
		r.starts[p.inMemory[i].part()+1]++
	}
	for part := range parts {
		r.starts[part+1] += r.starts[part]
	}

	// Encode each item at the next free index of its part.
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

// finish must be called after the last add, and before the items are read. If any items are in the file, it writes the
// remaining items there too, because the items in memory are not divided into parts.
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

// each calls visit for every item of a part. The item is valid only during the call.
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
