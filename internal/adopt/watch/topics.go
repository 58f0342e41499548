package watch

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/router"
)

const (
	// earlyRecords is how long before the period the topics are read, for clocks that differ.
	earlyRecords = time.Hour
	// earlierRecords is how far back they are read before a row is reported. No two time zones differ by more.
	earlierRecords = 27 * time.Hour
)

// RuleTopics are the topics to which a relay's rules send the rows of the table.
type RuleTopics struct {
	Uses []router.TopicUse
	// Reserved is as in router.Options. A template may match such a topic, but a dead letter is not a delivery.
	Reserved map[string]string
}

// among returns those of some topics that the rules can publish to.
func (r RuleTopics) among(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		matches := func(u router.TopicUse) bool { return name == u.Topic || u.Topic == "" && u.Matches(name) }
		return strings.HasPrefix(name, "__") || r.Reserved[name] != "" || !slices.ContainsFunc(r.Uses, matches)
	})
}

// topic is what is known of a topic.
type topic struct {
	name       string
	partitions []*partition
	// removed is the time up to which retention or compaction has removed records before they were read, or 0.
	removed int64
	deleted bool // since it was first seen
}

type partition struct {
	topic    *topic
	index    uint64 // in topics.partitions
	number   int32
	first    int64 // the offset from which it was read
	readAt   int64 // when the last complete read began, or 0
	furthest place // of the rows that it has delivered
	scan     *kafkaread.Scan
}

// topics reads the records of the period, and in later rounds the new ones.
type topics struct {
	cluster  *kafkaread.Cluster
	patterns []string
	rules    RuleTopics // used without patterns
	since    time.Time  // zero to read all

	list       []*topic
	partitions []*partition
	earliest   int64 // the oldest timestamp that was read, or 0
	lookedBack bool
}

type recordVisitor func(*partition, *sarama.ConsumerMessage) error

// discover adds the topics and partitions that are new.
func (t *topics) discover(ctx context.Context) error {
	visible, err := t.cluster.Topics()
	if err != nil {
		return err
	}
	slices.Sort(visible)
	for _, own := range t.list {
		_, exists := slices.BinarySearch(visible, own.name)
		if exists && own.deleted { // it was created again
			for _, p := range own.partitions {
				p.first, p.scan = 0, t.cluster.Scan(own.name, p.number, 0)
			}
		}
		own.deleted = !exists
	}
	var matching []string
	if len(t.patterns) == 0 {
		if matching = t.rules.among(visible); len(matching) == 0 {
			return errors.New("no topic matches the table's rules, or the Kafka user may not Describe it; pass --topics")
		}
	}
	for _, pattern := range t.patterns {
		before := len(matching)
		for _, name := range visible {
			if matches, _ := path.Match(pattern, name); matches && (name == pattern || !strings.HasPrefix(name, "__")) {
				matching = append(matching, name)
			}
		}
		if len(matching) == before {
			return fmt.Errorf("no topic matches %.200q, or the Kafka user may not Describe it; "+
				"correct --topics, or allow Describe and Read on it; * does not match a topic that ACLs hide", pattern)
		}
	}
	partitionsOf := t.cluster.PartitionsOfAll(ctx, matching)
	for _, name := range matching {
		if err := t.add(ctx, name, partitionsOf); err != nil {
			return err
		}
	}
	return nil
}

// hasWildcard reports whether a topic that the user may not Describe would be left out without an error.
func (t *topics) hasWildcard() bool {
	isWildcard := func(pattern string) bool { return strings.ContainsAny(pattern, "*?[") }
	return len(t.patterns) == 0 || slices.ContainsFunc(t.patterns, isWildcard)
}

func (t *topics) add(ctx context.Context, name string, partitionsOf kafkaread.Lookup[int32]) error {
	i := slices.IndexFunc(t.list, func(known *topic) bool { return known.name == name })
	if i < 0 {
		i, t.list = len(t.list), append(t.list, &topic{name: name})
	}
	own := t.list[i]
	n, err := partitionsOf(name)
	for number := int32(len(own.partitions)); err == nil && number < n; number++ {
		p := &partition{topic: own, index: uint64(len(t.partitions)), number: number}
		if p.first, err = t.offsetBefore(ctx, p, earlyRecords); err == nil {
			p.scan = t.cluster.Scan(name, number, p.first)
			own.partitions, t.partitions = append(own.partitions, p), append(t.partitions, p)
		}
	}
	return err
}

// offsetBefore returns the offset of the last record that is older than the period by a margin. A scan from there
// notices if the records after it were removed.
func (t *topics) offsetBefore(ctx context.Context, p *partition, margin time.Duration) (int64, error) {
	if t.since.IsZero() {
		return 0, nil
	}
	end, err := t.cluster.Offset(ctx, p.topic.name, p.number, sarama.OffsetNewest)
	if err != nil {
		return 0, err
	}
	offset, err := t.cluster.Offset(ctx, p.topic.name, p.number, max(t.since.Add(-margin).UnixMilli(), 0))
	if offset < 0 {
		offset = end
	}
	return max(offset-1, 0), err
}

// rewind makes the first read begin at the oldest records.
func (t *topics) rewind() {
	t.since = time.Time{}
	for _, p := range t.partitions {
		p.first, p.scan = 0, t.cluster.Scan(p.topic.name, p.number, 0)
	}
}

// use replaces the connections.
func (t *topics) use(cluster *kafkaread.Cluster) {
	t.cluster.Close()
	t.cluster = cluster
	for _, p := range t.partitions {
		p.scan.Cluster = cluster
	}
}

// sample visits some records of each partition, from the beginning of the period and from the end.
func (t *topics) sample(ctx context.Context, visit func(m *sarama.ConsumerMessage, atEnd bool)) error {
	step := 1 + len(t.partitions)/(sampledRecords/4)
	each := int64(max(sampledRecords/2*step/max(len(t.partitions), 1), 2))
	for i := 0; i < len(t.partitions); i += step {
		p := t.partitions[i]
		head, err := t.offsetBefore(ctx, p, 0)
		if err != nil {
			return err
		}
		end, err := t.cluster.Offset(ctx, p.topic.name, p.number, sarama.OffsetNewest)
		if err != nil {
			return err
		}
		for n, part := range [][2]int64{{head, min(head+each, end-each)}, {max(end-each, 0), end}} {
			err := t.cluster.Scan(p.topic.name, p.number, part[0]).ReadTo(ctx, part[1], func(m *sarama.ConsumerMessage) error {
				visit(m, n == 1)
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// read visits the committed records that are new since the last call.
func (t *topics) read(ctx context.Context, visit recordVisitor) error {
	if err := t.cluster.Refresh(ctx); err != nil {
		return err
	}
	if err := t.discover(ctx); err != nil {
		return err
	}
	existing := slices.DeleteFunc(slices.Clone(t.list), func(own *topic) bool { return own.deleted })
	partitions := make(map[string]int32, len(existing))
	for _, own := range existing {
		partitions[own.name] = int32(len(own.partitions))
	}
	began := time.Now().UnixMicro()
	endsOf := t.cluster.OffsetsOfAll(ctx, partitions, sarama.OffsetNewest)
	for _, own := range existing {
		ends, err := endsOf(own.name)
		if err != nil {
			return err
		}
		for i, p := range own.partitions {
			if err := t.readPartition(ctx, p, p.scan, ends[i], visit); err != nil {
				return err
			}
			p.readAt = began
		}
	}
	return nil
}

// lookBack visits the records before those that read has visited, once.
func (t *topics) lookBack(ctx context.Context, visit recordVisitor) error {
	if t.lookedBack {
		return nil
	}
	for _, p := range t.partitions {
		if p.topic.deleted {
			continue
		}
		from, err := t.offsetBefore(ctx, p, earlierRecords)
		if err != nil {
			return err
		}
		if from >= p.first {
			continue
		}
		if err := t.readPartition(ctx, p, t.cluster.Scan(p.topic.name, p.number, from), p.first, visit); err != nil {
			return err
		}
		p.first = from
	}
	t.lookedBack = true
	return nil
}

func (t *topics) readPartition(
	ctx context.Context, p *partition, scan *kafkaread.Scan, end int64, visit recordVisitor,
) error {
	err := scan.ReadTo(ctx, end, func(m *sarama.ConsumerMessage) error {
		at := m.Timestamp.UnixMicro()
		if at > 0 && (t.earliest == 0 || at < t.earliest) {
			t.earliest = at
		}
		return visit(p, m)
	})
	if !scan.Removed.IsZero() {
		p.topic.removed = max(p.topic.removed, scan.Removed.UnixMicro())
	}
	return err
}

func (t *topics) names() (names []string) {
	for _, own := range t.list {
		names = append(names, own.name)
	}
	return names
}

func (t *topics) locate(r record) Location {
	p := t.partitions[r.partition]
	return Location{p.topic.name, p.number, r.offset}
}
