package redrive

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/kafka"
)

// backlogRest is how many times as long as a measurement took the next one waits, up to as many intervals.
const backlogRest = 20

var (
	waitingDesc = prometheus.NewDesc("outbox_relay_waiting_dead_letters",
		"Dead letters that are neither redriven nor discarded.", []string{"topic"}, nil)
	oldestDesc = prometheus.NewDesc("outbox_relay_oldest_dead_letter_seconds",
		"Age of the oldest waiting dead letter by its record timestamp; 0 without one.", []string{"topic"}, nil)
)

// waiting describes some pending dead letters.
type waiting struct {
	count  int
	oldest time.Time
}

func (w *waiting) add(more waiting) {
	if w.count == 0 || more.count > 0 && more.oldest.Before(w.oldest) {
		w.oldest = more.oldest
	}
	w.count += more.count
}

// tally is the pending dead letters of a partition, as far as it was read.
type tally struct {
	waiting

	read kafka.LetterCursor
}

// Backlog exports the number and age of a relay's pending dead letters. What it cannot measure is absent.
type Backlog struct {
	Kafka kafka.Options
	Relay string
	// Topics returns the topics to measure. Each Run calls it after its first interval, until it succeeds.
	Topics func(context.Context) ([]string, error)
	Logger *slog.Logger

	shown atomic.Pointer[map[string]waiting]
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

// Run measures at most once per interval until ctx ends, or returns early if there is no topic. It may then be called
// again.
func (b *Backlog) Run(ctx context.Context, interval time.Duration) {
	defer b.shown.Store(nil)
	tallies := map[string]map[int32]*tally{}
	for _, topic := range b.awaitTopics(ctx, interval) {
		tallies[topic] = map[int32]*tally{}
	}
	for failing := false; len(tallies) > 0 && ctx.Err() == nil; {
		started := time.Now()
		err := b.measure(ctx, tallies)
		if err != nil && !failing && ctx.Err() == nil {
			b.Logger.Warn("cannot count the waiting dead letters; retrying", "err", err.Error())
		}
		failing = err != nil
		_ = backoff.Sleep(ctx, max(interval, backlogRest*min(time.Since(started), interval)))
	}
}

func (b *Backlog) awaitTopics(ctx context.Context, interval time.Duration) []string {
	for backoff.Sleep(ctx, interval) == nil {
		if topics, err := b.Topics(ctx); err == nil { // the publisher reports an outage
			return topics
		}
	}
	return nil
}

func (b *Backlog) measure(ctx context.Context, tallies map[string]map[int32]*tally) (failed error) {
	shown := map[string]waiting{}
	for topic, partitions := range tallies {
		total, err := b.count(ctx, topic, partitions)
		if err != nil {
			clear(partitions) // one may be half counted
		}
		if err == nil || errors.Is(err, sarama.ErrUnknownTopicOrPartition) { // the first dead letter may create it
			shown[topic] = total
		} else {
			failed = cmp.Or(failed, err)
		}
	}
	b.shown.Store(&shown)
	return failed
}

// count brings the tallies of a topic up to date.
func (b *Backlog) count(ctx context.Context, topic string, partitions map[int32]*tally) (total waiting, err error) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	q := &Queue{o: Options{Relay: b.Relay, Topic: topic}, disconnect: disconnect}
	if q.topic, err = kafka.OpenLetters(ctx, b.Kafka, topic, Group(b.Relay)); err != nil {
		return total, err
	}
	defer q.Close()
	places, err := q.topic.Places(ctx)
	if err == nil {
		err = q.parseDiscards(places)
	}
	if err != nil {
		return total, err
	}
	for partition, place := range places {
		t := cmp.Or(partitions[partition], &tally{})
		partitions[partition] = t
		var found waiting
		restarted, err := q.topic.Follow(ctx, partition, place, &t.read, func(message kafka.Letter) error {
			if e, _ := q.classify(message); e != nil && e.State == Pending {
				found.add(waiting{1, e.Time})
			}
			return nil
		})
		if err != nil {
			return total, err
		}
		if restarted {
			t.waiting = waiting{}
		}
		t.add(found)
		total.add(t.waiting)
	}
	return total, nil
}
