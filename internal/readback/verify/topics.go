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

// This file holds what a comparison knows about the topics of its rows: their settings, their offsets, and which
// offsets have been read. That information decides what is read next. It also explains why a record may be absent
// without being lost, for example because retention has deleted the start of a partition.
//
// The audit's comparison, a Window, reads only the offsets of one pass. Any other comparison first reads the recent
// records. For rows that are still not found, it then searches for single records, or makes a full read, which goes
// from an earlier offset (chosen by a readDepth) to the end of the topic.
//
// A comparison can do without a topic to which Kafka denies access in two cases. Any comparison can do without a former
// topic (topic.isFormer), which the relay may have no permission to read. A Window can do without every topic but a
// dead-letter topic, because all rows for the topic may have been skipped. Any other denial ends the comparison.

const (
	maxTopics = 10_000 // the most topics in one comparison
	// lookBackMargin is how long before the oldest row the first read of a topic begins. It is also the general allowance
	// for the difference between a row's own time and the time of its commit or record.
	lookBackMargin = time.Hour
)

// topicSet holds the topics of the rows and the dead-letter topics, and numbers them.
type topicSet struct {
	*runParams

	nameIndex[topic]
	described  kafkaread.Lookup[kafkaread.Topic] // looks up a topic's settings; nil until describe is first called
	ruleTopics map[ruleID][]string               // caches the results of topicsOfRule
}

// topic is what a comparison knows about one topic.
type topic struct {
	kafkaread.Topic // the settings and the partition count, which is 0 if the topic does not exist

	name              string // empty in the placeholder for rows that have no topic
	holdsDeadLetters  bool
	isFormer          bool // only earlier rules or skipped rows use the topic
	isStalled         bool // the relay's checkpoint lists the topic as waiting
	partitions        []partition
	deadLetterStates  *deadletter.Progress // which dead letters were redriven, repaired or discarded
	otherPublisherIDs []idFacts            // the kinds of id that were seen in the records of other publishers
	deniedErr         error                // set if Kafka denies access and eachAllowed has tolerated that

	// firstBinlogMillis is the earliest timestamp of a record that the relay published from the binlog. It is 0 if there
	// is no such record, or if no row needs this information.
	firstBinlogMillis int64

	hasUnsearchableRow bool      // a search for single records cannot confirm one of the topic's rows
	needsFullRead      bool      // the status of some row depends on all of the topic's records
	depthRead          readDepth // how far back the topic has been read in full; 0 if it has not been
}

// partition holds the offsets of one partition, and the results of reading it. start describes what Kafka has: it is 0
// until loadStartOffsets sets it, and a higher value means that the oldest records were deleted. recentFrom,
// windowStart and depthStart say where a read begins. firstOffset says what the reads have found, and can be later than
// all of those, because not every offset has a record.
type partition struct {
	start, end        int64 // the first offset that Kafka retains, and the offset before which reading stops
	previousEnd       int64 // the value of end before extendEnds moved it to find newer records of compacted keys
	recentFrom        int64 // the offset at which the first read begins, shortly before the oldest row
	windowStart       int64 // recentFrom in a Window, otherwise 0; compaction is looked for only from here on
	recordCount       int64 // the number of records that were read
	firstOffset       int64 // the lowest offset of a record that was read
	firstMillis       int64 // the timestamp of the record at firstOffset
	markersAndAborted int64 // the number of transaction markers and aborted records in the offsets that were read
	hasHiddenRecords  bool  // an open Kafka transaction prevented some offsets from being read
	endedEarly        bool  // a Window stopped reading before the end of the partition
	startWasGuessed   bool  // a Window's widest read chose its first offset by time alone, and may have missed records

	offsetsRead offsetSet // includes the offsets that an open transaction has hidden
	depthStart  int64     // the first offset of a full read at the current readDepth

	shared *kafkaread.Shared // records that other readers in the process have fetched for a Window, or nil
}

// isAbsent reports whether the topic does not exist, as far as Kafka shows. The placeholder without a name has no
// partitions either, and nor has a topic to which Kafka denies access, so both are excluded.
func (t *topic) isAbsent() bool { return t.name != "" && t.Partitions == 0 && t.deniedErr == nil }

// hasOlderRecords reports whether Kafka retains records from before the offset at which the first read begins.
func (t *topic) hasOlderRecords() bool {
	return slices.ContainsFunc(t.partitions, func(p partition) bool { return p.recentFrom > p.start })
}

// candidatePartitions returns the partition in which the record of the row e should be. It returns all partitions if
// the row may go to any partition (e.partition is negative), or names a partition that the topic does not have.
func (t *topic) candidatePartitions(e *entry) []partition {
	if e.partition < 0 || int(e.partition) >= len(t.partitions) {
		return t.partitions
	}
	return t.partitions[e.partition : e.partition+1]
}

// mayHideRecord reports whether an open Kafka transaction may hide the record of the row e, or a newer record of its
// key.
func (t *topic) mayHideRecord(e *entry) bool {
	return slices.ContainsFunc(t.candidatePartitions(e), func(p partition) bool { return p.hasHiddenRecords })
}

// numberOf returns the number of a topic. If the topic is new, numberOf looks up its settings and adds it to the topics
// that the comparison reads, even if the lookup fails. former is set if the caller needs the topic only for earlier
// rules or a skipped row. A topic stays former only as long as every caller says so.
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
	// Tolerate a denial if the comparison may be able to do without the topic. describeTopics looks up all topics again
	// before any record is read, and eachAllowed then makes the final decision.
	if (ts.audit != nil || former) && kafkaread.Denied(err) {
		err = nil
	}

	return ts.add(name, t), err
}

// describe returns the settings of a topic. For a Window, the first call also fetches the settings of all topics that
// the audit expects, to save requests. Otherwise expectedTopics returns nil. The Lookup asks Kafka separately for each
// topic that was not fetched in advance.
func (ts *topicSet) describe(ctx context.Context, name string) (kafkaread.Topic, error) {
	if ts.described == nil {
		ts.described = ts.Cluster.DescribeAll(ctx, ts.audit.expectedTopics())
	}
	return ts.described(name)
}

// rangeChooser returns the partitions of a topic, with recentFrom and end set to the offsets that are to be read.
type rangeChooser func(*topic) ([]partition, error)

// partitionCounts returns the number of partitions of each topic, by name.
func partitionCounts(topics []*topic) map[string]int32 {
	counts := make(map[string]int32, len(topics))
	for _, t := range topics {
		counts[t.name] = t.Partitions
	}
	return counts
}

// eachAllowed calls step for each topic, and returns the topics for which step succeeded. It stops at the first error,
// unless that is a denial for a topic that the comparison can do without (see the top of the file). Such a topic is
// left out of the result. It keeps its number, but loses its settings and partitions, and deniedErr has the error.
func (ts *topicSet) eachAllowed(topics []*topic, step func(*topic) error) (allowed []*topic, err error) {
	for _, t := range topics {
		switch err := step(t); {
		case t.isFormer && kafkaread.Denied(err):
			*t = topic{name: t.name, isFormer: true, deniedErr: err}
		case ts.audit != nil && !t.holdsDeadLetters && kafkaread.Denied(err):
			*t = topic{name: t.name, deniedErr: err}
		case err != nil:
			return nil, err
		default:
			allowed = append(allowed, t)
		}
	}
	return allowed, nil
}

// offsetsSince looks up the offsets of the topics in partitions, which maps their names to their partition counts. The
// returned function gives a topic's partitions, with only two fields set: recentFrom is the offset of the first record
// at or after since, and end is the end offset. since is in Unix milliseconds. If it is not positive, the ranges begin
// at the oldest record.
//
// Each OffsetsOfAll fetches the offsets of all topics at once, and its result gives one offset for each partition. If a
// topic failed, the result asks Kafka again for that topic, and returns the error.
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
			// Kafka answers -1 if no record is that recent. from can be past the end because the ends were fetched first.
			if from < 0 || from > ends[i] { // no record before the end is that recent
				from = ends[i]
			}
			parts[i] = partition{recentFrom: from, end: ends[i]}
		}
		return parts, nil
	}
}

// loadStartOffsets sets partition.start in the topics to the first offset that Kafka currently retains. It is called
// after each read, because retention may have deleted records meanwhile. Each topic must already have an element in
// partitions for each of its partitions.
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

// absentTopic returns the name of the topic of the row e if that topic does not exist and publishing would not create
// it. Otherwise it returns "".
func (ts *topicSet) absentTopic(e *entry) string {
	// Publishing creates the topic if the relay creates topics itself (Enabled), or lets the broker do so (ByBroker).
	if t, create := ts.list[e.topic], ts.Kafka.CreateTopics; t.isAbsent() && !create.Enabled && !create.ByBroker {
		return t.name
	}
	return ""
}

// setGTID stores in e the GTID of a row or record, if transaction is a GTID. In a compacted topic, GTIDs show whether a
// record is newer than a row and so may have replaced the row's record. Only a Window needs them: the newer record
// often belongs to a row of a later pass, so the order of the Window's own rows does not help.
//
// Only the transaction numbers of one server can be compared, so gtidServer gets a hash of the GTID without its number.
func (ts *topicSet) setGTID(e *entry, transaction []byte) {
	if ts.audit == nil || !ts.list[e.topic].Compacted {
		return
	}

	if g, err := gtid.Parse(string(transaction)); err == nil {
		g, e.gtidNumber = splitGTID(g)
		e.gtidServer = int64(maphash.Comparable(seed, g))
	}
}
