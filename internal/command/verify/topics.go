package verify

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/command/redrive"
	"outbox-relay/internal/command/replay"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/router"
)

const (
	maxTopics = 10_000
	// lookBack is how long before the oldest row the first pass over a topic begins.
	lookBack = time.Hour
)

type topic struct {
	kafkaread.Topic

	name        string // empty for rows without a topic
	deadLetters bool
	former      bool // only earlier rules name it
	partitions  []partition
	redriven    map[int32][]offsetRange // dead letters by partition, in order
	denied      error                   // why it may not be read; only for a Window or a former topic

	streamedSince int64 // the earliest timestamp of a record from the binlog; 0 if there is none, or no need for it
}

type partition struct {
	start, end  int64 // offsets that Kafka retains
	from        int64 // offset at which reading began
	base        int64 // no record of the rows is before it; 0 unless they are those of a Window
	records     int64 // that were read
	firstMillis int64 // timestamp of the first of them
	hidden      bool  // by an open transaction, in part
	guessed     bool  // the widest look of a Window has left out records by their time alone
}

func (t *topic) partlyRead() bool {
	return slices.ContainsFunc(t.partitions, func(p partition) bool { return p.from > p.start })
}

// candidates returns the partitions that a row's record would be in.
func (t *topic) candidates(e *entry) []partition {
	if e.partition < 0 || int(e.partition) >= len(t.partitions) {
		return t.partitions
	}
	return t.partitions[e.partition : e.partition+1]
}

// hides reports whether an open transaction may hide records of a row's key.
func (t *topic) hides(e *entry) bool {
	return slices.ContainsFunc(t.candidates(e), func(p partition) bool { return p.hidden })
}

// topicOf returns the number of a topic, which is then read.
func (r *run) topicOf(ctx context.Context, name string, former bool) (_ int32, err error) {
	if i, ok := r.topics.index[name]; ok {
		r.topics.list[i].former = r.topics.list[i].former && former
		return i, nil
	}
	if len(r.topics.list) >= maxTopics {
		return 0, fmt.Errorf("the rows have more than %d topics; select fewer rows", maxTopics)
	}
	t := &topic{name: name, former: former}
	if name != "" {
		t.Topic, err = r.Cluster.Describe(ctx, name)
	}
	if (r.window != nil || former) && kafkaread.Denied(err) {
		err = nil // addTopics asks again
	}
	return r.topics.add(name, t), err
}

// addRecentRecords reads the topics from shortly before the oldest row to their current ends.
func (r *run) addRecentRecords(ctx context.Context) error {
	return r.addTopics(ctx, func(t *topic) ([]partition, error) {
		return r.offsetsSince(ctx, t.name, t.Partitions, r.oldest-lookBack.Milliseconds())
	})
}

// partitionRange returns the part of each partition that is to be read.
type partitionRange func(*topic) ([]partition, error)

// addTopics reads the part of each partition that offsets returns.
func (r *run) addTopics(ctx context.Context, offsets partitionRange) error {
	if r.rows == 0 {
		return nil
	}
	for _, name := range r.DeadLetterTopics {
		if _, used := r.topics.index[name]; !used {
			r.topics.add(name, &topic{name: name, deadLetters: true})
		}
	}
	for i, t := range r.topics.list {
		switch err := r.addTopic(ctx, int32(i), offsets); {
		case t.former && kafkaread.Denied(err):
			*t = topic{name: t.name, former: true, denied: err}
		case r.window != nil && !t.deadLetters && kafkaread.Denied(err): // all of its rows may have been skipped
			*t = topic{name: t.name, denied: err}
		case err != nil:
			return err
		}
	}
	return nil
}

func (r *run) addTopic(ctx context.Context, number int32, offsets partitionRange) (err error) {
	t := r.topics.list[number]
	if t.deadLetters {
		t.Partitions, err = r.Cluster.Partitions(ctx, t.name)
		r.loadRedriven(ctx, t)
	} else if t.name != "" {
		t.Topic, err = r.Cluster.Describe(ctx, t.name) // the relay may have created it since
	}
	if err != nil {
		return err
	}
	r.Progress.Begin("reading topic " + t.name)
	t.denied = nil
	if t.partitions, err = offsets(t); err != nil {
		return err
	}
	return r.addRecords(ctx, number, func(p partition) (from, end int64) { return p.from, p.end })
}

// offsetsSince returns the offsets from a time in milliseconds, if it is positive, to the ends of n partitions.
func (v *Verifier) offsetsSince(ctx context.Context, topic string, n int32, since int64) ([]partition, error) {
	ends, err := v.Cluster.Offsets(ctx, topic, n, sarama.OffsetNewest)
	if err != nil {
		return nil, err
	}
	if since <= 0 {
		since = sarama.OffsetOldest
	}
	firsts, err := v.Cluster.Offsets(ctx, topic, n, since)
	if err != nil {
		return nil, err
	}
	parts := make([]partition, n)
	for i, from := range firsts {
		if from < 0 || from > ends[i] {
			from = ends[i]
		}
		parts[i] = partition{from: from, end: ends[i]}
	}
	return parts, nil
}

// addOlderRecords reads what addRecentRecords left out.
func (r *run) addOlderRecords(ctx context.Context) error {
	for i, t := range r.topics.list {
		r.Progress.Begin("reading older records of topic " + t.name)
		err := r.addRecords(ctx, int32(i), func(p partition) (from, end int64) { return p.start, p.from })
		if err != nil {
			return err
		}
	}
	return nil
}

// addRecords reads a part of each partition of a topic.
func (r *run) addRecords(ctx context.Context, topic int32, part func(partition) (from, end int64)) error {
	t := r.topics.list[topic]
	ranges := make([]kafkaread.Range, len(t.partitions))
	for n, p := range t.partitions {
		ranges[n].From, ranges[n].End = part(p)
	}
	hidden, err := r.Cluster.ReadAll(ctx, t.name, ranges, r.recordAdder(ctx, topic))
	if err != nil {
		return err
	}
	// Records may have expired during the read.
	starts, err := r.Cluster.Offsets(ctx, t.name, int32(len(ranges)), sarama.OffsetOldest)
	if err != nil {
		return err
	}
	for n, start := range starts {
		t.partitions[n].start = start
		if hidden[n] != nil {
			r.note("%v", hidden[n])
			t.partitions[n].hidden = true
			r.deadLettersHidden = r.deadLettersHidden || t.deadLetters
		}
	}
	return nil
}

// recordAdder returns the function that adds the records of one read to the comparison.
func (r *run) recordAdder(ctx context.Context, topic int32) func(*sarama.ConsumerMessage) error {
	t := r.topics.list[topic]
	seen := make([]bool, len(t.partitions))
	filtered := r.window != nil && !t.Compacted && !t.deadLetters // under compaction, any record can replace a row's
	var rec router.Record
	var values normalizer
	return func(m *sarama.ConsumerMessage) error {
		r.Progress.Count()
		fillRecord(&rec, m)
		n := m.Partition
		t.partitions[n].records++
		if !seen[n] {
			seen[n] = true
			t.partitions[n].firstMillis = rec.TimestampMillis
		}
		what, detail := kindRecord, ""
		if r.request.Debezium {
			if fromRelay(&rec) {
				return nil
			}
			detail = outline(&rec)
		}
		if t.deadLetters {
			info, ok := redrive.Parse(r.Relay, &rec)
			if !ok || t.wasRedriven(n, m.Offset) {
				return nil
			}
			what = kindDeadLetter
			detail = info.Reason
			rec.Topic = info.Topic
			if _, valid := r.topics.index[info.Topic]; !valid || info.Reason == string(router.ReasonInvalidTopic) {
				rec.Topic = ""
			}
		}
		e := r.hasher.entryOf(&rec)
		e.kind, e.detail, e.topic, e.millis, e.at = what, detail, topic, rec.TimestampMillis, location{topic, n, m.Offset}
		r.identifyRecord(&e, &rec)
		if r.past.beforeSnapshot && e.kind == kindRecord {
			t.noteStreamed(&rec)
		}
		if filtered && !r.window.filter.mayMatch(&e) {
			return nil
		}
		if r.normalizes && e.has(hasID) {
			e.normalized = values.hash(rec.Value)
		}
		r.noteCommit(&e, transactionOf(&rec))
		if r.window != nil && e.commit == 0 && isReplayed(&rec) {
			e.millis = 0 // its time is that of the replay, and must not make it newer than a later row
		}
		return r.add(ctx, &e)
	}
}

func isReplayed(rec *router.Record) bool {
	return slices.ContainsFunc(rec.Headers, func(h router.Header) bool { return h.Key == replay.Header })
}

// fillRecord makes rec a view of m. It reuses the header names of the previous record.
func fillRecord(rec *router.Record, m *sarama.ConsumerMessage) {
	rec.Topic = m.Topic
	rec.Key = m.Key
	rec.Value = m.Value
	rec.Partition = m.Partition
	rec.Rule = router.NoRule
	rec.TimestampMillis = max(m.Timestamp.UnixMilli(), 0)
	rec.Headers = slices.Grow(rec.Headers[:0], len(m.Headers))[:len(m.Headers)]
	for i, from := range m.Headers {
		h := &rec.Headers[i]
		if h.Key != string(from.Key) {
			h.Key = string(from.Key)
		}
		h.Value, h.Null = from.Value, from.Value == nil
	}
}
