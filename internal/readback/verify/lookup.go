package verify

import (
	"context"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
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

// lookUp reads the topics and classifies the rows. addInFlight adds the rows that the relay has yet to pass.
func (r *run) lookUp(ctx context.Context, addInFlight func() error) (*Report, error) {
	addInFlight = sync.OnceValue(addInFlight)
	if r.request.Halted.GTID != "" { // it dates the halt
		if err := addInFlight(); err != nil {
			return nil, err
		}
	}

	topics, err := r.chooseParts(ctx, func(topics []*topic) partitionRange { return r.recentParts(ctx, topics) })
	if err != nil {
		return nil, err
	}
	if r.searches() {
		if err := r.loadStarts(ctx, topics); err != nil {
			return nil, err
		}
	}

	report, err := r.compareWithin(ctx, reachRecent, addInFlight)
	if err != nil || report.absent == 0 || !slices.ContainsFunc(r.topicsToRead(reachAll), r.mayHaveOlder) {
		return report, err
	}

	// Record timestamps need not follow the rows' times, so only the whole topic proves that a record is absent.
	report.Close()
	return r.compareWithin(ctx, reachAll, addInFlight)
}

// searches reports whether the run may stop at a row's first record.
func (r *run) searches() bool { return r.request.Brief && len(r.losses) == 0 }

// compareWithin returns the statuses that the rows have if all topics are read throughout a reach.
func (r *run) compareWithin(ctx context.Context, within reach, addInFlight func() error) (*Report, error) {
	if err := r.search(ctx, within); err != nil {
		return nil, err
	}

	// These ask only about their rows. Other reports also say whether the relay can go on.
	onlyRows := r.leftovers != nil || r.request.ID != ""
	for {
		if err := r.readThroughout(ctx, r.topicsToRead(within), within); err != nil {
			return nil, err
		}
		if r.hasOpenTopic() || !onlyRows {
			if err := addInFlight(); err != nil {
				return nil, err
			}
		}

		r.valuesDiffer = false
		report, err := r.join(ctx)
		if err != nil || len(r.topicsToRead(within)) == 0 {
			return report, err
		}
		report.Close()
	}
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

func (r *run) hasOpenTopic() bool {
	return slices.ContainsFunc(r.topics.list, func(t *topic) bool { return t.open })
}

// topicsToRead returns those that must be read throughout a reach, and have not been.
func (r *run) topicsToRead(within reach) (topics []*topic) {
	anyOpen := r.hasOpenTopic()
	for _, t := range r.topics.list {
		// Any row may have a dead letter, and one with several forms may be in any topic.
		forOthers := anyOpen && (t.deadLetters || r.past.varied)
		// A row's own dead letter outranks an equal record that has no owner.
		forOwners := t.deadLetters && r.sought.owned

		if t.reached < within && (t.open || forOthers || forOwners) {
			topics = append(topics, t)
		}
	}
	return topics
}

// readThroughout reads what is left of a reach. No offset is read twice.
func (r *run) readThroughout(ctx context.Context, topics []*topic, within reach) error {
	var offsets int64
	for _, t := range topics {
		t.reached = within
		for n := range t.partitions {
			p := &t.partitions[n]
			p.floor = r.floorOf(t, *p, within)
			offsets += p.end - p.floor - p.records
		}
	}

	switch {
	case offsets < announcedOffsets:
	case within == reachAll:
		r.Progress.Announce("reading about %d older records, since only they show that a record is absent", offsets)
	default:
		r.Progress.Announce("reading about %d records since the oldest row; selecting younger rows narrows that", offsets)
	}

	unread := func(p partition) kafkaread.Range { return p.read.firstGap(p.floor, p.end) }
	isRead := func(t *topic) bool {
		return !slices.ContainsFunc(t.partitions, func(p partition) bool { return !isEmpty(unread(p)) })
	}
	for rest := slices.Clone(topics); len(rest) > 0; rest = slices.DeleteFunc(rest, isRead) {
		if err := r.addRecords(ctx, rest, unread); err != nil {
			return err
		}
	}
	return r.addReplacements(ctx, topics)
}

// floorOf returns the offset at which a reach begins.
func (r *run) floorOf(t *topic, p partition, within reach) int64 {
	if within == reachAll && r.mayHaveOlder(t) {
		return p.start
	}
	return max(p.from, p.start)
}

// mayHaveOlder reports whether the rows can have records before the recent ones.
func (r *run) mayHaveOlder(t *topic) bool {
	bounded := r.haltMillis() > 0 || r.auditMillis() > 0
	return t.partlyRead() && (t.Compacted || !bounded)
}

// recentParts returns the offsets of reachRecent.
func (r *run) recentParts(ctx context.Context, topics []*topic) partitionRange {
	millis := r.oldest - lookBack.Milliseconds()
	if halt := r.haltMillis(); halt > 0 {
		millis = halt - haltMargin.Milliseconds()
	} else if audit := r.auditMillis(); audit > 0 {
		millis = audit - lookBack.Milliseconds()
	}

	since := r.offsetsSince(ctx, partitionCounts(topics), millis)
	return func(t *topic) ([]partition, error) { return since(t.name) }
}

// haltMillis returns the earliest timestamp that a record of halted rows can have, or 0 if any is possible.
func (r *run) haltMillis() int64 {
	since := r.request.Halted.Since
	hasOtherRows := r.rows > r.request.Named.Count()
	if since.IsZero() || hasOtherRows || !r.searches() || !r.insists() {
		return 0
	}

	millis := min(since.UnixMilli(), r.began.UnixMilli())
	if r.polls() || slices.ContainsFunc(r.tables.list, func(t *table) bool { return t.ruleSetsTime }) {
		return min(millis, r.oldest)
	}
	return millis
}

// auditMillis returns the time from which fix looks for the rows that the audit has named, or 0 for any other request.
//
// The audit has looked for them already, and insists makes an absent one missing. So a bound that is too late costs a
// duplicate, and never a row. A row's own time is not enough: at 12:00 UTC, a row from Tokyo may say 21:00, and its
// repair at 12:05 would never be found.
func (r *run) auditMillis() int64 {
	l := r.request.Loss
	if l == nil || !r.named || r.hasVagueRow {
		return 0
	}

	hasOtherLoss := slices.ContainsFunc(r.losses, func(l loss.Loss) bool { return l.Reason != loss.Audit })
	if hasOtherLoss || !loss.Divisible(*l) {
		return 0
	}
	return max(min(r.oldest, l.From.UnixMilli(), r.began.UnixMilli()), 0)
}

// noteHalted takes a row that the relay has yet to pass.
func (r *run) noteHalted(row *outboxread.Row) {
	if h := &r.request.Halted; h.Since.IsZero() && h.GTID != "" && h.GTID == string(row.Position) {
		h.Since = time.UnixMicro(row.Micros)
	}
}
