package publisher

import (
	"time"

	"github.com/IBM/sarama"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

// State has the causes of stalls, and keeps the last error even after the publisher has recovered from it.
type State = state

// State returns what Stats is derived from.
func (p *Publisher) State() State { return p.state() }

// Halted returns the poison records that have halted a partition.
func (p *Publisher) Halted() (halted []*PoisonError) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, t := range p.topics {
		for _, part := range t.parts {
			if part.halted != nil {
				halted = append(halted, part.halted)
			}
		}
	}
	return halted
}

// CutWith is like Cut, with any record in place of the checkpoint.
func (t *Transactional) CutWith(rec *router.Record) error { return t.cut(rec) }

// IgnoringHooks returns the required hooks, which do nothing.
func IgnoringHooks() sink.Hooks {
	return sink.Hooks{Acked: func([]uint64) {}, Poisoned: func(*poison.Poison) {}}
}

// SetNumbers sets epoch and next sequence of all known partitions of a topic, for tests of their ends.
func (p *Publisher) SetNumbers(topic string, epoch int16, sequence int32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, part := range p.topics[topic].parts {
		part.epoch, part.sequence = epoch, sequence
	}
}

// Producers gives the producer ids of the partitions of a topic.
func (p *Publisher) Producers(topic string) (ids []int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, part := range p.topics[topic].parts {
		ids = append(ids, part.producerID)
	}
	return ids
}

// LearnStale applies what a broker would say that still knows only the first n partitions of a topic.
func (p *Publisher) LearnStale(topic string, n int) {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	t := p.topics[topic]
	m := &sarama.TopicMetadata{Name: topic, Uuid: sarama.Uuid([]byte(t.id))}
	for _, part := range t.parts[:n] {
		m.Partitions = append(m.Partitions, &sarama.PartitionMetadata{ID: part.index, Leader: part.leader, LeaderEpoch: part.leaderEpoch})
	}
	p.applyTopicMetadataLocked(t, m, time.Now())
}

// Memory gives what is charged to the window and what is kept for later.
func (p *Publisher) Memory() (used, kept int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.chunks.used, p.chunks.kept
}

// ClassOf gives the class of a broker's code by its name.
func ClassOf(code sarama.KError) string {
	v, known := classify(code)
	if !known {
		return "unknown, " + v.class.String()
	}
	return v.class.String()
}

// PartitionOf applies a partitioner by name.
func PartitionOf(name string, key []byte, n int32) int32 { return partitioners[name](key, n) }

// Murmur2 is the hash alone.
var Murmur2 = murmur2

// Cuts is where a refused batch is split.
var Cuts = splitPoints

// SetFirstSequence makes the publisher learn about a topic and begin with a sequence in all its partitions.
func (p *Publisher) SetFirstSequence(topic string, sequence int32) {
	for {
		p.mu.Lock()
		t := p.topicLocked(topic)
		if len(t.parts) > 0 && p.producerID != noProducer {
			for _, part := range t.parts {
				part.producerID, part.epoch, part.sequence = p.producerID, 0, sequence
			}
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
		time.Sleep(time.Millisecond)
	}
}

// Epochs tells how many new epochs were begun.
func (p *Publisher) Epochs() float64 { return counterValue(p.metrics.epochs) }

// Duplicates tells how many records may be doubled.
func (p *Publisher) Duplicates() float64 { return counterValue(p.metrics.duplicates) }

func counterValue(c prometheus.Counter) float64 {
	var m dto.Metric
	if err := c.Write(&m); err != nil {
		panic(err)
	}
	return m.GetCounter().GetValue()
}

// PartitionCount is how many partitions of a topic are in use.
func (p *Publisher) PartitionCount(topic string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.topics[topic].parts)
}

// Refresh asks for metadata of a topic now.
func (p *Publisher) Refresh(topic string) {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	p.scheduleRefreshLocked(p.topics[topic], 0)
}

// AskedAt returns when a topic's metadata was last requested.
func (p *Publisher) AskedAt(topic string) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.topics[topic].askedAt
}

// KnownPartitions is how many partitions the last metadata named.
func (p *Publisher) KnownPartitions(topic string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.topics[topic]
	return max(len(t.parts), int(t.grownTo))
}

// Age makes the knowledge about a topic older.
func (p *Publisher) Age(topic string, d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.topics[topic]
	t.metaAt, t.limitsAt = t.metaAt.Add(-d), t.limitsAt.Add(-d)
}

// HaltedRecords counts the records in halted partitions: the poison records and everything after them.
func (p *Publisher) HaltedRecords() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.haltedRecords
}
