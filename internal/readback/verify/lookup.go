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

// reach is how far back a topic is read. Each goes up to the topic's end.
type reach uint8

const (
	reachRecent reach = iota + 1 // from shortly before the oldest row
	reachAll
)

// haltMargin is by how much the clock of an earlier command may be behind the server's.
const haltMargin = 10 * time.Minute

// announcedOffsets is the size from which a command says how much it is about to read.
const announcedOffsets = 100_000

// Halted says that the relay has halted at the named rows, which therefore have no record from before their commits.
type Halted struct {
	// Since is no later than those commits. If it is zero, the binlog after the checkpoint is searched for GTID.
	Since time.Time
	GTID  string
}

// finder chooses the offsets that its recordReader reads. A Window chooses its own.
type finder struct {
	*question
	tables  *tableSet
	topics  *topicSet
	builder *formBuilder
	ledger  *ledger
	records *recordReader

	hints Hints
}

// noteOpen opens the topic of a row, unless no further record could change its status.
func (j *joiner) noteOpen(e *entry, status Status) {
	t := j.topics.list[e.topic]
	proved := status == Delivered && e.joined.has(equalled) && e.canBeProved() && !t.Compacted
	// fix also asks whether the relay had published a named row before a command did.
	mayHaveEarlier := j.named && !e.record.has(relayed)

	t.open = t.open || !proved || mayHaveEarlier
}

// canBeProved reports whether one equal record settles a row. If its time is unknown or in doubt, all of them date it.
func (e *entry) canBeProved() bool {
	return e.ids.has(hasID) && e.millis > 0 && !e.timing.has(doubtful) && !e.shape.has(poison|ignored)
}

// topicsToRead returns those that must be read throughout a reach, and have not been.
func (fd *finder) topicsToRead(within reach) (topics []*topic) {
	anyOpen := fd.topics.anyOpen()
	for _, t := range fd.topics.list {
		// Any row may have a dead letter, and one with several forms may be in any topic.
		forOthers := anyOpen && (t.deadLetters || fd.builder.past.varied)
		// A row's own dead letter outranks an equal record that has no owner.
		forOwners := t.deadLetters && fd.ledger.sought.owned

		if t.reached < within && (t.open || forOthers || forOwners) {
			topics = append(topics, t)
		}
	}
	return topics
}

// readThroughout reads what is left of a reach. No offset is read twice.
func (fd *finder) readThroughout(ctx context.Context, topics []*topic, within reach) error {
	var offsets int64
	for _, t := range topics {
		t.reached = within
		for n := range t.partitions {
			p := &t.partitions[n]
			p.floor = fd.floorOf(t, *p, within)
			offsets += p.end - p.floor - p.records
		}
	}

	switch {
	case offsets < announcedOffsets:
	case within == reachAll:
		fd.Progress.Announce("reading about %d older records, to confirm that a record is really missing", offsets)
	default:
		fd.Progress.Announce("reading about %d records written since the oldest row; "+
			"selecting newer rows makes this faster", offsets)
	}

	unread := func(p partition) kafkaread.Range { return p.read.firstGap(p.floor, p.end) }
	isRead := func(t *topic) bool {
		return !slices.ContainsFunc(t.partitions, func(p partition) bool { return !isEmpty(unread(p)) })
	}
	for rest := slices.Clone(topics); len(rest) > 0; rest = slices.DeleteFunc(rest, isRead) {
		if err := fd.records.addRecords(ctx, rest, unread); err != nil {
			return err
		}
	}
	return fd.records.addReplacements(ctx, topics)
}

// floorOf returns the offset at which a reach begins.
func (fd *finder) floorOf(t *topic, p partition, within reach) int64 {
	if within == reachAll && fd.mayHaveOlder(t) {
		return p.start
	}
	return max(p.from, p.start)
}

// mayHaveOlder reports whether the rows can have records before the recent ones.
func (fd *finder) mayHaveOlder(t *topic) bool {
	bounded := fd.haltMillis() > 0 || fd.auditMillis() > 0
	return t.partlyRead() && (t.Compacted || !bounded)
}

// recentParts returns the offsets of reachRecent.
func (fd *finder) recentParts(ctx context.Context, topics []*topic) partitionRange {
	millis := fd.ledger.oldest - lookBack.Milliseconds()
	if halt := fd.haltMillis(); halt > 0 {
		millis = halt - haltMargin.Milliseconds()
	} else if audit := fd.auditMillis(); audit > 0 {
		millis = audit - lookBack.Milliseconds()
	}

	since := fd.offsetsSince(ctx, partitionCounts(topics), millis)
	return func(t *topic) ([]partition, error) { return since(t.name) }
}

// haltMillis returns the earliest timestamp that a record of halted rows can have, or 0 if any is possible.
func (fd *finder) haltMillis() int64 {
	since := fd.request.Halted.Since
	hasOtherRows := fd.ledger.rows > fd.request.IDs.Count()
	if since.IsZero() || hasOtherRows || !fd.searches() || !fd.insists() {
		return 0
	}

	millis := min(since.UnixMilli(), fd.began.UnixMilli())
	if fd.polls() || slices.ContainsFunc(fd.tables.list, func(t *table) bool { return t.ruleSetsTime }) {
		return min(millis, fd.ledger.oldest)
	}
	return millis
}

// auditMillis returns the time from which fix looks for the rows that the audit has named, or 0 for any other request.
//
// The audit has looked for them already, and insists makes an absent one missing. So a bound that is too late costs a
// duplicate, and never a row. A row's own time is not enough: at 12:00 UTC, a row from Tokyo may say 21:00, and its
// repair at 12:05 would never be found.
func (fd *finder) auditMillis() int64 {
	l := fd.request.Loss
	if l == nil || !fd.named || fd.ledger.hasVagueRow {
		return 0
	}

	hasOtherLoss := slices.ContainsFunc(fd.losses, func(l loss.Loss) bool { return l.Reason != loss.Audit })
	if hasOtherLoss || !loss.CanDismissPart(*l) {
		return 0
	}
	return max(min(fd.ledger.oldest, l.From.UnixMilli(), fd.began.UnixMilli()), 0)
}
