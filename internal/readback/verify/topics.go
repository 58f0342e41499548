package verify

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/kafkaread"
)

const (
	maxTopics = 10_000
	// lookBackMargin is how long before the oldest row the first pass over a topic begins.
	lookBackMargin = time.Hour
)

// topicSet numbers the topics of the rows and of their dead letters, and keeps what Kafka says about each.
type topicSet struct {
	*runParams

	nameIndex[topic]
	described  kafkaread.Lookup[kafkaread.Topic] // for describe
	ruleTopics map[ruleID][]string               // see topicsOfRule
}

type topic struct {
	kafkaread.Topic

	name              string // empty for rows without a topic
	holdsDeadLetters  bool
	isFormer          bool // only earlier rules or skipped rows name it
	partitions        []partition
	deadLetterStates  *deadletter.Progress // of its dead letters
	otherPublisherIDs []idFacts            // the kinds of id that the records of other senders have
	deniedErr         error                // why it may not be read; only for a Window or a former topic

	firstBinlogMillis int64 // the earliest timestamp of a record from the binlog; 0 if there is none, or no need for it

	hasUnsearchableRow bool      // it has a row that no search can settle
	needsFullRead      bool      // a row's status depends on all of its records
	depthRead          readDepth // throughout which it was read
}

type partition struct {
	start, end        int64 // offsets that Kafka retains
	previousEnd       int64 // before topic.extend
	recentFrom        int64 // offset at which the recent records begin
	windowStart       int64 // no record of the rows is before it; 0 unless they are those of a Window
	recordCount       int64 // that were read
	firstOffset       int64 // of the first of them
	firstMillis       int64 // its timestamp
	markersAndAborted int64 // transaction markers and aborted records among the offsets that were read
	hasHiddenRecords  bool  // by an open transaction, in part
	endedEarly        bool  // a look of a Window has ended before the partition did
	startWasGuessed   bool  // the widest look of a Window has left out records by their time alone

	offsetsRead offsetSet // also those that an open transaction has hidden
	depthStart  int64     // where the present reach begins

	shared *kafkaread.Shared // as in Look
}

func (t *topic) isAbsent() bool { return t.name != "" && t.Partitions == 0 && t.deniedErr == nil }

func (t *topic) isPartlyRead() bool {
	return slices.ContainsFunc(t.partitions, func(p partition) bool { return p.recentFrom > p.start })
}

// candidatePartitions returns the partitions that a row's record would be in.
func (t *topic) candidatePartitions(e *entry) []partition {
	if e.partition < 0 || int(e.partition) >= len(t.partitions) {
		return t.partitions
	}
	return t.partitions[e.partition : e.partition+1]
}

// mayHideRecord reports whether an open transaction may hide records of a row's key.
func (t *topic) mayHideRecord(e *entry) bool {
	return slices.ContainsFunc(t.candidatePartitions(e), func(p partition) bool { return p.hasHiddenRecords })
}

// numberOf returns the number of a topic, which is then read.
func (ts *topicSet) numberOf(ctx context.Context, name string, former bool) (_ int32, err error) {
	if i, ok := ts.index[name]; ok {
		ts.list[i].isFormer = ts.list[i].isFormer && former
		return i, nil
	}
	if len(ts.list) >= maxTopics {
		return 0, fmt.Errorf("the rows have more than %d topics; select fewer rows", maxTopics)
	}
	t := &topic{name: name, isFormer: former}
	if name != "" {
		t.Topic, err = ts.describe(ctx, name)
	}
	if (ts.window != nil || former) && kafkaread.Denied(err) {
		err = nil // readTopics asks again
	}
	return ts.add(name, t), err
}

func (ts *topicSet) describe(ctx context.Context, name string) (kafkaread.Topic, error) {
	if ts.described == nil {
		ts.described = ts.Cluster.DescribeAll(ctx, ts.window.expectedTopics())
	}
	return ts.described(name)
}

// rangeChooser returns the part of each partition that is to be read.
type rangeChooser func(*topic) ([]partition, error)

func partitionCounts(topics []*topic) map[string]int32 {
	counts := make(map[string]int32, len(topics))
	for _, t := range topics {
		counts[t.name] = t.Partitions
	}
	return counts
}

// eachAllowed takes one step for each topic. It returns them without those that are denied and can be done without.
func (ts *topicSet) eachAllowed(topics []*topic, step func(*topic) error) (allowed []*topic, err error) {
	for _, t := range topics {
		switch err := step(t); {
		case t.isFormer && kafkaread.Denied(err):
			*t = topic{name: t.name, isFormer: true, deniedErr: err}
		case ts.window != nil && !t.holdsDeadLetters && kafkaread.Denied(err): // all of its rows may have been skipped
			*t = topic{name: t.name, deniedErr: err}
		case err != nil:
			return nil, err
		default:
			allowed = append(allowed, t)
		}
	}
	return allowed, nil
}

// offsetsSince looks up the offsets from a time in milliseconds, if it is positive, to the ends of some topics.
func (v *Verifier) offsetsSince(
	ctx context.Context, partitions map[string]int32, since int64,
) kafkaread.Lookup[[]partition] {
	if since <= 0 {
		since = sarama.OffsetOldest
	}
	endsOf := v.Cluster.OffsetsOfAll(ctx, partitions, sarama.OffsetNewest)
	firstsOf := v.Cluster.OffsetsOfAll(ctx, partitions, since)
	return func(topic string) ([]partition, error) {
		ends, err := endsOf(topic)
		if err != nil {
			return nil, err
		}
		firsts, err := firstsOf(topic)
		if err != nil {
			return nil, err
		}
		parts := make([]partition, len(ends))
		for i, from := range firsts {
			if from < 0 || from > ends[i] {
				from = ends[i]
			}
			parts[i] = partition{recentFrom: from, end: ends[i]}
		}
		return parts, nil
	}
}

// loadStartOffsets finds the first offsets that Kafka retains.
func (ts *topicSet) loadStartOffsets(ctx context.Context, topics []*topic) error {
	startsOf := ts.Cluster.OffsetsOfAll(ctx, partitionCounts(topics), sarama.OffsetOldest)
	_, err := ts.eachAllowed(topics, func(t *topic) error {
		starts, err := startsOf(t.name)
		for n, start := range starts {
			t.partitions[n].start = start
		}
		return err
	})
	return err
}

func (ts *topicSet) anyNeedsFullRead() bool {
	return slices.ContainsFunc(ts.list, func(t *topic) bool { return t.needsFullRead })
}

// absentTopic returns the topic of a row, if Kafka lacks that and the relay does not create topics.
func (ts *topicSet) absentTopic(e *entry) string {
	if t, create := ts.list[e.topic], ts.Kafka.CreateTopics; t.isAbsent() && !create.Enabled && !create.ByBroker {
		return t.name
	}
	return ""
}

// setGTID notes the GTID of a row or record, if it has one. Only a Window needs it: the record that has replaced a
// row's is often not one of its rows.
func (ts *topicSet) setGTID(e *entry, transaction []byte) {
	if ts.window == nil || !ts.list[e.topic].Compacted {
		return
	}
	if g, err := gtid.Parse(string(transaction)); err == nil {
		g, e.gtidNumber = splitGTID(g)
		e.gtidServer = int64(maphash.Comparable(seed, g))
	}
}
