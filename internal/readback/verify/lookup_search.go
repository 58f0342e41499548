package verify

import (
	"cmp"
	"context"
	"slices"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/router"
)

// Commands that need only one record for each row, such as trace and fix, search for the records before they resort to
// reading whole topics. A search that fails only costs time, because the topics of the rows that it has not found are
// then read in full.
//
// Each partition is read with up to five cursors. Two go forward and backward from the time of the oldest row that has
// not been found. Two go forward and backward from a hint, which is an offset where an earlier search found records.
// One goes backward from the end, because a row that is marked as failed can only have been published later, by a
// command. The search stays with a cursor for as long as that cursor finds rows. Otherwise the cursors take turns.

const (
	// firstBackwardWidth is the number of offsets by which a backward cursor first moves back. Each further move is twice
	// as long.
	firstBackwardWidth = 1024
	// backwardMissCost is the number of misses that one backward step counts as. Backward cursors get fewer turns because
	// a record is seldom older than its row.
	backwardMissCost = 4
)

// OffsetHints holds, for some partitions, the offset after the records that a search has found. The next search also
// starts there. Hints affect only the cost of a search, and never its result.
type OffsetHints map[hintKey]int64

type hintKey struct {
	topic     string
	partition int32
}

// searchCursor reads the unread offsets in [from, end). A forward cursor is then finished. A backward cursor lowers
// from and continues, until from has reached floor. The zero value is a finished cursor, so a cursor that was never
// started is never chosen.
type searchCursor struct {
	from, end    int64
	floor, width int64 // the lowest offset to read, and the length of the next move back; 0 for a forward cursor
	bytes        int32 // the fetch size of the last step, which doubles with each step
	misses       int   // the number of steps since the cursor last found a row, weighted by backwardMissCost
	found        int   // the number of records with which the cursor has found a row
}

func newBackwardCursor(offset, floor int64) searchCursor {
	return searchCursor{from: offset, end: offset, floor: floor, width: firstBackwardWidth, misses: backwardMissCost}
}

// nextRange returns the offsets that the cursor reads next, given the offsets that were already read. The range is
// empty if the cursor is finished. A backward cursor may be moved back, but a second call returns the same range.
func (c *searchCursor) nextRange(read offsetSet) kafkaread.Range {
	// A backward cursor that has read all of its range moves back, until it has unread offsets or has reached floor.
	for c.width > 0 && c.from > c.floor && isEmptyRange(read.firstMissingRange(c.from, c.end)) {
		c.from = max(c.from-c.width, c.floor)
		c.width *= 2
	}
	return read.firstMissingRange(c.from, c.end)
}

// partitionSearch is the state of the search in one partition. All cursors share the partition's offsetsRead, so none
// repeats the work of another. No backward cursor goes below depthStart, where a full read would begin.
type partitionSearch struct {
	*partition
	queueID queueID // the numbers of the topic and of the partition

	// The "after" cursors go forward, and the "before" cursors go backward.
	afterHint, afterRow, beforeEnd, beforeHint, beforeRow searchCursor

	targetSecond uint32 // the Unix time of the row at which afterRow and beforeRow started
	mostFound    int    // the highest value of found that any cursor has reached
	isBlocked    bool   // the search cannot continue, for example because of an open transaction
}

// bestCursor returns the unfinished cursor with the fewest misses, or nil if all cursors are finished.
func (t *partitionSearch) bestCursor() (best *searchCursor) {
	for _, c := range []*searchCursor{&t.afterHint, &t.afterRow, &t.beforeEnd, &t.beforeHint, &t.beforeRow} {
		if !isEmptyRange(c.nextRange(t.offsetsRead)) && (best == nil || c.misses < best.misses) {
			best = c
		}
	}
	return best
}

// search looks for the records of the rows, no further back than depth. It then sets needsFullRead on each topic that
// could not be searched or has a row that was not found, and clears the flag on the other topics. Dead-letter topics
// are never searched, and topicsToRead decides separately whether they must be read.
func (rp *readPlanner) search(ctx context.Context, depth readDepth) error {
	rp.store.targets.sort()
	searches := rp.newPartitionSearches(depth)
	if len(searches) > 0 {
		rp.Progress.Begin("looking for the rows' records")
	}

	// First search each partition only for the rows that should be in it. Then search all partitions of a topic for any
	// row that is left, since the row may have been published when the topic had fewer partitions.
	inOwnPartition := func(id queueID) *searchTarget {
		return cmp.Or(rp.store.targets.oldestNotFound(id),
			rp.store.targets.oldestNotFound(queueID{id.topic, router.AnyPartition}))
	}
	inAnyPartition := func(id queueID) *searchTarget {
		return rp.store.targets.anyNotFound(id.topic, rp.topics.list[id.topic].Partitions)
	}
	for _, target := range []func(queueID) *searchTarget{inOwnPartition, inAnyPartition} {
		if err := rp.runSearches(ctx, slices.Clone(searches), target); err != nil {
			return err
		}
	}

	for i, t := range rp.topics.list {
		t.needsFullRead = !rp.stopsAtFirstRecord() || t.hasUnsearchableRow || t.Compacted ||
			rp.store.targets.anyNotFound(int32(i), t.Partitions) != nil
	}
	return nil
}

// newPartitionSearches returns a search for each partition of the topics in which one record can confirm a row.
func (rp *readPlanner) newPartitionSearches(depth readDepth) (searches []*partitionSearch) {
	for i, t := range rp.topics.list {
		// Skip the topics that are read in full anyway. A dead-letter topic has none of the records that are looked for.
		if !rp.stopsAtFirstRecord() || t.hasUnsearchableRow || t.Compacted || t.holdsDeadLetters {
			continue
		}

		for n := range t.partitions {
			p := &t.partitions[n]
			p.depthStart = rp.firstOffsetAt(t, *p, depth)
			next := &partitionSearch{partition: p, queueID: queueID{int32(i), int32(n)}}
			// Use the hint only if its offset is still within the partition.
			if hint, known := rp.hints[hintKey{t.name, int32(n)}]; known && p.start <= hint && hint <= p.end {
				next.afterHint, next.beforeHint = searchCursor{from: hint, end: p.end}, newBackwardCursor(hint, p.depthStart)
			}
			searches = append(searches, next)
		}
	}
	return searches
}

// runSearches takes one step in each partition in turn. target returns the row to look for in a partition, or nil. A
// partition drops out when it has no target or no unread offsets, or is blocked. searches is used as a queue, so the
// caller passes a copy. The cursors and isBlocked keep their state from one call to the next.
func (rp *readPlanner) runSearches(ctx context.Context, searches []*partitionSearch,
	target func(queueID) *searchTarget) error {
	stepper := rp.Cluster.NewStepper()
	defer stepper.Close()

	for ; len(searches) > 0; searches = searches[1:] {
		t := searches[0]
		row := target(t.queueID)
		if row == nil {
			continue
		}

		rp.moveCursorsTo(ctx, t, row)
		if c := t.bestCursor(); c != nil && !t.isBlocked {
			if err := rp.readStep(ctx, stepper, t, c); err != nil {
				return err
			}
			searches = append(searches, t) // queue the partition for another step
		}
	}
	return ctx.Err()
}

// moveCursorsTo restarts the cursors afterRow and beforeRow at the time of row. It leaves them where they are if the
// last step of afterRow found a row, because further rows are likely to follow. If Kafka does not return the offset for
// that time, the partition's search is blocked.
func (rp *readPlanner) moveCursorsTo(ctx context.Context, t *partitionSearch, row *searchTarget) {
	// Start the cursor at the end of the partition when the first failed row needs it. Its width is 0 until then.
	if row.rowHasFailed && t.beforeEnd.width == 0 {
		t.beforeEnd = newBackwardCursor(t.end, t.depthStart)
	}

	// Stay if the cursors have already started at this second, or if they have started elsewhere and afterRow has no
	// misses. targetSecond is 0 until the first start.
	if t.targetSecond == row.second || t.targetSecond != 0 && t.afterRow.misses == 0 {
		return
	}

	// Start a little early, because a column without fractional seconds may have rounded the row's time up.
	millis := max(int64(row.second)*1000-roundingMillis, 0)
	offset, err := rp.Cluster.Offset(ctx, rp.topics.list[t.queueID.topic].name, t.queueID.partition, millis)
	t.isBlocked = t.isBlocked || err != nil // if the error persists, the full read reports it
	if offset < 0 {                         // no record is that recent
		offset = t.end
	}

	offset = min(max(offset, t.depthStart), t.end)
	t.targetSecond, t.afterRow, t.beforeRow = row.second, searchCursor{from: offset, end: t.end},
		newBackwardCursor(offset, t.depthStart)
}

// readStep makes one fetch request at the cursor c, and adds the fetched records to the comparison.
func (rp *readPlanner) readStep(ctx context.Context, stepper *kafkaread.Stepper, t *partitionSearch,
	c *searchCursor) error {
	key := hintKey{rp.topics.list[t.queueID.topic].name, t.queueID.partition}
	add, part := rp.records.recordAdder(ctx, t.queueID.topic), c.nextRange(t.offsetsRead)
	c.bytes = min(max(2*c.bytes, kafkaread.SmallestStep), kafkaread.LargestStep)

	// Count the step as a miss. Finding a row resets the count below.
	if c.width > 0 {
		c.misses += backwardMissCost
	} else {
		c.misses++
	}

	var lastFound int64
	next, err := stepper.Step(ctx, key.topic, key.partition, part, c.bytes, func(m *sarama.ConsumerMessage) error {
		before := rp.store.targets.foundRows
		err := add(m)
		if rp.store.targets.foundRows > before {
			c.found++
			c.misses, lastFound = 0, m.Offset
		}
		return err
	})

	// next is the offset at which reading would continue. Step does not return Kafka's errors, but only those of add and
	// ctx. If its few attempts fetch nothing, it returns part.From, and the partition is left to the full read.
	t.offsetsRead.add(part.From, next)
	t.isBlocked = next == part.From

	// Only the most successful cursor sets the hint. A cursor that has found a single repaired row, far from the other
	// records, is a poor guide to where the next rows are. c.found can pass mostFound only in a step that has found a row,
	// so lastFound is set.
	if c.found > t.mostFound {
		t.mostFound, rp.hints[key] = c.found, lastFound+1
	}
	return err
}
