package verify

import (
	"cmp"
	"context"
	"slices"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/router"
)

// A search reads a partition on several fronts: both ways from the time of its oldest open row, both ways from a hint,
// and back from the end for a failed row. It stays on a front while that finds rows. Otherwise they take turns.

const (
	// firstBackwardWidth is how many offsets a backward front first takes. It doubles.
	firstBackwardWidth = 1024
	// backwardMissCost is how many misses one step backward counts for. Records are seldom older than their rows.
	backwardMissCost = 4
)

// OffsetHints have, for some partitions, the offset after the records that a search has found. They affect only the cost.
type OffsetHints map[hintKey]int64

type hintKey struct {
	topic     string
	partition int32
}

// searchCursor reads the offsets between from and end. A backward front then lowers from, down to floor.
type searchCursor struct {
	from, end    int64
	floor, width int64 // 0 for a forward front
	bytes        int32 // of its last step
	misses       int   // since it last found a row
	found        int
}

func newBackwardCursor(offset, floor int64) searchCursor {
	return searchCursor{from: offset, end: offset, floor: floor, width: firstBackwardWidth, misses: backwardMissCost}
}

// nextRange returns the unread offsets at which the front continues. They are empty at its end.
func (c *searchCursor) nextRange(read offsetSet) kafkaread.Range {
	for c.width > 0 && c.from > c.floor && isEmptyRange(read.firstMissingRange(c.from, c.end)) {
		c.from = max(c.from-c.width, c.floor)
		c.width *= 2
	}
	return read.firstMissingRange(c.from, c.end)
}

// partitionSearch is the search of one partition.
type partitionSearch struct {
	*partition
	queueID queueID

	afterHint, afterRow, beforeEnd, beforeHint, beforeRow searchCursor

	targetSecond uint32 // at which afterRow and beforeRow began
	mostFound    int    // by one front
	isBlocked    bool   // as by an open transaction
}

// bestCursor returns the front with the fewest misses, or nil if all have ended.
func (t *partitionSearch) bestCursor() (best *searchCursor) {
	for _, c := range []*searchCursor{&t.afterHint, &t.afterRow, &t.beforeEnd, &t.beforeHint, &t.beforeRow} {
		if !isEmptyRange(c.nextRange(t.offsetsRead)) && (best == nil || c.misses < best.misses) {
			best = c
		}
	}
	return best
}

// search looks for the rows within a reach. It opens the topics of those that it has not found, and closes the others.
func (rp *readPlanner) search(ctx context.Context, depth readDepth) error {
	rp.store.targets.sort()
	searches := rp.newPartitionSearches(depth)
	if len(searches) > 0 {
		rp.Progress.Begin("looking for the rows' records")
	}

	inOwnPartition := func(id queueID) *searchTarget {
		return cmp.Or(rp.store.targets.oldestNotFound(id), rp.store.targets.oldestNotFound(queueID{id.topic, router.AnyPartition}))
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
		t.needsFullRead = !rp.stopsAtFirstRecord() || t.hasUnsearchableRow || t.Compacted || rp.store.targets.anyNotFound(int32(i), t.Partitions) != nil
	}
	return nil
}

func (rp *readPlanner) newPartitionSearches(depth readDepth) (searches []*partitionSearch) {
	for i, t := range rp.topics.list {
		if !rp.stopsAtFirstRecord() || t.hasUnsearchableRow || t.Compacted || t.holdsDeadLetters {
			continue
		}
		for n := range t.partitions {
			p := &t.partitions[n]
			p.depthStart = rp.firstOffsetAt(t, *p, depth)
			next := &partitionSearch{partition: p, queueID: queueID{int32(i), int32(n)}}
			if hint, known := rp.hints[hintKey{t.name, int32(n)}]; known && p.start <= hint && hint <= p.end {
				next.afterHint, next.beforeHint = searchCursor{from: hint, end: p.end}, newBackwardCursor(hint, p.depthStart)
			}
			searches = append(searches, next)
		}
	}
	return searches
}

// runSearches takes a step on each trail in turn, for as long as it has a target and unread offsets.
func (rp *readPlanner) runSearches(ctx context.Context, searches []*partitionSearch, target func(queueID) *searchTarget) error {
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
			searches = append(searches, t)
		}
	}
	return ctx.Err()
}

// moveCursorsTo moves the fronts to a row, unless the last row's are still finding others.
func (rp *readPlanner) moveCursorsTo(ctx context.Context, t *partitionSearch, row *searchTarget) {
	if row.rowHasFailed && t.beforeEnd.width == 0 {
		t.beforeEnd = newBackwardCursor(t.end, t.depthStart)
	}
	if t.targetSecond == row.second || t.targetSecond != 0 && t.afterRow.misses == 0 {
		return
	}

	millis := max(int64(row.second)*1000-roundingMillis, 0)
	offset, err := rp.Cluster.Offset(ctx, rp.topics.list[t.queueID.topic].name, t.queueID.partition, millis)
	t.isBlocked = t.isBlocked || err != nil // readFully reports an error that lasts
	if offset < 0 {
		offset = t.end
	}

	offset = min(max(offset, t.depthStart), t.end)
	t.targetSecond, t.afterRow, t.beforeRow = row.second, searchCursor{from: offset, end: t.end}, newBackwardCursor(offset, t.depthStart)
}

// readStep reads one response on a front.
func (rp *readPlanner) readStep(ctx context.Context, stepper *kafkaread.Stepper, t *partitionSearch, c *searchCursor) error {
	at := hintKey{rp.topics.list[t.queueID.topic].name, t.queueID.partition}
	add, part := rp.records.recordAdder(ctx, t.queueID.topic), c.nextRange(t.offsetsRead)
	c.bytes = min(max(2*c.bytes, kafkaread.SmallestStep), kafkaread.LargestStep)
	if c.width > 0 {
		c.misses += backwardMissCost
	} else {
		c.misses++
	}

	var lastFound int64
	next, err := stepper.Step(ctx, at.topic, at.partition, part, c.bytes, func(m *sarama.ConsumerMessage) error {
		before := rp.store.targets.foundRows
		err := add(m)
		if rp.store.targets.foundRows > before {
			c.found++
			c.misses, lastFound = 0, m.Offset
		}
		return err
	})
	t.offsetsRead.add(part.From, next)
	t.isBlocked = next == part.From

	if c.found > t.mostFound { // a single repaired row says little about the next ones
		t.mostFound, rp.hints[at] = c.found, lastFound+1
	}
	return err
}
