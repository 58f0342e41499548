// Package hold keeps the records of stalled topics out of a sink, so that the other topics flow, and releases them in
// order. It starts no goroutine and reads no clock. DESIGN.md has its invariants.
package hold

import (
	"errors"
	"slices"
	"time"

	"outbox-relay/internal/kafka/stall"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/spool"
	"outbox-relay/router"
)

const (
	// maxTopics bounds the topics that are held. The records of further ones stay in the sink.
	maxTopics = 1000
	// turnRecords is how many records a queue releases before the next one has its turn.
	turnRecords = 128

	minSchemaRetry = 100 * time.Millisecond
	maxSchemaRetry = 5 * time.Second
)

// These are the values of the argument force, in Holder.store and Spool.Append. A record that is already out of the
// sink has nowhere else to go, so it is stored even if that exceeds the limits.
const ignoreLimits, respectLimits = true, false

// ErrTopics is returned when too many topics are held.
var ErrTopics = errors.New("too many topics are stalled")

// Limits say where records wait.
type Limits struct {
	Dir    string
	Disk   int64 // bytes in Dir
	Memory int64 // bytes that wait in memory when the disk takes no more
	Window int64 // bytes that are released and not acknowledged
}

// Options configure a Holder. All but Budget and DeadLetterTopics are required.
type Options struct {
	Limits

	Sink   stall.Sink
	Ledger *Ledger
	Budget *spool.Budget // that Disk is a part of
	// DeadLetterTopics are never held: the sink orders their records.
	DeadLetterTopics []string
	// Origin returns the topic of the row that a record of such a topic stands for.
	Origin func(letter *router.Record) string
	// Describe turns stall.Record.Refusal into Record.Refusal.
	Describe func(refusal error) []byte
	// Moved reports that the Ledger has taken over a record. It must acknowledge from in the tracker, and must not call
	// the Sink.
	Moved func(from, to uint64)
}

// Holder is the gate in front of a sink. The caller serializes its methods with each other and with the sink's Publish.
type Holder struct {
	opts         Options
	spool        *spool.Spool
	topics       map[string]*topic
	ready        []*queue // may have records to release; the first has its turn
	turnReleased int      // records that it has released
	stalls       []stall.Topic
	buf          []byte
}

// topic is a topic that is stalled or has held records.
type topic struct {
	name string
	// partitionCount is the number of partitions when it stalled. It decides a key's queue even after the topic has changed.
	partitionCount int32
	// queues has one for each partition, and a last one for records without a key. Up to one partition, there is one queue.
	queues []queue
	rule   int32 // of the last record that was held

	schemaErr      error // why its schema is unavailable, or nil
	schemaSince    time.Time
	schemaRow      stall.Row // the first row whose schema was unavailable
	schemaRetry    time.Time
	schemaFailures int
}

// queue is a queue of records. While it is closed, every new record of its keys joins it.
type queue struct {
	topic    *topic
	records  spool.Queue
	stalled  bool
	ready    bool // it is in Holder.ready
	unframed int  // records that need their schema
	recalls  int  // counts the changes of its first record other than by a release
}

func (q *queue) holding() bool { return q.stalled || q.records.Len() > 0 }

func (q *queue) releasable() bool { return !q.stalled && q.records.Len() > 0 }

// New returns a Holder that holds nothing.
func New(o Options) *Holder {
	h := &Holder{opts: o, spool: spool.New(o.Dir, o.Disk, o.Memory), topics: map[string]*topic{}}
	if o.Budget != nil {
		h.spool.Share(o.Budget)
	}
	return h
}

// Close drops all records.
func (h *Holder) Close() { h.spool.Close() }

// Unpublished passes visit the records that are held for a topic, and all that are in the sink. It removes the former,
// so only Close may follow. An error means that the spool cannot be read.
func (h *Holder) Unpublished(name string, visit func(*router.Record)) error {
	h.opts.Sink.Unacknowledged(visit)
	t := h.topics[name]
	for i := 0; t != nil && i < len(t.queues); i++ {
		for records := &t.queues[i].records; records.Len() > 0; {
			b, err := h.spool.First(records)
			if err != nil {
				return err
			}
			visit(decode(name, b).Record)
			h.spool.Pop(records, len(b))
		}
	}
	return nil
}

// Trim removes all but the first record of each queue, for a caller that reads them again before any later one. It
// returns their sequence numbers. After an error nothing may be released.
func (h *Holder) Trim() (seqs []uint64, _ error) {
	for name, t := range h.topics {
		for i := range t.queues {
			q, first := &t.queues[i], spool.Queue{}
			for q.records.Len() > 0 && q.records.Len()+first.Len() > 1 {
				b, err := h.spool.First(&q.records)
				if err != nil {
					return nil, err
				}
				h.spool.Pop(&q.records, len(b))
				if r := decode(name, b); first.Len() == 0 {
					_ = h.spool.Append(&first, b, ignoreLimits) // cannot fail
				} else if seqs = append(seqs, r.Seq); r.Unframed() {
					q.unframed--
				}
			}
			q.records.Prepend(&first)
		}
	}
	return seqs, nil
}

// Idle reports whether nothing is stalled or held.
func (h *Holder) Idle() bool { return len(h.topics) == 0 && len(h.stalls) == 0 }

// Holds reports whether a record must go to Hold instead of the sink.
func (h *Holder) Holds(rec *router.Record) bool {
	if len(h.topics) == 0 {
		return false
	}
	t := h.topics[rec.Topic]
	return t != nil && t.queues[Lane(h.opts.Sink, rec, t.partitionCount)].holding()
}

// Lane returns the queue of a record, for a topic with partitionCount partitions. Those without a key have one of their own.
func Lane(sink stall.Sink, rec *router.Record, partitionCount int32) int32 {
	if partitionCount <= 1 {
		return 0
	}
	if partition := sink.PartitionOf(rec, partitionCount); partition >= 0 {
		return partition % partitionCount
	}
	return partitionCount
}

// topicFor returns the state of a topic, or nil if there are too many.
func (h *Holder) topicFor(name string, partitionCount int32) *topic {
	t := h.topics[name]
	if t == nil && len(h.topics) < maxTopics {
		t = &topic{name: name, partitionCount: partitionCount, queues: make([]queue, 1)}
		if partitionCount > 1 {
			t.queues = make([]queue, partitionCount+1)
		}
		for i := range t.queues {
			t.queues[i].topic = t
		}
		h.topics[name] = t
	}
	return t
}

// Hold adds a copy of a record to its queue. An error says why there is no room; nothing has changed then.
func (h *Holder) Hold(r Record, now time.Time) error {
	t := h.topicFor(r.Topic, 0)
	if t == nil {
		return ErrTopics
	}
	t.rule = r.Rule
	q := &t.queues[Lane(h.opts.Sink, r.Record, t.partitionCount)]
	return h.store(q, &q.records, r, now, respectLimits)
}

// store moves a record to the Ledger and appends it to dst, which is or becomes part of q.
func (h *Holder) store(q *queue, dst *spool.Queue, r Record, now time.Time, force bool) error {
	from, ledger := r.Seq, h.opts.Ledger
	if isHeld(from) {
		r.Seq = ledger.setReleasedSize(from, 0)
	} else if seq, ok := ledger.add(r.Topic, from, now); ok {
		r.Seq = seq
	} else if !force { // with force, it stays in the tracker
		return ErrTopics
	}
	b := r.encode(h.buf[:0])
	if cap(b) <= 1<<20 {
		h.buf = b
	}
	if err := h.spool.Append(dst, b, force); err != nil {
		ledger.Acked([]uint64{r.Seq})
		return err
	}
	if r.Unframed() {
		q.unframed++
	}
	if !isHeld(from) && isHeld(r.Seq) {
		h.opts.Moved(from, r.Seq)
	}
	return nil
}

// Tend closes the queues of stalled partitions, recalls their records from the sink, and opens the other queues.
func (h *Holder) Tend(now time.Time) {
	for _, t := range h.topics {
		for i := range t.queues {
			t.queues[i].stalled = false
		}
	}
	for _, s := range h.opts.Sink.Stalls() {
		if s.Isolated || h.topics[s.Name] != nil {
			h.recall(s, now)
		}
	}
	h.stalls = h.opts.Sink.Stalls() // with what is left there
	// The queues keep their order, or a slow catch-up would never reach the last ones.
	h.ready = slices.DeleteFunc(h.ready, func(q *queue) bool {
		q.ready = q.releasable()
		return !q.ready
	})
	for name, t := range h.topics {
		holding := false
		for i := range t.queues {
			q := &t.queues[i]
			holding = holding || q.holding()
			if q.releasable() && !q.ready {
				q.ready, h.ready = true, append(h.ready, q)
			}
		}
		if !holding {
			delete(h.topics, name)
		}
	}
}

func (h *Holder) recall(s stall.Topic, now time.Time) {
	if slices.Contains(h.opts.DeadLetterTopics, s.Name) {
		const takeRecords = false
		h.opts.Sink.Recall(s.Name, takeRecords, func(letter *router.Record, seq uint64) uint64 {
			return h.moveToLedger(h.opts.Origin(letter), seq, now)
		})
		return
	}
	t := h.topicFor(s.Name, s.Count)
	if t == nil {
		return
	}
	for i := range t.queues {
		t.queues[i].stalled = s.Partitions == nil || s.Count != t.partitionCount || slices.Contains(s.Partitions, int32(i))
	}
	keep := func(_ *router.Record, seq uint64) uint64 { return h.moveToLedger(s.Name, seq, now) }
	fronts := map[*queue]*spool.Queue{}
	for _, old := range h.opts.Sink.Recall(s.Name, !h.spool.Exhausted(), keep) {
		r, q := Record{Record: old.Record, Seq: old.Seq}, &t.queues[Lane(h.opts.Sink, old.Record, t.partitionCount)]
		if old.Refusal != nil {
			r.Refusal = h.opts.Describe(old.Refusal)
		}
		if fronts[q] == nil {
			fronts[q] = &spool.Queue{}
		}
		_ = h.store(q, fronts[q], r, now, ignoreLimits) // cannot fail
	}
	for q, front := range fronts { // what the sink had is older than what the queue has
		q.records.Prepend(front)
		q.recalls++
	}
}

// moveToLedger moves a record that stays in the sink to the Ledger.
func (h *Holder) moveToLedger(topic string, seq uint64, now time.Time) uint64 {
	if isHeld(seq) {
		return h.opts.Ledger.setReleasedSize(seq, 0)
	}
	held, ok := h.opts.Ledger.add(topic, seq, now)
	if !ok {
		return seq
	}
	h.opts.Moved(seq, held)
	return held
}

// Next is the first record of a queue.
type Next struct {
	Record

	queue    *queue
	size     int
	recalls  int
	unframed bool
}

// Next returns a record that can be released, or nil. It looks either at the queues that have unframed records or at the
// others, so that waiting for a registry does not delay those. The caller owns the record, and may frame it without
// serializing. An error means that the spool cannot be read.
func (h *Holder) Next(framing bool, now time.Time) (*Next, error) {
	if len(h.ready) == 0 || h.opts.Ledger.Released() >= h.opts.Window {
		return nil, nil
	}
	if h.turnReleased >= turnRecords {
		h.ready, h.turnReleased = append(h.ready[1:], h.ready[0]), 0
	}
	for len(h.ready) > 0 && h.ready[0].records.Len() == 0 {
		h.ready[0].ready, h.ready = false, h.ready[1:]
	}
	for _, q := range h.ready {
		if q.records.Len() == 0 || framing != (q.unframed > 0) || framing && now.Before(q.topic.schemaRetry) {
			continue
		}
		b, err := h.spool.First(&q.records)
		if err != nil {
			return nil, err
		}
		r := decode(q.topic.name, b)
		return &Next{Record: r, queue: q, size: len(b), recalls: q.recalls, unframed: r.Unframed()}, nil
	}
	return nil, nil
}

// Release passes n to send, and removes it from its queue if that succeeds. It does nothing if n is no longer first.
func (h *Holder) Release(n *Next, send func(Record) error) error {
	q, r := n.queue, n.Record
	if n.unframed {
		q.topic.schemaErr, q.topic.schemaFailures = nil, 0
	}
	if q.recalls != n.recalls || q.stalled {
		return nil
	}
	if isHeld(r.Seq) {
		r.Seq = h.opts.Ledger.setReleasedSize(r.Seq, n.size)
	}
	if err := send(r); err != nil {
		if isHeld(r.Seq) {
			h.opts.Ledger.setReleasedSize(r.Seq, 0)
		}
		return err
	}
	h.spool.Pop(&q.records, n.size)
	h.turnReleased++
	if n.unframed {
		q.unframed--
	}
	return nil
}

// AwaitSchema reports that the schema of a record's topic is unavailable, and whether that is news.
func (h *Holder) AwaitSchema(rec *router.Record, cause error, now time.Time) (first bool) {
	t := h.topicFor(rec.Topic, 0)
	if t == nil {
		return false
	}
	first = t.schemaErr == nil
	if first {
		t.schemaSince, t.schemaRow = now, stall.RowOf(rec)
	}
	t.schemaErr, t.schemaFailures = cause, t.schemaFailures+1
	t.schemaRetry = now.Add(backoff.Delay(t.schemaFailures, minSchemaRetry, maxSchemaRetry))
	return first
}

// AwaitsSchema reports whether a topic's new records should be held without asking for their schema.
func (h *Holder) AwaitsSchema(name string) bool {
	t := h.topics[name]
	return t != nil && t.schemaErr != nil
}
