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

// recordReader reads parts of topics, and adds the records and dead letters that a row may need to the ledger.
type recordReader struct {
	*runParams
	caveats    *caveats
	topics     *topicSet
	builder    *recordBuilder
	store      *entryStore
	identifier *recordIdentifier
	poisonRows *poisonRowIndex

	normalizer jsonNormalizer
}

// readTopics reads the parts that ranges chooses. The topics share the requests of each step.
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

// chooseRanges sets the partitions of the topics, and returns those that it may see.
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

// describeTopics looks all topics up again, since the relay may have created some. It returns those that it may see.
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
			r.poisonRows.loadDeadLetterStates(ctx, t)
		} else if t.name != "" {
			t.Topic, err = described(t.name)
		}
		return err
	})
}

// readRanges reads a part of each partition of some topics.
func (r *recordReader) readRanges(ctx context.Context, topics []*topic, part func(partition) kafkaread.Range) error {
	r.Progress.Begin("reading " + quote.Count(len(topics), "topic"))
	ranges, adders := map[string][]kafkaread.Range{}, map[string]kafkaread.Visit{}
	for _, t := range topics {
		adders[t.name] = r.recordAdder(ctx, r.topics.index[t.name])
		for n, p := range t.partitions {
			offsets := part(p)
			offsets.Unseen = &t.partitions[n].markersAndAborted
			ranges[t.name] = append(ranges[t.name], offsets)
		}
	}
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
	return r.topics.loadStartOffsets(ctx, topics) // some records may have expired since
}

// markHiddenPartitions notes the partitions that an open transaction has kept from being read.
func (r *recordReader) markHiddenPartitions(t *topic, hidden []error) {
	for n, err := range hidden {
		if err != nil {
			r.caveats.addNote("%v", err)
			t.partitions[n].hasHiddenRecords = true
			r.poisonRows.deadLettersHidden = r.poisonRows.deadLettersHidden || t.holdsDeadLetters
		}
	}
}

// recordAdder returns the function that adds the records of one read to the comparison.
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
			if hasRelayHeader(&rec) {
				return nil
			}
			detail = formatKeyAndHeaders(&rec)
		}
		if t.holdsDeadLetters {
			info := r.poisonRows.addDeadLetter(&rec, recordLocation{topic, n, m.Offset})
			if info == nil {
				return nil
			}
			what = kindDeadLetter
			detail = info.Reason
			rec.Topic = info.Topic
			if _, valid := r.topics.index[info.Topic]; !valid || info.Reason == string(router.ReasonInvalidTopic) {
				rec.Topic = ""
			}
		}
		e := r.builder.hasher.entryOf(&rec)
		t.trackOtherPublisher(&e)
		e.kind, e.detail, e.topic, e.millis, e.at = what, detail, topic, rec.TimestampMillis, recordLocation{topic, n, m.Offset}
		e.record |= factIf(wasPublishedByRelay, r.window == nil && !isReplayed(&rec))
		r.identifier.identifyRecord(&e, &rec)
		if r.builder.ruleHistory.hasRowBeforeSnapshot && e.kind == kindRecord {
			t.trackFirstBinlogRecord(&rec)
		}
		needed := t.holdsDeadLetters || r.store.filter.mayMatch(&e) || t.Compacted && r.store.filter.mayReplace(&e)
		if !needed {
			return nil
		}
		if r.request.StopsAtFirstRecord && e.kind == kindRecord {
			r.store.targets.markFound(&e)
		}
		if r.builder.normalizesJSON && e.ids.has(hasID) {
			e.normalizedValue = r.normalizer.hash(rec.Value)
		}
		r.topics.setGTID(&e, transactionOf(&rec))
		if r.window != nil && e.gtidNumber == 0 && isReplayed(&rec) {
			e.millis = 0 // its time is that of the replay, and must not make it newer than a later row
		}
		if taken, err := r.store.digests.offerRecord(&e); taken || err != nil {
			return err
		}
		return r.store.add(ctx, &e)
	}
}

func isReplayed(rec *router.Record) bool {
	return slices.ContainsFunc(rec.Headers, func(h router.Header) bool { return h.Key == republish.Header })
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
