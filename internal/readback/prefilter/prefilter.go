// Package prefilter clears the rows that plainly have their records, by comparing digests. It hands the other rows and
// their records back, for a comparison that can explain them. It sorts nothing, and its memory is bounded.
//
// The caller puts all rows and records that can affect each other into one group. A group is cleared only if it is one
// row with at least one record, and all of their digests are equal. So nothing can cancel out, as it could in a sum.
package prefilter

import (
	"context"
	"fmt"
)

// Side says what an item is.
type Side uint8

const (
	// Row is a row that has only one origin.
	Row Side = iota
	// TableRow and Insert are the two origins of one row. Each needs the other.
	TableRow
	Insert
	// Record is a record in Kafka.
	Record
	// NeedsComparison keeps its group from being cleared. It has no data, and is not handed back.
	NeedsComparison
)

// Digest describes an item by hashes that are evenly distributed.
type Digest struct {
	Group   uint64
	Content uint64
	// Row must be equal for a TableRow and its Insert. A Record has none.
	Row uint64
}

// MaxData is the most that an item can carry.
const MaxData = 1<<sizeBits - 1

// groupMemory is roughly what one group takes while it is judged.
const groupMemory = 64

// Filter collects items. One goroutine uses it, and calls Close.
type Filter struct {
	items     partitions
	data      dataLog
	maxGroups int
}

// New returns a Sieve that holds about memory bytes, and writes the rest to unlinked files in dir.
func New(dir string, memory int) *Filter {
	return &Filter{
		items:     partitions{tempFile: tempFile{dir: dir}, limit: min(max(memory/2/itemBytes, 1), maxRunItems)},
		data:      dataLog{tempFile: tempFile{dir: dir}},
		maxGroups: max(memory/groupMemory, 1),
	}
}

// Close drops all items.
func (f *Filter) Close() {
	f.items.close()
	f.data.close()
}

// Add adds an item with a copy of its data, which may have up to MaxData bytes.
func (f *Filter) Add(side Side, d Digest, data []byte) error {
	offset, err := f.data.add(data)
	if err == nil {
		err = f.items.add(item{Digest: d, ref: newItemRef(side, offset, len(data))})
	}
	if err != nil {
		return fmt.Errorf("writing a temporary file: %w", err)
	}
	return nil
}

// UnmatchedFunc receives an item that was not cleared. data is valid during the call.
type UnmatchedFunc func(d Digest, data []byte) error

// Match returns how many rows it has cleared, and passes the items of the other groups to rest. It drops the groups that
// have only records.
func (f *Filter) Match(ctx context.Context, onUnmatched UnmatchedFunc) (matched int64, err error) {
	if err := f.items.finish(); err != nil {
		return 0, fmt.Errorf("writing a temporary file: %w", err)
	}
	groups := map[uint64]group{}
	for part := range f.items.count() {
		rounds := uint64(f.items.size(part)/(3*f.maxGroups) + 1) // most groups have three items
		for round := range rounds {
			if err := ctx.Err(); err != nil {
				return 0, err
			}
			clear(groups)
			n, err := f.matchBatch(groupBatch{part: part, round: round, rounds: rounds}, groups, onUnmatched)
			if err != nil {
				return 0, err
			}
			matched += n
		}
	}
	return matched, nil
}

// groupBatch selects as many groups as fit in memory.
type groupBatch struct {
	part          int
	round, rounds uint64
}

func (batch groupBatch) has(it *item) bool {
	return batch.rounds == 1 || it.Group%batch.rounds == batch.round
}

func (f *Filter) matchBatch(batch groupBatch, groups map[uint64]group, onUnmatched UnmatchedFunc) (matched int64, err error) {
	err = f.items.each(batch.part, func(it *item) error {
		if batch.has(it) {
			groups[it.Group] = groups[it.Group].with(it)
		}
		return nil
	})
	for key, g := range groups {
		if g.isMatched() {
			matched++
		}
		if g.isMatched() || g.sides == 1<<Record {
			delete(groups, key)
		}
	}
	if err != nil || len(groups) == 0 {
		return matched, err
	}
	return matched, f.items.each(batch.part, func(it *item) error {
		if _, left := groups[it.Group]; !left || it.ref.side() == NeedsComparison {
			return nil
		}
		data, err := f.data.read(it.ref.offset(), it.ref.size())
		if err != nil {
			return err
		}
		return onUnmatched(it.Digest, data)
	})
}

// group sums up the items that have one Digest.Group.
type group struct {
	content, row uint64
	sides        uint8 // a bit for each Side
	hasConflict  bool  // it has unequal items, or several rows
}

func (g group) with(it *item) group {
	const rowSides = 1<<Row | 1<<TableRow | 1<<Insert
	side := it.ref.side()
	if g.sides != 0 && g.content != it.Content {
		g.hasConflict = true
	}
	if side != Record {
		hasSideAlready := g.sides&(1<<side) != 0
		hasOtherRow := g.sides&rowSides != 0 && g.row != it.Row
		g.hasConflict = g.hasConflict || hasSideAlready || hasOtherRow
		g.row = it.Row
	}
	g.content = it.Content
	g.sides |= 1 << side
	return g
}

func (g group) isMatched() bool {
	return !g.hasConflict && (g.sides == 1<<Row|1<<Record || g.sides == 1<<TableRow|1<<Insert|1<<Record)
}
