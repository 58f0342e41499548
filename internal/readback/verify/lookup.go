package verify

import (
	"context"
	"slices"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem/loss"
)

// This file decides how much of Kafka a comparison reads. Reading whole topics is slow, but a partial read can prove
// only one thing: that a row is delivered, because an equal record with its id was found. Every other status depends on
// a record being absent. For example, a corrected row has its old record near the row's own time and the right record
// at the end of the topic, so a partial read could wrongly report the row as different.
//
// Any other status therefore sets topic.needsFullRead. The comparison then reads all of that topic back to a readDepth,
// and classifies the rows again. The search in lookup_search.go only tries to find the records cheaply beforehand, so
// its guesses affect the cost and never a status.
//
// The depth is depthRecent at first. If a row is still absent, the comparison is repeated at depthAll.

// readDepth is how far back a full read of a topic begins. The read always continues to the end of the topic.
type readDepth uint8

const (
	depthRecent readDepth = iota + 1 // from shortly before the time of the oldest row
	depthAll                         // from the first record that Kafka retains
)

// clockSkewMargin is how far the clock of a command that published a row earlier may be behind MySQL's clock.
const clockSkewMargin = 10 * time.Minute

// minOffsetsToAnnounce is the number of offsets from which a command tells the user that a long read is starting.
const minOffsetsToAnnounce = 100_000

// HaltedAt states that the relay has halted at the rows whose ids the request lists. Those rows cannot have a record
// from before their commit, so older records need not be read.
type HaltedAt struct {
	// Since is a time at or before the commits of the rows. If it is zero, the comparison uses the commit time of the
	// transaction GTID, which it looks for in the binlog after the checkpoint.
	Since time.Time
	GTID  string
}

// readPlanner chooses the offsets that a comparison reads, and has its recordReader read them. The audit's Window does
// not use a readPlanner, because the audit supplies the offsets.
type readPlanner struct {
	*runParams
	tables  *tableSet
	topics  *topicSet
	builder *recordBuilder
	store   *entryStore // the rows to compare
	records *recordReader

	hints OffsetHints // where searches have found records
}

// requireFullReadIfNeeded sets needsFullRead on the topic of the row e, unless no unread record could change the row's
// status. The joiner calls it for each row that it classifies.
func (j *joiner) requireFullReadIfNeeded(e *entry, status Status) {
	t := j.topics.list[e.topic]
	// The row is confirmed if it is delivered by an identical record, and one record is enough for it. That is never
	// assumed in a compacted topic, whose rows are also compared with the other records of their keys (compaction.go).
	isConfirmed := status == Delivered && e.joined.has(hasEqualRecord) && e.isSearchable() && !t.Compacted
	// fix counts a row that it lists by id as repaired only if the first record is from a repair or a replay. If the relay
	// published it first, the row may be a newer one that has reused a lost row's id. So finding a repair's record is not
	// enough, because an earlier record from the relay may be in the unread part.
	mayHaveEarlier := j.selectsByID && !e.provenance.has(wasPublishedByRelay)

	t.needsFullRead = t.needsFullRead || !isConfirmed || mayHaveEarlier
}

// isSearchable reports whether a single equal record is enough to classify the row e. If the row's time is unknown or
// uncertain, all of its records are needed, because their timestamps show whether the row is in the selected range.
// Without an id, the record may be that of an equal row. A row that is poison or that matches no rule has no record to
// search for.
func (e *entry) isSearchable() bool {
	return e.ids.has(hasID) && e.kafkaMillis > 0 && !e.timing.has(mayBeOutsideRange) &&
		!e.routing.has(isPoison|matchesNoRule)
}

// topicsToRead returns the topics that need a full read to the given depth and have not had one yet.
func (rp *readPlanner) topicsToRead(depth readDepth) (topics []*topic) {
	anyNeedsFullRead := rp.topics.anyNeedsFullRead()
	for _, t := range rp.topics.list {
		// If a row of any topic is unconfirmed, that row may have a dead letter. If rows have several expected records, the
		// row may also be in any other topic.
		forOthers := anyNeedsFullRead && (t.holdsDeadLetters || rp.builder.ruleHistory.hasAlternatives)

		// A row prefers a dead letter that names it as the owner (see ownerOf) to an identical record that names no owner. So
		// even a row whose record was found may turn out to be dead-lettered, and the dead letters must be read.
		forOwners := t.holdsDeadLetters && rp.store.targets.hasOwnedRow

		if t.depthRead < depth && (t.needsFullRead || forOthers || forOwners) {
			topics = append(topics, t)
		}
	}
	return topics
}

// readFully reads the topics from the given depth to their ends. It skips the offsets that were already read.
func (rp *readPlanner) readFully(ctx context.Context, topics []*topic, depth readDepth) error {
	var offsets int64
	for _, t := range topics {
		t.depthRead = depth
		for n := range t.partitions {
			p := &t.partitions[n]
			p.depthStart = rp.firstOffsetAt(t, *p, depth)
			// This estimate serves only for the message below. recordCount is the number of records already read.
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

	// A search may have left several unread ranges in a partition. Each iteration reads the first of them.
	unread := func(p partition) kafkaread.Range { return p.offsetsRead.firstMissingRange(p.depthStart, p.end) }
	isRead := func(t *topic) bool {
		return !slices.ContainsFunc(t.partitions, func(p partition) bool { return !isEmptyRange(unread(p)) })
	}
	for remaining := slices.Clone(topics); len(remaining) > 0; remaining = slices.DeleteFunc(remaining, isRead) {
		if err := rp.records.readRanges(ctx, remaining, unread); err != nil {
			return err
		}
	}

	// In compacted topics, also read the records that have arrived meanwhile, which may have replaced those of the rows.
	return rp.records.readReplacements(ctx, topics)
}

// firstOffsetAt returns the offset at which a full read of partition p to the given depth begins.
func (rp *readPlanner) firstOffsetAt(t *topic, p partition, depth readDepth) int64 {
	if depth == depthAll && rp.mayHaveOlderRecords(t) {
		return p.start
	}
	return max(p.recentFrom, p.start)
}

// mayHaveOlderRecords reports whether the rows may have records in t before the part that depthRecent covers. A lower
// bound from a halt or from the audit rules that out, except in a compacted topic.
func (rp *readPlanner) mayHaveOlderRecords(t *topic) bool {
	bounded := rp.haltLowerBound() > 0 || rp.auditLowerBound() > 0
	return t.hasOlderRecords() && (t.Compacted || !bounded)
}

// recentRanges returns a function that gives, for each partition of a topic, the offsets that depthRecent covers. They
// begin a margin before the oldest row, except in two requests from fix, which have a lower bound of their own:
//   - one for rows at which the relay has halted or stalled (haltLowerBound);
//   - one for the rows that the audit has reported as missing (auditLowerBound).
//
// If some row has no time and no bound applies, oldestMillis is 0, so subtracting the margin gives a negative time.
// offsetsSince takes that to mean the oldest record.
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

// haltLowerBound returns the earliest timestamp, in milliseconds, that a record can have if the relay has halted at the
// selected rows. It returns 0 if there is no such bound.
func (rp *readPlanner) haltLowerBound() int64 {
	since := rp.request.Halted.Since
	hasOtherRows := rp.store.rowCount > rp.request.IDs.Count()
	// The bound holds only if the commit time is known, and only for the listed rows. The comparison may have added other
	// rows with the same content, and those can be older. The request must also be the kind that fix makes at a halt,
	// which needs only one record for each row, and counts every row without a record as missing.
	if since.IsZero() || hasOtherRows || !rp.stopsAtFirstRecord() || !rp.treatsAbsentAsMissing() {
		return 0
	}

	millis := min(since.UnixMilli(), rp.began.UnixMilli())
	// In poll mode, or if a rule takes the timestamp from a column, a record can be dated before its row's commit.
	if rp.isPolling() || slices.ContainsFunc(rp.tables.list, func(t *table) bool { return t.ruleSetsTime }) {
		return min(millis, rp.store.oldestMillis)
	}

	return millis
}

// auditLowerBound returns the time, in milliseconds, from which fix looks for the rows that the audit has reported as
// missing. It returns 0 for any other request.
//
// The audit has already searched for these rows, and fix publishes each row that it does not find. A bound that is too
// late can therefore cause a duplicate, but cannot lose a row.
//
// The bound is the earliest of the rows' times, the start of the loss and the present. The rows' times alone are not
// enough, because a DATETIME has no time zone. A row that is written at 12:00 UTC with Tokyo's local time seems to be
// from 21:00 UTC. A read from 20:00 would then miss a repair's record with the timestamp 12:05.
func (rp *readPlanner) auditLowerBound() int64 {
	l := rp.request.Loss
	// The request must be for a possible loss and list its rows by id, and every row must be searchable (isSearchable).
	if l == nil || !rp.selectsByID || rp.store.hasUnsearchableRow {
		return 0
	}

	// The audit's earlier search says nothing about a loss of another kind, or about rows that it did not report. So all
	// open losses must come from the audit, and l must have exactly the ids of the missing rows, not a wider range that
	// replaces too many ids. CanDismissPart tests for exact ids. Nothing is dismissed here.
	hasOtherLoss := slices.ContainsFunc(rp.losses, func(l loss.Loss) bool { return l.Reason != loss.Audit })
	if hasOtherLoss || !loss.CanDismissPart(*l) {
		return 0
	}

	return max(min(rp.store.oldestMillis, l.From.UnixMilli(), rp.began.UnixMilli()), 0)
}
