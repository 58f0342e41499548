// Package prefilter quickly finds the rows that have an identical record in Kafka. In a pass of the audit, that is
// nearly every row. Package verify then needs its full comparison, which sorts on disk, only for the remaining rows.
// The prefilter compares hashes and sorts nothing. Its memory use is bounded, because it spills to temporary files.
//
// The caller adds each row and record as an item, and gives the same Group hash to all items that can affect each
// other's result. A group is matched if it has exactly one row and at least one record, all with the same Content hash.
// For example, row 7 with two identical records is matched. If one of the two records differs, all three items are
// returned to the caller. Each group is checked separately, so two errors cannot cancel out as they could in a
// checksum.
package prefilter

import (
	"context"
	"fmt"

	"outbox-relay/internal/support/pace"
)

// Side is the kind of an item.
type Side uint8

const (
	// Row is a row that is read from only one place: either its table or the binlog.
	Row Side = iota
	// TableRow and Insert are the two versions of a row that is read both from its table and from the binlog. Together
	// they count as one row, and a group that has only one of them is not matched.
	TableRow
	Insert
	// Record is a record in Kafka.
	Record
	// NeedsComparison is an item that only prevents its group from being matched. It has no data, and Match does not
	// return it.
	NeedsComparison
)

// Digest describes an item by three hashes, which must be evenly distributed.
type Digest struct {
	Group   uint64 // identifies the item's group
	Content uint64 // the hash of the record, or of the record that a row should have
	// Row must be equal in a TableRow and its Insert for their group to be matched. It is ignored for a Record.
	Row uint64
}

// MaxData is the largest number of bytes that the caller can attach to an item.
const MaxData = 1<<sizeBits - 1

// groupMemory is roughly the number of bytes that one group occupies in the map that Match builds.
const groupMemory = 64

// Filter collects items and matches them. The caller calls Add for every item, then Match, and finally Close. A Filter
// is not safe for concurrent use.
type Filter struct {
	items     partitions // the items' digests, stored so that each group can be read together
	data      dataLog    // the data that the caller has attached to the items
	maxGroups int        // the number of groups that fit in memory at once
}

// New returns a Filter that keeps about the given number of bytes in memory, and writes the remainder to unlinked
// temporary files in dir.
func New(dir string, memory int) *Filter {
	return &Filter{
		items:     partitions{tempFile: tempFile{dir: dir}, limit: min(max(memory/2/itemBytes, 1), maxRunItems)},
		data:      dataLog{tempFile: tempFile{dir: dir}},
		maxGroups: max(memory/groupMemory, 1),
	}
}

// Close discards all items and releases the temporary files.
func (f *Filter) Close() {
	f.items.close()
	f.data.close()
}

// Add adds an item. It stores a copy of data, which Match returns if the item's group is not matched. The caller must
// ensure that data has at most MaxData bytes.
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

// UnmatchedFunc receives an item of a group that was not matched. data is valid only during the call.
type UnmatchedFunc func(d Digest, data []byte) error

// Match returns the number of matched groups, which is also the number of matched rows. It calls onUnmatched for the
// items of the other groups. Groups that contain only records are dropped, because there is no row to report on.
func (f *Filter) Match(ctx context.Context, onUnmatched UnmatchedFunc) (matched int64, err error) {
	if err := f.items.finish(); err != nil {
		return 0, fmt.Errorf("writing a temporary file: %w", err)
	}

	groups := map[uint64]group{}
	for part := range f.items.count() {
		// If a part has too many groups for the map, read the part several times, for a fraction of its groups each time.
		// Most groups have three items (a TableRow, an Insert and a Record), which gives an estimate of the number of groups.
		rounds := uint64(f.items.size(part)/(3*f.maxGroups) + 1)
		for round := range rounds {
			if err := ctx.Err(); err != nil {
				return 0, err
			}

			clear(groups)
			n, err := f.matchBatch(ctx, groupBatch{part: part, round: round, rounds: rounds}, groups, onUnmatched)
			if err != nil {
				return 0, err
			}
			matched += n
		}
	}
	return matched, nil
}

// groupBatch selects a set of groups that fits in memory: those groups of one part whose hash, modulo rounds, equals
// round.
type groupBatch struct {
	part          int
	round, rounds uint64
}

func (batch groupBatch) has(it *item) bool {
	return batch.rounds == 1 || it.Group%batch.rounds == batch.round
}

// matchBatch does the work of Match for one batch. groups is an empty map that it uses as working memory.
func (f *Filter) matchBatch(
	ctx context.Context, batch groupBatch, groups map[uint64]group, onUnmatched UnmatchedFunc,
) (matched int64, err error) {
	// Summarize each group of the batch.
	pacer := pace.FromContext(ctx)
	err = f.items.each(batch.part, func(it *item) error {
		pacer.Step()
		if batch.has(it) {
			groups[it.Group] = groups[it.Group].with(it)
		}
		return nil
	})

	// Count the matched groups, and keep only the groups whose items the caller needs. It needs neither a matched group
	// nor a group that consists only of records.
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

	// Read the items a second time, and return those of the remaining groups.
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

// group summarizes the items that have the same Digest.Group.
type group struct {
	content, row uint64 // Digest.Content of the last item, and Digest.Row of the last item that is not a record
	sides        uint8  // has the bit 1<<side set for each Side that occurs in the group
	hasConflict  bool   // the items differ in content, or belong to more than one row
}

// with returns the summary of the group after adding an item.
func (g group) with(it *item) group {
	const rowSides = 1<<Row | 1<<TableRow | 1<<Insert
	side := it.ref.side()

	if g.sides != 0 && g.content != it.Content {
		g.hasConflict = true
	}
	if side != Record {
		// A group can have any number of records. A second item of any other side, or another Row hash, means a second row.
		hasSideAlready := g.sides&(1<<side) != 0
		hasOtherRow := g.sides&rowSides != 0 && g.row != it.Row
		g.hasConflict = g.hasConflict || hasSideAlready || hasOtherRow
		g.row = it.Row
	}

	g.content = it.Content
	g.sides |= 1 << side
	return g
}

// isMatched reports whether the group consists of exactly one row and its identical records.
func (g group) isMatched() bool {
	return !g.hasConflict && (g.sides == 1<<Row|1<<Record || g.sides == 1<<TableRow|1<<Insert|1<<Record)
}
