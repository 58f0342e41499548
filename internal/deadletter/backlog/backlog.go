// Package backlog counts the waiting dead letters of a running relay, and notices those that expire.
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
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/kafka"
)

// pauseFactor is how many times as long as a measurement took the next one waits, up to as many intervals.
const pauseFactor = 20

// maxReasons is more than the relay has reasons for a dead letter.
const maxReasons = 50

var (
	pendingDesc = prometheus.NewDesc("outbox_relay_waiting_dead_letters",
		"Dead letters that are not yet redriven, repaired or given up.", []string{"topic"}, nil)
	oldestDesc = prometheus.NewDesc("outbox_relay_oldest_dead_letter_seconds",
		"Age of the oldest waiting dead letter by its record timestamp; 0 without one.", []string{"topic"}, nil)
)

// pendingSummary describes some pending dead letters.
type pendingSummary struct {
	count         int
	unpublishable int
	parksKeys     bool // one of them
	oldest        time.Time
	reasons       []string           // each once, and at most maxReasons
	examples      []deadletter.Entry // at most maxExamples
	largest       *deadletter.Entry  // of those that were too large for their topics; may be nil
	rows          []pendingRows      // by partition; only for a whole topic
}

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
	s.examples = append(slices.Clip(s.examples), more.examples[:min(len(more.examples), maxExamples-len(s.examples))]...)

	for _, reason := range more.reasons {
		if len(s.reasons) < maxReasons && !slices.Contains(s.reasons, reason) {
			s.reasons = append(slices.Clip(s.reasons), reason)
		}
	}
}

func summaryOf(e *deadletter.Entry) pendingSummary {
	s := pendingSummary{count: 1, parksKeys: e.ParksKey, oldest: e.Time, reasons: []string{e.Reason}, examples: []deadletter.Entry{*e}}
	if e.Unpublishable != nil {
		s.unpublishable = 1
	}
	if e.Reason == kafka.ReasonTooLarge && e.Hash != "" { // a row beyond limits.row has no hash
		s.largest = e
	}
	return s
}

// partitionCount is the pending dead letters of a partition, as far as it was read.
type partitionCount struct {
	pendingSummary

	cursor    kafka.LetterCursor
	committed kafka.Place // at that time
	rows      pendingRows

	renewedAt time.Time // when its renewal was last due; zero before the first
}

// Backlog lists a relay's pending dead letters, and exports their number and age. A metric that it cannot measure is
// absent. It implements relay.DeadLetterBacklog.
type Backlog struct {
	Kafka kafka.Options
	Relay string
	// Commands writes those that change a topic.
	Commands admin.Commands
	// Topics returns the topics to measure. Run calls it until it succeeds, and again for a dead letter if there was none.
	Topics func(context.Context) ([]string, error)
	// ParksKeys reports whether later rows of a key follow its dead letter to that topic.
	ParksKeys func(topic string) bool
	// IDHeaders is that of deadletter.Options.
	IDHeaders func(table string) []string
	Logger    *slog.Logger

	countMu       sync.Mutex   // keeps an older count from replacing a newer one
	counted       atomic.Bool  // all topics, since Run began
	accessDenied  atomic.Bool  // the last count lacked an ACL
	renewInterval atomic.Int64 // how often the progress of redrive is stored again, as a time.Duration

	forMetrics atomic.Pointer[map[string]pendingSummary]
	lastKnown  atomic.Pointer[map[string]pendingSummary] // like shown, but with the last count of a topic that cannot be read
	// lastAddedAt is when the relay last made a dead letter that no count may have seen, in Unix nanoseconds; or 0.
	lastAddedAt    atomic.Int64
	lastAddedTopic atomic.Pointer[string] // its topic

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

// Added implements relay.DeadLetterBacklog.
func (b *Backlog) Added(topic string) {
	b.lastAddedTopic.Store(&topic)
	b.lastAddedAt.Store(time.Now().UnixNano())
}

// Counted reports whether Problems includes the dead letters from before this call of Run.
func (b *Backlog) Counted() bool { return b.counted.Load() }

// Reasons returns those of the dead letters that were last counted.
func (b *Backlog) Reasons() (reasons []string) {
	if lastKnown := b.lastKnown.Load(); lastKnown != nil {
		for _, topic := range *lastKnown {
			reasons = append(reasons, topic.reasons...)
		}
	}
	return reasons
}

// MayWait reports whether a row may have a waiting dead letter. That is true of all rows before the first count.
func (b *Backlog) MayWait(table, id string) bool {
	if !b.Counted() {
		return true
	}

	for _, topic := range *b.lastKnown.Load() {
		if slices.ContainsFunc(topic.rows, func(p pendingRows) bool { return p.mayIncludeRow(table, id) }) {
			return true
		}
	}
	return false
}

// Run measures until ctx ends, and may then be called again. It measures at once and then once per interval, or once
// per soon until it first succeeds, after a dead letter, and while some are waiting. It also keeps Kafka from
// forgetting the progress of redrive.
func (b *Backlog) Run(ctx context.Context, shortInterval, interval time.Duration) {
	defer b.counted.Store(false)
	defer b.accessDenied.Store(false)
	defer b.forMetrics.Store(nil)
	b.renewInterval.Store(int64(renewalIntervals * interval))
	var counts map[string]map[int32]*partitionCount
	first := true
	for failing, wait := false, time.Duration(0); b.sleepUntilAdded(ctx, wait) == nil; {
		started, added := time.Now(), b.lastAddedAt.Load()
		if counts == nil || len(counts) == 0 && added != 0 {
			counts = b.findTopics(ctx)
		}
		count, err := b.countAllTopics(ctx, counts)
		if err != nil && !failing && ctx.Err() == nil {
			b.Logger.Warn("cannot count the waiting dead letters; retrying", "err", err.Error())
		}
		failing = err != nil
		countedAll := counts != nil && !failing
		if countedAll {
			b.counted.Store(true)
		}
		// A dead letter is added before Kafka has it. Without one, it may have been redriven already.
		if count > 0 || countedAll && started.Sub(time.Unix(0, added)) > interval {
			b.lastAddedAt.CompareAndSwap(added, 0)
		}
		mayHavePending := count > 0 || b.lastAddedAt.Load() != 0 || !b.Counted()
		if wait = interval; mayHavePending || b.accessDenied.Load() {
			wait = shortInterval
		}
		if first { // it has read whole topics, so its duration says nothing of the next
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

// Recount counts at once, after a command has published or discarded dead letters. Safe beside Run.
func (b *Backlog) Recount(ctx context.Context) {
	added := b.lastAddedAt.Load()
	if counts := b.findTopics(ctx); counts != nil {
		if _, err := b.countAllTopics(ctx, counts); err == nil {
			b.lastAddedAt.CompareAndSwap(added, 0)
		}
	}
}

// sleepUntilAdded ends early once there is a dead letter that no count has seen.
func (b *Backlog) sleepUntilAdded(ctx context.Context, wait time.Duration) error {
	const step = time.Second
	for ; wait > 0; wait -= step {
		if err := backoff.Sleep(ctx, min(wait, step)); err != nil || b.lastAddedAt.Load() != 0 {
			return err
		}
	}
	return ctx.Err()
}

// findTopics returns nil after an error. The publisher reports an outage.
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

// countAllTopics returns the number of waiting dead letters in the topics that it can read.
func (b *Backlog) countAllTopics(ctx context.Context, counts map[string]map[int32]*partitionCount) (count int, failed error) {
	b.countMu.Lock()
	defer b.countMu.Unlock()
	forMetrics, lastKnown := map[string]pendingSummary{}, map[string]pendingSummary{}
	if before := b.lastKnown.Load(); before != nil {
		maps.Copy(lastKnown, *before)
	}
	for topic, partitions := range counts {
		total, err := b.countTopic(ctx, topic, partitions)
		absent := errors.Is(err, sarama.ErrUnknownTopicOrPartition)
		if absent {
			for _, pc := range partitions {
				b.reportExpired(pc.rows.expiredRows(pendingRows{}))
			}
			clear(partitions)
		}
		if err == nil || absent { // the first dead letter may create it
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

// countTopic brings the tallies of a topic up to date.
func (b *Backlog) countTopic(ctx context.Context, topic string, partitions map[int32]*partitionCount) (total pendingSummary, err error) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	client, err := kafka.OpenLetters(ctx, b.Kafka, topic, deadletter.Group(b.Relay))
	if err != nil {
		return total, err
	}
	defer client.Close()

	offsets, err := client.Places(ctx)
	if err != nil {
		return total, err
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
		if err := b.countPartition(ctx, client, progress, partition, committed, pc); err != nil {
			return total, err
		}
		if unchanged {
			b.renewOffsetIfDue(ctx, client, partition, pc)
		}
		total.merge(pc.pendingSummary)
		total.rows = append(total.rows, pendingRows{listed: slices.Clone(pc.rows.listed), countByTable: maps.Clone(pc.rows.countByTable)})
	}
	return total, nil
}

// countPartition brings the tally of a partition up to date. After an error it is unchanged.
func (b *Backlog) countPartition(
	ctx context.Context, client *kafka.Letters, progress *deadletter.Progress,
	partition int32, committed kafka.Place, pc *partitionCount,
) error {
	var found pendingSummary
	var rows, seenBefore pendingRows
	cursor := pc.cursor
	restarted, err := client.Follow(ctx, partition, committed, &cursor, func(message kafka.Letter) error {
		if e := progress.Classify(message); e != nil && e.State.IsPending() {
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
		if committed == pc.committed || committed.Offset < 0 { // nothing was redriven or discarded
			b.reportExpired(pc.rows.expiredRows(seenBefore))
		}
		*pc = partitionCount{renewedAt: pc.renewedAt}
	}
	pc.cursor, pc.committed = cursor, committed
	pc.merge(found)
	pc.rows.merge(rows)
	return nil
}
