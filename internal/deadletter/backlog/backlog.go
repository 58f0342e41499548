// Package backlog counts the pending dead letters of a running relay. The relay continues after it has written a dead
// letter, so without this count nothing would remind an operator that a row is still unpublished.
//
// [Backlog.Run] periodically reads each dead-letter topic, and the consumer group in which the commands store which
// dead letters are resolved. It keeps a count for each partition, so that it usually reads only the new messages. The
// counts become metrics (this file) and problems (problems.go). The package also reports pending dead letters that
// Kafka's retention deletes (expired.go), and keeps the group's offsets from expiring (renew_offsets.go).
//
// A dead letter is pending until a command, such as redrive or fix, has redriven, repaired or discarded it. The metrics
// and [Backlog.MayWait] say "waiting" for the same state.
package backlog

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/permission"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/backoff"
)

// pauseFactor limits the load that counting causes. After a count that took 100 ms, Run pauses for at least 20 times as
// long, which is 2 s. The pause is never longer than 20 of Run's intervals.
const pauseFactor = 20

// maxReasons bounds the distinct reasons in a summary. The relay has fewer reasons for a dead letter than this.
const maxReasons = 50

var (
	pendingDesc = prometheus.NewDesc("outbox_relay_waiting_dead_letters",
		"Dead letters that are not yet redriven, repaired or given up.", []string{"topic"}, nil)
	oldestDesc = prometheus.NewDesc("outbox_relay_oldest_dead_letter_seconds",
		"Age of the oldest waiting dead letter by its record timestamp; 0 without one.", []string{"topic"}, nil)
)

// pendingSummary summarizes a set of pending dead letters, such as those of a partition or of a topic. A dead letter
// "parks its key" if the relay sends later rows with that key to the dead-letter topic too (the option park_keys).
type pendingSummary struct {
	count         int
	unpublishable int                // how many have no complete record, and so cannot be redriven
	parksKeys     bool               // at least one parks its key
	oldest        time.Time          // the earliest record timestamp
	reasons       []string           // distinct, and at most maxReasons
	examples      []deadletter.Entry // at most maxExamples, to name in the problem
	largest       *deadletter.Entry  // the largest that was too large for its original topic, or nil
	rows          []pendingRows      // the outbox rows, by partition; set only in the summary of a topic
}

// merge adds the dead letters of more to s. It does not merge the field rows.
func (s *pendingSummary) merge(more pendingSummary) {
	if s.count == 0 || more.count > 0 && more.oldest.Before(s.oldest) {
		s.oldest = more.oldest
	}
	if s.largest == nil || more.largest != nil && more.largest.Size > s.largest.Size {
		s.largest = more.largest
	}

	s.count += more.count
	s.unpublishable += more.unpublishable
	s.parksKeys = s.parksKeys || more.parksKeys
	// Clip makes append copy the slice, because copies of a summary share its array.
	s.examples = append(slices.Clip(s.examples), more.examples[:min(len(more.examples), maxExamples-len(s.examples))]...)

	for _, reason := range more.reasons {
		if len(s.reasons) < maxReasons && !slices.Contains(s.reasons, reason) {
			s.reasons = append(slices.Clip(s.reasons), reason)
		}
	}
}

// summaryOf returns the summary of a single dead letter.
func summaryOf(e *deadletter.Entry) pendingSummary {
	s := pendingSummary{
		count: 1, parksKeys: e.ParksKey, oldest: e.Time, reasons: []string{e.Reason}, examples: []deadletter.Entry{*e},
	}
	if e.Unpublishable != nil {
		s.unpublishable = 1
	}
	// A dead letter has no hash if its row exceeded the relay's own limits.row. A higher topic limit would not help.
	if e.Reason == publisher.ReasonTooLarge && e.Hash != "" {
		s.largest = e
	}
	return s
}

// partitionCount summarizes the pending dead letters in the part of a partition that has been read. Its field rows
// hides the field of the same name in pendingSummary, which is unused here.
type partitionCount struct {
	pendingSummary

	cursor    publisher.LetterCursor // how far the partition has been read
	committed publisher.Place        // the group's offset and metadata at the last count
	rows      pendingRows            // the outbox rows of the pending dead letters

	renewedAt time.Time // when renewing the committed offset was last due; zero at first
}

// Backlog reports a relay's pending dead letters as problems, and exports their number and age as metrics. The metrics
// of a topic are absent while the topic cannot be read.
//
// There are two ways to count. Both store their results in forMetrics and lastKnown, whose maps are replaced and never
// modified, so readers need no lock.
//   - Run keeps its partitionCounts in a local variable from one count to the next. So only Run can notice that dead
//     letters have expired, and only Run sets counted.
//   - Recount starts from empty partitionCounts and discards them afterwards. It does not affect those of Run.
type Backlog struct {
	Kafka publisher.Options
	Relay string // the relay's name
	// Commands builds the commands for a Kafka administrator that the problems print.
	Commands admin.Commands
	// Topics returns the dead-letter topics to count. Run calls it until it succeeds. If the result was empty, Run calls
	// it again once the relay has written a dead letter.
	Topics func(context.Context) ([]string, error)
	// ParksKeys reports whether a rule with park_keys uses a dead-letter topic. It may be nil.
	ParksKeys func(topic string) bool
	// IDHeaders returns the headers that carry the id of a table's rows, as in deadletter.Options.
	IDHeaders func(table string) []string
	Logger    *slog.Logger

	countMu       sync.Mutex   // serializes the counts, so that an older result cannot replace a newer one
	counted       atomic.Bool  // the current call of Run has counted all topics at least once
	accessDenied  atomic.Bool  // the last count failed because an ACL is missing
	renewInterval atomic.Int64 // how often the group's offsets are committed again, as a time.Duration

	// forMetrics has the summary of each topic that the last count could read.
	forMetrics atomic.Pointer[map[string]pendingSummary]
	// lastKnown is like forMetrics, but keeps the previous summary of a topic that could not be read.
	lastKnown atomic.Pointer[map[string]pendingSummary]
	// lastAddedAt is nonzero while a new dead letter may be missing from the count, and Run then counts more often. Added
	// sets it to the current time, in Unix nanoseconds. Run and Recount reset it to 0 after a count, unless Added has been
	// called again during that count.
	lastAddedAt    atomic.Int64
	lastAddedTopic atomic.Pointer[string] // the topic in the last call of Added

	onExpired atomic.Pointer[func(...rowlist.Entry)]
}

// Describe implements prometheus.Collector.
func (*Backlog) Describe(ch chan<- *prometheus.Desc) {
	ch <- pendingDesc
	ch <- oldestDesc
}

// Collect implements prometheus.Collector. It does no I/O.
func (b *Backlog) Collect(ch chan<- prometheus.Metric) {
	forMetrics := b.forMetrics.Load()
	if forMetrics == nil {
		return
	}

	for topic, s := range *forMetrics {
		var age time.Duration
		if s.count > 0 {
			age = max(time.Since(s.oldest), 0)
		}
		ch <- prometheus.MustNewConstMetric(pendingDesc, prometheus.GaugeValue, float64(s.count), topic)
		ch <- prometheus.MustNewConstMetric(oldestDesc, prometheus.GaugeValue, age.Seconds(), topic)
	}
}

// Added tells the Backlog that the relay is about to write a dead letter to topic, so that Run counts again soon.
func (b *Backlog) Added(topic string) {
	b.lastAddedTopic.Store(&topic)
	b.lastAddedAt.Store(time.Now().UnixNano())
}

// Measurement is Measured once the current call of Run has counted all topics. Until then, Problems may omit dead
// letters that were written before Run began. The count is not Due while it needs an ACL, which Problems reports.
func (b *Backlog) Measurement() problem.Measurement {
	if counted := b.counted.Load(); counted || b.accessDenied.Load() {
		return problem.MeasuredIf(counted)
	}
	return problem.Due
}

// Reasons returns the reasons for which the rows in the last count became dead letters. A reason that occurs in several
// topics is repeated.
func (b *Backlog) Reasons() (reasons []string) {
	if lastKnown := b.lastKnown.Load(); lastKnown != nil {
		for _, topic := range *lastKnown {
			reasons = append(reasons, topic.reasons...)
		}
	}
	return reasons
}

// MayWait reports whether a row may have a pending dead letter. The result is true whenever the Backlog cannot be sure:
// before the first count, and if the table has more dead letters than the Backlog remembers by id.
func (b *Backlog) MayWait(table, id string) bool {
	if !b.counted.Load() {
		return true
	}

	// lastKnown is not nil, because Run sets counted only after countAllTopics has stored lastKnown.
	for _, topic := range *b.lastKnown.Load() {
		if slices.ContainsFunc(topic.rows, func(p pendingRows) bool { return p.mayIncludeRow(table, id) }) {
			return true
		}
	}
	return false
}

// Run counts the dead letters until ctx ends, and may then be called again. It counts at once, and then once per
// interval. It uses shortInterval instead until the first count succeeds, while access is denied, and while dead
// letters are pending or one has just been added. Run also renews the offsets of the consumer group.
func (b *Backlog) Run(ctx context.Context, shortInterval, interval time.Duration) {
	defer b.counted.Store(false)
	defer b.accessDenied.Store(false)
	defer b.forMetrics.Store(nil)
	b.renewInterval.Store(int64(renewalIntervals * interval))

	var counts map[string]map[int32]*partitionCount // by topic and partition; nil until the topics are known
	first := true

	for failing, wait := false, time.Duration(0); b.sleepUntilAdded(ctx, wait) == nil; {
		started, added := time.Now(), b.lastAddedAt.Load()
		// Look for the topics if they are still unknown, or if there were none but the relay has now written a dead letter.
		if counts == nil || len(counts) == 0 && added != 0 {
			counts = b.findTopics(ctx)
		}

		// If the topics are still unknown, counts is nil. The call then reads nothing and returns no error.
		count, err := b.countAllTopics(ctx, counts)
		if err != nil && !failing && ctx.Err() == nil {
			b.Logger.Warn("cannot count the waiting dead letters; retrying", "err", err.Error())
		}
		failing = err != nil
		countedAll := counts != nil && !failing
		if countedAll {
			b.counted.Store(true)
		}

		// Clear lastAddedAt once the count has found dead letters, unless Added was called again during the count. Added is
		// called before Kafka has the dead letter, so a count of zero may simply be too early. If the count is still zero a
		// whole interval later, assume that the dead letter has already been redriven.
		if count > 0 || countedAll && started.Sub(time.Unix(0, added)) > interval {
			b.lastAddedAt.CompareAndSwap(added, 0)
		}

		mayHavePending := count > 0 || b.lastAddedAt.Load() != 0 || !b.counted.Load()
		if wait = interval; mayHavePending || b.accessDenied.Load() {
			wait = shortInterval
		}

		// The time until the next count has two parts. First comes a pause in proportion to the duration of the count, which
		// a new dead letter does not shorten. sleepUntilAdded then sleeps for whatever remains of wait. The first count has
		// no pause, because it has read the whole topics and later counts read only the new messages.
		if first {
			first = false
			continue
		}
		pause := pauseFactor * min(time.Since(started), interval)
		if backoff.Sleep(ctx, pause) != nil {
			return
		}
		wait -= pause
	}
}

// Recount counts all topics from their beginning, without waiting for Run. The relay calls it after a command has
// published or discarded dead letters. It is safe to call while Run is running.
func (b *Backlog) Recount(ctx context.Context) {
	added := b.lastAddedAt.Load()
	if counts := b.findTopics(ctx); counts != nil {
		if _, err := b.countAllTopics(ctx, counts); err == nil {
			b.lastAddedAt.CompareAndSwap(added, 0)
		}
	}
}

// sleepUntilAdded sleeps for wait. It checks once a second for a dead letter that was added but is not counted yet, and
// then returns early. It returns an error only if ctx has ended.
func (b *Backlog) sleepUntilAdded(ctx context.Context, wait time.Duration) error {
	const step = time.Second
	for ; wait > 0; wait -= step {
		if err := backoff.Sleep(ctx, min(wait, step)); err != nil || b.lastAddedAt.Load() != 0 {
			return err
		}
	}
	return ctx.Err()
}

// findTopics returns an empty count for each dead-letter topic, or nil if Topics fails. It does not log the error,
// because the publisher already reports an outage.
func (b *Backlog) findTopics(ctx context.Context) map[string]map[int32]*partitionCount {
	topics, err := b.Topics(ctx)
	if err != nil {
		return nil
	}
	counts := map[string]map[int32]*partitionCount{}
	for _, topic := range topics {
		counts[topic] = map[int32]*partitionCount{}
	}
	return counts
}

// countAllTopics updates counts, and stores the summaries for the metrics and the problems. It returns the number of
// pending dead letters in the topics that it could read, and the errors of the other topics.
func (b *Backlog) countAllTopics(
	ctx context.Context, counts map[string]map[int32]*partitionCount,
) (count int, failed error) {
	b.countMu.Lock()
	defer b.countMu.Unlock()

	forMetrics, lastKnown := map[string]pendingSummary{}, map[string]pendingSummary{}
	if before := b.lastKnown.Load(); before != nil {
		maps.Copy(lastKnown, *before)
	}

	for topic, partitions := range counts {
		total, err := b.countTopic(ctx, topic, partitions)
		absent := errors.Is(err, sarama.ErrUnknownTopicOrPartition)
		// If the topic has been deleted, the pending dead letters of the previous count were deleted with it, so no rows
		// remain.
		if absent {
			for _, pc := range partitions {
				b.reportExpired(pc.rows.expiredRows(pendingRows{}))
			}
			clear(partitions)
		}

		// An absent topic counts as empty, because it may be created only when the first dead letter is written.
		if err == nil || absent || b.belongsToOthers(topic, lastKnown[topic], err) {
			forMetrics[topic], lastKnown[topic] = total, total
			count += total.count
		} else {
			failed = errors.Join(failed, err)
		}
	}

	b.accessDenied.Store(permission.Lacked(failed))
	b.forMetrics.Store(&forMetrics)
	b.lastKnown.Store(&lastKnown)
	return count, failed
}

// belongsToOthers reports whether err, from counting a topic, shows only that other relays use the topic. A relay
// without the dead_letter policy is not given Read on that topic, but can see it through an ACL on a prefix. before
// is the topic's last successful count.
func (b *Backlog) belongsToOthers(topic string, before pendingSummary, err error) bool {
	// "skip --dead-letter" writes a dead letter even without the policy.
	lastAdded := b.lastAddedTopic.Load()
	hasOwn := before.count > 0 || lastAdded != nil && *lastAdded == topic
	return errors.Is(err, sarama.ErrTopicAuthorizationFailed) && !b.needsGroupACL() && !hasOwn
}

// countTopic updates the count of each partition of a topic, renews the offsets that are due, and returns the total.
func (b *Backlog) countTopic(
	ctx context.Context, topic string, partitions map[int32]*partitionCount,
) (total pendingSummary, err error) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	client, err := publisher.OpenLetters(ctx, b.Kafka, topic, deadletter.Group(b.Relay))
	if err != nil {
		return total, err
	}
	defer client.Close()

	// Places returns the group's committed offset and metadata for each partition. progress decodes them into the states
	// of the dead letters.
	//
	// A relay that writes no dead letters has no ACL for its group, but may find the topic of another relay. In that
	// case the topic is read without the states, which are needed only if one of the dead letters belongs to this relay.
	offsets, statesErr := client.Places(ctx)
	mayOmitStates := errors.Is(statesErr, sarama.ErrGroupAuthorizationFailed) && !b.needsGroupACL()
	if statesErr != nil && !mayOmitStates {
		return total, statesErr
	}
	progress, err := deadletter.NewProgress(deadletter.Options{
		Relay: b.Relay, Topic: topic, ParksKeys: b.ParksKeys != nil && b.ParksKeys(topic), IDHeaders: b.IDHeaders,
	}, offsets)
	if err != nil {
		return total, err
	}

	for partition, committed := range offsets {
		pc := cmp.Or(partitions[partition], &partitionCount{})
		partitions[partition] = pc

		unchanged := committed == pc.committed
		if err := b.countPartition(ctx, client, progress, statesErr, partition, committed, pc); err != nil {
			return total, err
		}
		// Renew only an offset that has not changed since the previous count. Otherwise a command may be running, and the
		// renewal could overwrite its progress.
		if unchanged {
			b.renewOffsetIfDue(ctx, client, partition, pc)
		}

		total.merge(pc.pendingSummary)
		total.rows = append(total.rows,
			pendingRows{listed: slices.Clone(pc.rows.listed), countByTable: maps.Clone(pc.rows.countByTable)})
	}
	return total, nil
}

// countPartition brings the count pc of one partition up to date. committed is the group's current offset and metadata,
// in which the commands store the states of the dead letters. client.Follow reads in one of two ways:
//   - Normally it reads only the messages after pc.cursor, and their pending dead letters are added to pc.
//   - If committed has changed or Kafka has deleted messages, it restarts at the oldest message. The result then
//     replaces pc. If pc had rows that are gone although no command has resolved them, they are reported as expired.
//
// statesErr is the error from reading the states, or nil. countPartition returns statesErr if the partition has a dead
// letter of this relay. After an error, pc is unchanged.
func (b *Backlog) countPartition(
	ctx context.Context, client *publisher.Letters, progress *deadletter.Progress, statesErr error,
	partition int32, committed publisher.Place, pc *partitionCount,
) error {
	// found and rows describe the pending dead letters that this call reads. seenBefore is the part of rows whose offsets
	// and timestamps are not later than those in pc. Expired rows are found by comparing pc with seenBefore, and not with
	// rows, because rows beyond maxListedRows are only counted, so a new dead letter could hide an expired one.
	var found pendingSummary
	var rows, seenBefore pendingRows
	cursor := pc.cursor
	restarted, err := client.Follow(ctx, partition, committed, &cursor, func(message publisher.Letter) error {
		// Classify returns nil if the message is not a dead letter of this relay.
		if e := progress.Classify(message); e != nil && e.State.IsPending() {
			if statesErr != nil {
				return statesErr
			}
			found.merge(summaryOf(e))
			rows.add(e)
			if pc.rows.mayHaveCounted(e) {
				seenBefore.add(e)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	if restarted {
		// If no command has stored new states, a pending dead letter can only have disappeared because Kafka deleted it. A
		// negative offset means that the group has stored nothing. After new states, nothing is reported, because this count
		// does not tell an expired dead letter from a resolved one.
		if committed == pc.committed || committed.Offset < 0 {
			b.reportExpired(pc.rows.expiredRows(seenBefore))
		}
		*pc = partitionCount{renewedAt: pc.renewedAt}
	}

	pc.cursor, pc.committed = cursor, committed
	pc.merge(found)
	pc.rows.merge(rows)
	return nil
}
