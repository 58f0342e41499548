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

// backlogRest is how many times as long as a measurement took the next one waits, up to as many intervals.
const backlogRest = 20

// maxReasons is more than the relay has reasons for a dead letter.
const maxReasons = 50

var (
	waitingDesc = prometheus.NewDesc("outbox_relay_waiting_dead_letters",
		"Dead letters that are not yet redriven, repaired or given up.", []string{"topic"}, nil)
	oldestDesc = prometheus.NewDesc("outbox_relay_oldest_dead_letter_seconds",
		"Age of the oldest waiting dead letter by its record timestamp; 0 without one.", []string{"topic"}, nil)
)

// waiting describes some pending dead letters.
type waiting struct {
	count         int
	unpublishable int
	parks         bool // one of them
	oldest        time.Time
	reasons       []string           // each once, and at most maxReasons
	first         []deadletter.Entry // at most shownLetters
	largest       *deadletter.Entry  // of those that were too large for their topics; may be nil
	rows          []pendingRows      // by partition; only for a whole topic
}

func (w *waiting) add(more waiting) {
	if w.count == 0 || more.count > 0 && more.oldest.Before(w.oldest) {
		w.oldest = more.oldest
	}
	if w.largest == nil || more.largest != nil && more.largest.Size > w.largest.Size {
		w.largest = more.largest
	}
	w.count += more.count
	w.unpublishable += more.unpublishable
	w.parks = w.parks || more.parks
	w.first = append(slices.Clip(w.first), more.first[:min(len(more.first), shownLetters-len(w.first))]...)

	for _, reason := range more.reasons {
		if len(w.reasons) < maxReasons && !slices.Contains(w.reasons, reason) {
			w.reasons = append(slices.Clip(w.reasons), reason)
		}
	}
}

func waitingOf(e *deadletter.Entry) waiting {
	w := waiting{count: 1, parks: e.Parks, oldest: e.Time, reasons: []string{e.Reason}, first: []deadletter.Entry{*e}}
	if e.Unpublishable != nil {
		w.unpublishable = 1
	}
	if e.Reason == kafka.ReasonTooLarge && e.Hash != "" { // a row beyond limits.row has no hash
		w.largest = e
	}
	return w
}

// tally is the pending dead letters of a partition, as far as it was read.
type tally struct {
	waiting

	read  kafka.LetterCursor
	place kafka.Place // at that time
	rows  pendingRows

	renewed time.Time // when its renewal was last due; zero before the first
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
	// Parks reports whether later rows of a key follow its dead letter to that topic.
	Parks func(topic string) bool
	// IDHeaders is that of deadletter.Options.
	IDHeaders func(table string) []string
	Logger    *slog.Logger

	counting sync.Mutex   // keeps an older count from replacing a newer one
	counted  atomic.Bool  // all topics, since Run began
	denied   atomic.Bool  // the last count lacked an ACL
	renewal  atomic.Int64 // how often the progress of redrive is stored again, as a time.Duration

	shown atomic.Pointer[map[string]waiting]
	known atomic.Pointer[map[string]waiting] // like shown, but with the last count of a topic that cannot be read
	// added is when the relay last made a dead letter that no count may have seen, in Unix nanoseconds; or 0.
	added   atomic.Int64
	addedTo atomic.Pointer[string] // its topic

	expired atomic.Pointer[func(...rowlist.Entry)]
}

// Describe implements prometheus.Collector.
func (*Backlog) Describe(ch chan<- *prometheus.Desc) {
	ch <- waitingDesc
	ch <- oldestDesc
}

// Collect implements prometheus.Collector. It does no I/O.
func (b *Backlog) Collect(ch chan<- prometheus.Metric) {
	shown := b.shown.Load()
	if shown == nil {
		return
	}
	for topic, w := range *shown {
		var age time.Duration
		if w.count > 0 {
			age = max(time.Since(w.oldest), 0)
		}
		ch <- prometheus.MustNewConstMetric(waitingDesc, prometheus.GaugeValue, float64(w.count), topic)
		ch <- prometheus.MustNewConstMetric(oldestDesc, prometheus.GaugeValue, age.Seconds(), topic)
	}
}

// Added implements relay.DeadLetterBacklog.
func (b *Backlog) Added(topic string) {
	b.addedTo.Store(&topic)
	b.added.Store(time.Now().UnixNano())
}

// Counted reports whether Problems includes the dead letters from before this call of Run.
func (b *Backlog) Counted() bool { return b.counted.Load() }

// Reasons returns those of the dead letters that were last counted.
func (b *Backlog) Reasons() (reasons []string) {
	if known := b.known.Load(); known != nil {
		for _, topic := range *known {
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

	for _, topic := range *b.known.Load() {
		if slices.ContainsFunc(topic.rows, func(p pendingRows) bool { return p.mayInclude(table, id) }) {
			return true
		}
	}
	return false
}

// Run measures until ctx ends, and may then be called again. It measures at once and then once per interval, or once
// per soon until it first succeeds, after a dead letter, and while some are waiting. It also keeps Kafka from
// forgetting the progress of redrive.
func (b *Backlog) Run(ctx context.Context, soon, interval time.Duration) {
	defer b.counted.Store(false)
	defer b.denied.Store(false)
	defer b.shown.Store(nil)
	b.renewal.Store(int64(renewalIntervals * interval))
	var tallies map[string]map[int32]*tally
	first := true
	for failing, wait := false, time.Duration(0); b.sleep(ctx, wait) == nil; {
		started, added := time.Now(), b.added.Load()
		if tallies == nil || len(tallies) == 0 && added != 0 {
			tallies = b.findTopics(ctx)
		}
		count, err := b.measure(ctx, tallies)
		if err != nil && !failing && ctx.Err() == nil {
			b.Logger.Warn("cannot count the waiting dead letters; retrying", "err", err.Error())
		}
		failing = err != nil
		countedAll := tallies != nil && !failing
		if countedAll {
			b.counted.Store(true)
		}
		// A dead letter is added before Kafka has it. Without one, it may have been redriven already.
		if count > 0 || countedAll && started.Sub(time.Unix(0, added)) > interval {
			b.added.CompareAndSwap(added, 0)
		}
		mayHavePending := count > 0 || b.added.Load() != 0 || !b.Counted()
		if wait = interval; mayHavePending || b.denied.Load() {
			wait = soon
		}
		if first { // it has read whole topics, so its duration says nothing of the next
			first = false
			continue
		}
		rest := backlogRest * min(time.Since(started), interval)
		if backoff.Sleep(ctx, rest) != nil {
			return
		}
		wait -= rest
	}
}

// Recount counts at once, after a command has published or discarded dead letters. Safe beside Run.
func (b *Backlog) Recount(ctx context.Context) {
	added := b.added.Load()
	if tallies := b.findTopics(ctx); tallies != nil {
		if _, err := b.measure(ctx, tallies); err == nil {
			b.added.CompareAndSwap(added, 0)
		}
	}
}

// sleep ends early once there is a dead letter that no count has seen.
func (b *Backlog) sleep(ctx context.Context, wait time.Duration) error {
	const step = time.Second
	for ; wait > 0; wait -= step {
		if err := backoff.Sleep(ctx, min(wait, step)); err != nil || b.added.Load() != 0 {
			return err
		}
	}
	return ctx.Err()
}

// findTopics returns nil after an error. The publisher reports an outage.
func (b *Backlog) findTopics(ctx context.Context) map[string]map[int32]*tally {
	topics, err := b.Topics(ctx)
	if err != nil {
		return nil
	}
	tallies := map[string]map[int32]*tally{}
	for _, topic := range topics {
		tallies[topic] = map[int32]*tally{}
	}
	return tallies
}

// measure returns the number of waiting dead letters in the topics that it can read.
func (b *Backlog) measure(ctx context.Context, tallies map[string]map[int32]*tally) (count int, failed error) {
	b.counting.Lock()
	defer b.counting.Unlock()
	shown, known := map[string]waiting{}, map[string]waiting{}
	if before := b.known.Load(); before != nil {
		maps.Copy(known, *before)
	}
	for topic, partitions := range tallies {
		total, err := b.count(ctx, topic, partitions)
		absent := errors.Is(err, sarama.ErrUnknownTopicOrPartition)
		if absent {
			for _, t := range partitions {
				b.reportExpired(t.rows.without(pendingRows{}))
			}
			clear(partitions)
		}
		if err == nil || absent { // the first dead letter may create it
			shown[topic], known[topic] = total, total
			count += total.count
		} else {
			failed = errors.Join(failed, err)
		}
	}
	b.denied.Store(permission.Lacked(failed))
	b.shown.Store(&shown)
	b.known.Store(&known)
	return count, failed
}

// count brings the tallies of a topic up to date.
func (b *Backlog) count(ctx context.Context, topic string, partitions map[int32]*tally) (total waiting, err error) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	letters, err := kafka.OpenLetters(ctx, b.Kafka, topic, deadletter.Group(b.Relay))
	if err != nil {
		return total, err
	}
	defer letters.Close()

	places, err := letters.Places(ctx)
	if err != nil {
		return total, err
	}
	progress, err := deadletter.NewProgress(deadletter.Options{
		Relay: b.Relay, Topic: topic, ParksKeys: b.Parks != nil && b.Parks(topic), IDHeaders: b.IDHeaders,
	}, places)
	if err != nil {
		return total, err
	}

	for partition, place := range places {
		t := cmp.Or(partitions[partition], &tally{})
		partitions[partition] = t
		unchanged := place == t.place
		if err := b.update(ctx, letters, progress, partition, place, t); err != nil {
			return total, err
		}
		if unchanged {
			b.renew(ctx, letters, partition, t)
		}
		total.add(t.waiting)
		total.rows = append(total.rows, pendingRows{first: slices.Clone(t.rows.first), counts: maps.Clone(t.rows.counts)})
	}
	return total, nil
}

// update brings the tally of a partition up to date. After an error it is unchanged.
func (b *Backlog) update(
	ctx context.Context, letters *kafka.Letters, progress *deadletter.Progress,
	partition int32, place kafka.Place, t *tally,
) error {
	var found waiting
	var rows, seenBefore pendingRows
	read := t.read
	restarted, err := letters.Follow(ctx, partition, place, &read, func(message kafka.Letter) error {
		if e := progress.Classify(message); e != nil && e.State.Waits() {
			found.add(waitingOf(e))
			rows.add(e)
			if t.rows.mayHave(e) {
				seenBefore.add(e)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if restarted {
		if place == t.place || place.Offset < 0 { // nothing was redriven or discarded
			b.reportExpired(t.rows.without(seenBefore))
		}
		*t = tally{renewed: t.renewed}
	}
	t.read, t.place = read, place
	t.add(found)
	t.rows.merge(rows)
	return nil
}
