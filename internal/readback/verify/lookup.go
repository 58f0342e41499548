package verify

import (
	"context"
	"slices"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem/loss"
)

// This file decides how much of Kafka a comparison reads.
//
// A part of a topic can show only that a row is delivered, by an equal record with its id. Any other status depends on
// what the topic lacks. For example, a corrected row has its old record near its own time, and the right one at the
// end. So any other status opens the row's topic, and a join counts only if all open topics were read throughout a
// reach. The search of lookup_search.go merely tries to leave none open. Its guesses change the cost, and no status.

// readDepth is how far back a topic is read. Each goes up to the topic's end.
type readDepth uint8

const (
	depthRecent readDepth = iota + 1 // from shortly before the oldest row
	depthAll
)

// clockSkewMargin is by how much the clock of an earlier command may be behind the server's.
const clockSkewMargin = 10 * time.Minute

// minOffsetsToAnnounce is the size from which a command says how much it is about to read.
const minOffsetsToAnnounce = 100_000

// HaltedAt says that the relay has halted at the named rows, which therefore have no record from before their commits.
type HaltedAt struct {
	// Since is no later than those commits. If it is zero, the binlog after the checkpoint is searched for GTID.
	Since time.Time
	GTID  string
}

// readPlanner chooses the offsets that its recordReader reads. A Window chooses its own.
type readPlanner struct {
	*runParams
	tables  *tableSet
	topics  *topicSet
	builder *recordBuilder
	store   *entryStore
	records *recordReader

	hints OffsetHints
}

// requireFullReadIfNeeded opens the topic of a row, unless no further record could change its status.
func (j *joiner) requireFullReadIfNeeded(e *entry, status Status) {
	t := j.topics.list[e.topic]
	isConfirmed := status == Delivered && e.joined.has(hasEqualRecord) && e.isSearchable() && !t.Compacted
	// fix also asks whether the relay had published a named row before a command did.
	mayHaveEarlier := j.selectsByID && !e.record.has(wasPublishedByRelay)

	t.needsFullRead = t.needsFullRead || !isConfirmed || mayHaveEarlier
}

// isSearchable reports whether one equal record settles a row. If its time is unknown or in doubt, all of them date it.
func (e *entry) isSearchable() bool {
	return e.ids.has(hasID) && e.millis > 0 && !e.timing.has(mayBeOutsideRange) && !e.routing.has(isPoison|matchesNoRule)
}

// topicsToRead returns those that must be read throughout a reach, and have not been.
func (rp *readPlanner) topicsToRead(depth readDepth) (topics []*topic) {
	anyNeedsFullRead := rp.topics.anyNeedsFullRead()
	for _, t := range rp.topics.list {
		// Any row may have a dead letter, and one with several forms may be in any topic.
		forOthers := anyNeedsFullRead && (t.holdsDeadLetters || rp.builder.ruleHistory.hasAlternatives)
		// A row's own dead letter outranks an equal record that has no owner.
		forOwners := t.holdsDeadLetters && rp.store.targets.hasOwnedRow

		if t.depthRead < depth && (t.needsFullRead || forOthers || forOwners) {
			topics = append(topics, t)
		}
	}
	return topics
}

// readFully reads what is left of a reach. No offset is read twice.
func (rp *readPlanner) readFully(ctx context.Context, topics []*topic, depth readDepth) error {
	var offsets int64
	for _, t := range topics {
		t.depthRead = depth
		for n := range t.partitions {
			p := &t.partitions[n]
			p.depthStart = rp.firstOffsetAt(t, *p, depth)
			offsets += p.end - p.depthStart - p.recordCount
		}
	}

	switch {
	case offsets < minOffsetsToAnnounce:
	case depth == depthAll:
		rp.Progress.Announce("reading about %d older records, to confirm that a record is really missing", offsets)
	default:
		rp.Progress.Announce("reading about %d records written since the oldest row; "+
			"selecting newer rows makes this faster", offsets)
	}

	unread := func(p partition) kafkaread.Range { return p.offsetsRead.firstMissingRange(p.depthStart, p.end) }
	isRead := func(t *topic) bool {
		return !slices.ContainsFunc(t.partitions, func(p partition) bool { return !isEmptyRange(unread(p)) })
	}
	for remaining := slices.Clone(topics); len(remaining) > 0; remaining = slices.DeleteFunc(remaining, isRead) {
		if err := rp.records.readRanges(ctx, remaining, unread); err != nil {
			return err
		}
	}
	return rp.records.readReplacements(ctx, topics)
}

// firstOffsetAt returns the offset at which a reach begins.
func (rp *readPlanner) firstOffsetAt(t *topic, p partition, depth readDepth) int64 {
	if depth == depthAll && rp.mayHaveOlderRecords(t) {
		return p.start
	}
	return max(p.recentFrom, p.start)
}

// mayHaveOlderRecords reports whether the rows can have records before the recent ones.
func (rp *readPlanner) mayHaveOlderRecords(t *topic) bool {
	bounded := rp.haltLowerBound() > 0 || rp.auditLowerBound() > 0
	return t.isPartlyRead() && (t.Compacted || !bounded)
}

// recentRanges returns the offsets of depthRecent.
func (rp *readPlanner) recentRanges(ctx context.Context, topics []*topic) rangeChooser {
	millis := rp.store.oldestMillis - lookBackMargin.Milliseconds()
	if halt := rp.haltLowerBound(); halt > 0 {
		millis = halt - clockSkewMargin.Milliseconds()
	} else if audit := rp.auditLowerBound(); audit > 0 {
		millis = audit - lookBackMargin.Milliseconds()
	}

	since := rp.offsetsSince(ctx, partitionCounts(topics), millis)
	return func(t *topic) ([]partition, error) { return since(t.name) }
}

// haltLowerBound returns the earliest timestamp that a record of halted rows can have, or 0 if any is possible.
func (rp *readPlanner) haltLowerBound() int64 {
	since := rp.request.Halted.Since
	hasOtherRows := rp.store.rowCount > rp.request.IDs.Count()
	if since.IsZero() || hasOtherRows || !rp.stopsAtFirstRecord() || !rp.treatsAbsentAsMissing() {
		return 0
	}

	millis := min(since.UnixMilli(), rp.began.UnixMilli())
	if rp.isPolling() || slices.ContainsFunc(rp.tables.list, func(t *table) bool { return t.ruleSetsTime }) {
		return min(millis, rp.store.oldestMillis)
	}
	return millis
}

// auditLowerBound returns the time from which fix looks for the rows that the audit has named, or 0 for any other request.
//
// The audit has looked for them already, and insists makes an absent one missing. So a bound that is too late costs a
// duplicate, and never a row. A row's own time is not enough: at 12:00 UTC, a row from Tokyo may say 21:00, and its
// repair at 12:05 would never be found.
func (rp *readPlanner) auditLowerBound() int64 {
	l := rp.request.Loss
	if l == nil || !rp.selectsByID || rp.store.hasUnsearchableRow {
		return 0
	}

	hasOtherLoss := slices.ContainsFunc(rp.losses, func(l loss.Loss) bool { return l.Reason != loss.Audit })
	if hasOtherLoss || !loss.CanDismissPart(*l) {
		return 0
	}
	return max(min(rp.store.oldestMillis, l.From.UnixMilli(), rp.began.UnixMilli()), 0)
}
