package verify

import (
	"context"
	"slices"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file reads the Kafka side of a comparison. Its callers, the readPlanner and the audit's Window, choose the
// offsets. Each message that is read is reduced to an entry, which holds hashes of the record instead of its payload.
// Entries that cannot match any selected row are dropped at once, because a topic may have far more records than there
// are rows. The other entries go to the entryStore, where they are later matched with the rows.

// recordReader reads ranges of offsets, and adds the records and dead letters that may match a row to the store.
type recordReader struct {
	*runParams
	caveats    *caveats
	topics     *topicSet
	builder    *recordBuilder // hashes records in the same way as the rows' expected records
	store      *entryStore
	identifier *recordIdentifier // finds out from a record's position header which row or source it belongs to
	poisonRows *poisonRowIndex   // keeps track of dead letters

	normalizer jsonNormalizer
}

// readTopics reads the offsets that ranges chooses, in all topics of the comparison. Each step sends combined requests
// for all of the topics. For compacted topics it then also reads the records that have arrived meanwhile, since those
// may have replaced the records of the rows.
//
// ranges receives all readable topics, and returns a chooser, which gives the offsets to read in one topic. A
// comparison without rows reads nothing.
func (r *recordReader) readTopics(ctx context.Context, ranges func([]*topic) rangeChooser) error {
	topics, err := r.chooseRanges(ctx, ranges)
	if err != nil || r.store.rowCount == 0 {
		return err
	}

	chosen := func(p partition) kafkaread.Range {
		return kafkaread.Range{From: p.recentFrom, End: p.end, Shared: p.shared}
	}
	if err := r.readRanges(ctx, topics, chosen); err != nil {
		return err
	}
	return r.readReplacements(ctx, topics)
}

// chooseRanges adds the dead-letter topics to the comparison, and sets each topic's partitions to the offsets that
// ranges chooses. It returns the topics that the Kafka user is allowed to read.
func (r *recordReader) chooseRanges(ctx context.Context, ranges func([]*topic) rangeChooser) ([]*topic, error) {
	if r.store.rowCount == 0 {
		return nil, nil
	}

	for _, name := range r.DeadLetterTopics {
		if _, used := r.topics.index[name]; !used {
			r.topics.add(name, &topic{name: name, holdsDeadLetters: true})
		}
	}

	topics, err := r.describeTopics(ctx)
	if err != nil {
		return nil, err
	}

	rangeOf := ranges(topics)
	return r.topics.eachAllowed(topics, func(t *topic) (err error) {
		t.partitions, err = rangeOf(t)
		return err
	})
}

// describeTopics refreshes the metadata of all topics, because the relay may have created some since the rows were
// read. It returns the topics that the Kafka user is allowed to describe.
func (r *recordReader) describeTopics(ctx context.Context) ([]*topic, error) {
	var names []string
	for _, t := range r.topics.list {
		if t.name != "" && !t.holdsDeadLetters {
			names = append(names, t.name)
		}
	}
	described := r.Cluster.DescribeAll(ctx, names)

	return r.topics.eachAllowed(r.topics.list, func(t *topic) (err error) {
		t.deniedErr = nil
		if t.holdsDeadLetters {
			t.Partitions, err = r.Cluster.Partitions(ctx, t.name)
			// The states must be read before any end offsets are chosen. Otherwise a dead letter could count as redriven while
			// its new record lies beyond the offsets that are read.
			r.poisonRows.loadDeadLetterStates(ctx, t)
		} else if t.name != "" {
			t.Topic, err = described(t.name)
		}
		return err
	})
}

// readRanges reads, from each partition of the topics, the offsets that part returns for that partition. It adds those
// offsets to the partition's offsetsRead, including any that an open Kafka transaction has hidden.
func (r *recordReader) readRanges(ctx context.Context, topics []*topic, part func(partition) kafkaread.Range) error {
	r.Progress.Begin("reading " + quote.Count(len(topics), "topic"))

	ranges, adders := map[string][]kafkaread.Range{}, map[string]kafkaread.Visit{}
	for _, t := range topics {
		adders[t.name] = r.recordAdder(ctx, r.topics.index[t.name])
		for n, p := range t.partitions {
			offsets := part(p)
			// The read counts there the offsets that yield no message: transaction markers and aborted records.
			offsets.Unseen = &t.partitions[n].markersAndAborted
			ranges[t.name] = append(ranges[t.name], offsets)
		}
	}

	// Messages arrive in batches of one topic, so the adder is looked up only when the topic changes.
	var name string
	var add kafkaread.Visit
	finish, err := r.Cluster.ReadTopics(ctx, ranges, func(m *sarama.ConsumerMessage) error {
		if m.Topic != name {
			name, add = m.Topic, adders[m.Topic]
		}
		return add(m)
	})
	if err != nil {
		return err
	}

	// finish returns the result of the read for one topic.
	topics, err = r.topics.eachAllowed(topics, func(t *topic) error {
		hidden, err := finish(t.name)
		r.markHiddenPartitions(t, hidden)
		for n, read := range ranges[t.name] {
			t.partitions[n].offsetsRead.add(read.From, read.End)
		}
		return err
	})
	if err != nil {
		return err
	}

	return r.topics.loadStartOffsets(ctx, topics) // retention may have deleted records during the read
}

// markHiddenPartitions flags the partitions of t that could not be read to their ends because of an open Kafka
// transaction. hidden has an element for each partition, which is nil if the partition was read completely.
func (r *recordReader) markHiddenPartitions(t *topic, hidden []error) {
	for n, err := range hidden {
		if err != nil {
			r.caveats.addNote("%v", err)
			t.partitions[n].hasHiddenRecords = true
			r.poisonRows.deadLettersHidden = r.poisonRows.deadLettersHidden || t.holdsDeadLetters
		}
	}
}

// recordAdder returns a function that adds a message of the topic with the given number to the comparison.
// The function has three steps:
//  1. It reduces the message to an entry. A message is left out if it is in a dead-letter topic but explains no row's
//     absence, or if it is the relay's own record in a comparison with Debezium.
//  2. It drops a record that no row can need. r.store.filter is a Bloom filter of the rows' hashes, so it may keep a
//     useless record, but never drops a needed one. Dead letters are always kept.
//  3. It stores the entry for the joins (join.go), unless the audit's prefilter takes the entry.
//
// Anything that must see every record, such as the partition's counts, has to come before step 2.
func (r *recordReader) recordAdder(ctx context.Context, topic int32) kafkaread.Visit {
	t := r.topics.list[topic]
	var rec router.Record
	return func(m *sarama.ConsumerMessage) error {
		r.Progress.Count()
		fillRecord(&rec, m)

		n := m.Partition
		t.partitions[n].recordCount++
		if p := &t.partitions[n]; p.recordCount == 1 || m.Offset < p.firstOffset {
			p.firstOffset, p.firstMillis = m.Offset, rec.TimestampMillis
		}

		what, detail := kindRecord, ""
		if r.request.Debezium {
			if hasRelayHeader(&rec) { // only Debezium's records are compared
				return nil
			}
			detail = formatKeyAndHeaders(&rec)
		}

		// A dead letter is hashed with the topic that it was meant for, so that it matches its row's expected record. If that
		// topic is invalid or unknown, the name is left empty, as it is for a row without a valid topic.
		if t.holdsDeadLetters {
			info := r.poisonRows.addDeadLetter(&rec, locateRecord(topic, m))
			if info == nil { // the message does not explain why a row is absent
				return nil
			}
			what = kindDeadLetter
			detail = info.Reason
			rec.Topic = info.Topic
			// A topic counts as unknown if the comparison does not use it.
			if _, valid := r.topics.index[info.Topic]; !valid || info.Reason == string(router.ReasonInvalidTopic) {
				rec.Topic = ""
			}
		}

		e := r.builder.hasher.entryOf(&rec)
		// If the record has no position header, the topic notes that another publisher writes to it.
		t.trackOtherPublisher(&e)
		if e.origin == 0 && r.isForSnapshotLoss() {
			e.dropHeaders() // see addExistingPublishersRecord
		}
		e.kind, e.detail, e.topic, e.kafkaMillis, e.at = what, detail, topic, rec.TimestampMillis, locateRecord(topic, m)
		e.provenance |= factIf(wasPublishedByRelay, r.audit == nil && !isReplayed(&rec))
		// This may set the entry's owner. It may also change e.kind to kindForeignRecord, so the tests below use e.kind
		// instead of the variable what.
		r.identifier.identifyRecord(&e, &rec)
		// Some row seems older than the relay's first snapshot. An even older record from the binlog would show that a relay
		// was already running then, so keep the time of the earliest such record.
		if r.builder.ruleHistory.hasRowBeforeSnapshot && e.kind == kindRecord {
			t.trackFirstBinlogRecord(&rec)
		}

		// Drop the record unless it may have a row's content or identity (mayMatch), or is in a compacted topic and may have
		// a row's key (mayReplace). mayMatch must come first, because only mayMatch allows for a full filter.
		needed := t.holdsDeadLetters || r.store.filter.mayMatch(&e) || t.Compacted && r.store.filter.mayReplace(&e)
		if !needed {
			return nil
		}

		// Tell a search that this record was found.
		if r.request.StopsAtFirstRecord && e.kind == kindRecord {
			r.store.targets.markFound(&e)
		}
		// A change of a column from text to JSON reformats its values. So if a record has a row's id and key but another
		// value, the whole comparison is repeated with normalizesJSON set, and then also compares normalized JSON.
		if r.builder.normalizesJSON && e.ids.has(hasID) {
			e.normalizedValue = r.normalizer.hash(rec.Value)
		}
		// gtidNumber stays 0 unless this is the audit, the topic is compacted, and the record's position is a GTID. Without a
		// GTID, the audit relies on the timestamp to tell which record of a key is newer.
		r.topics.setGTID(&e, transactionOf(&rec))
		if r.audit != nil && e.gtidNumber == 0 && isReplayed(&rec) {
			// The timestamp is the time of the replay. Keeping it would make the record seem newer than a later row of the same
			// key.
			e.kafkaMillis = 0
		}

		if taken, err := r.store.digests.offerRecord(&e); taken || err != nil {
			return err
		}
		return r.store.add(ctx, &e)
	}
}

// isReplayed reports whether a record has the replay header, which a replay or a repair adds.
func isReplayed(rec *router.Record) bool {
	return slices.ContainsFunc(rec.Headers, func(h router.Header) bool { return h.Key == republish.Header })
}

// fillRecord makes rec refer to the data of m, without copying it. To avoid allocations, it reuses the header names
// that rec has from the previous message.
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
