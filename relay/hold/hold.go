// Package hold keeps the records of stalled topics out of a sink. Those records would otherwise fill the sink's buffer,
// and one missing topic would stop all the others. A Holder stores the records in a spool and later releases them in
// order, and a Ledger keeps the checkpoint before them. Neither starts a goroutine or reads a clock. A Sink adds the
// goroutines and the lock, and is what the relay uses. DESIGN.md has an example and the invariants.
package hold

import (
	"errors"
	"slices"
	"time"

	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/spool"
	"outbox-relay/router"
)

const (
	// maxTopics is how many topics can be held, which is as many as the Ledger can tell apart. The records of further
	// stalled topics stay in the sink and in the tracker, so all topics wait once either is full.
	maxTopics = topicMask + 1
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

// Limits say where held records wait, and how much room they may use.
type Limits struct {
	Dir    string
	Disk   int64 // bytes in Dir
	Memory int64 // bytes that wait in memory when the disk is full
	Window int64 // bytes that may be released but not yet acknowledged
}

// Options configure a Holder. All but Budget and DeadLetterTopics are required.
type Options struct {
	Limits

	Sink   sink.Isolator
	Ledger *Ledger
	Budget *spool.Budget // the shared disk budget of which Limits.Disk is a part
	// DeadLetterTopics are never spooled, because the sink must keep dead letters in order and count their parked keys.
	DeadLetterTopics []string
	// Moved is called when the Ledger has taken over a record, which changes the record's sequence number. Moved must
	// acknowledge the old number, from, in the tracker. It must not call the Sink.
	Moved func(from, to uint64)
}

// Holder stands in front of a sink, and stores the records that the sink cannot publish now. It has no lock of its own.
// The caller must serialize its methods with each other and with the sink's Publish, or a new record could overtake
// records that are on their way between the sink and a queue.
type Holder struct {
	opts         Options
	spool        *spool.Spool
	topics       map[string]*topic
	ready        []*queue            // the queues that may have records to release; the first has its turn
	turnReleased int                 // how many records were released during this turn
	stalls       []sink.StalledTopic // the sink's stalls at the last Tend
	buf          []byte              // reused for encoding
}

// topic is a topic that is stalled or has held records.
type topic struct {
	name string
	// partitionCount is the number of partitions when the topic stalled, or 0 if that is unknown. It decides a key's
	// queue even after partitions were added, so that the records of one key are never in two queues.
	partitionCount int32
	// queues has one queue for each partition, and a last one for records without a key. If partitionCount is 0 or 1,
	// there is only one queue.
	queues []queue
	rule   int32 // the rule of the last record that was held

	schemaErr      error // why its schema is unavailable, or nil
	schemaSince    time.Time
	schemaRow      sink.Row // the first row whose schema was unavailable
	schemaRetry    time.Time
	schemaFailures int
}

// queue has the held records of one partition, oldest first.
type queue struct {
	topic    *topic
	records  spool.Queue
	stalled  bool // the partition was stalled at the last Tend
	ready    bool // the queue is in Holder.ready
	unframed int  // how many of its records still need their schema
	recalls  int  // how often a recall has put records in front, which invalidates a Next
}

// holding reports whether new records must join the queue. That is still so after the stall has ended, until the queue
// is empty, because a new record would otherwise overtake the held ones.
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

// Unpublished empties the queues of the named topic, so only Close may be called afterwards. It calls visit for each
// record that it removes, and before that for every record in the sink, of any topic. An error means that the spool
// cannot be read.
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

// Trim removes all but the first record of each queue, and returns the sequence numbers of the removed records. The
// caller must read their rows again before any later row. After an error, nothing may be released.
func (h *Holder) Trim() (seqs []uint64, _ error) {
	for name, t := range h.topics {
		for i := range t.queues {
			// The spool removes records only from the front. So set the first record aside, drop the rest, and put it back.
			q, first := &t.queues[i], spool.Queue{}
			for q.records.Len() > 0 && q.records.Len()+first.Len() > 1 {
				b, err := h.spool.First(&q.records)
				if err != nil {
					return nil, err
				}
				h.spool.Pop(&q.records, len(b))
				r := decode(name, b)
				if first.Len() == 0 {
					_ = h.spool.Append(&first, b, ignoreLimits) // cannot fail
					continue
				}
				seqs = append(seqs, r.Seq)
				if r.Unframed() {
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
	return t != nil && t.queues[QueueIndex(h.opts.Sink, rec, t.partitionCount)].holding()
}

// QueueIndex returns the index of a record's queue, in a topic with partitionCount partitions.
func QueueIndex(isolator sink.Isolator, rec *router.Record, partitionCount int32) int32 {
	if partitionCount <= 1 {
		return 0
	}
	if partition := isolator.PartitionOf(rec, partitionCount); partition >= 0 {
		return partition % partitionCount
	}
	return partitionCount // the last queue, for records without a key
}

// topicFor returns the state of a topic, which it creates if necessary. It returns nil if too many topics are held.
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

// Hold appends a copy of a record to its queue. An error says why there is no room, and the record is then not held.
func (h *Holder) Hold(r Record, now time.Time) error {
	t := h.topicFor(r.Topic, 0)
	if t == nil {
		return ErrTopics
	}
	t.rule = r.Rule
	q := &t.queues[QueueIndex(h.opts.Sink, r.Record, t.partitionCount)]
	return h.store(q, &q.records, r, now, respectLimits)
}

// store moves a record from the tracker to the Ledger, and appends it to dst, which is or will become part of q.
func (h *Holder) store(q *queue, dst *spool.Queue, r Record, now time.Time, force bool) error {
	from, ledger := r.Seq, h.opts.Ledger
	if isHeld(from) { // the record was released, and has come back from the sink
		r.Seq = ledger.setReleasedSize(from, 0)
	} else if seq, ok := ledger.add(r.Topic, from, now); ok {
		r.Seq = seq
	} else if !force { // with force, the record is stored but stays in the tracker
		return ErrTopics
	}

	b := r.encode(h.buf[:0])
	if cap(b) <= 1<<20 { // do not keep the buffer of a huge record
		h.buf = b
	}
	if err := h.spool.Append(dst, b, force); err != nil {
		ledger.Acked([]uint64{r.Seq}) // undoes ledger.add; the tracker still has the record
		return err
	}
	if r.Unframed() {
		q.unframed++
	}

	// The tracker lets go of the record last, so that the tracker or the Ledger holds the checkpoint back at all times.
	if !isHeld(from) && isHeld(r.Seq) {
		h.opts.Moved(from, r.Seq)
	}
	return nil
}

// Tend brings the queues up to date with the sink's stalls. It recalls the records of stalled partitions from the sink,
// and makes the queues of recovered partitions ready for release.
func (h *Holder) Tend(now time.Time) {
	for _, t := range h.topics {
		for i := range t.queues {
			t.queues[i].stalled = false
		}
	}
	for _, s := range h.opts.Sink.Stalls() {
		// If a stall is not isolated, all of Kafka may be down, and moving records to the spool would help no other topic. A
		// topic that already has queues is recalled anyway, which keeps those queues marked as stalled.
		if s.Isolated || h.topics[s.Name] != nil {
			h.recall(s, now)
		}
	}
	h.stalls = h.opts.Sink.Stalls() // asked again, because the recalls have changed the counts

	// The ready queues keep their order. Otherwise a slow catch-up would never reach the last ones.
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

// recall marks the queues of a topic's stalled partitions, and moves their records from the sink to those queues.
func (h *Holder) recall(s sink.StalledTopic, now time.Time) {
	if slices.Contains(h.opts.DeadLetterTopics, s.Name) {
		// Dead letters stay in the sink. The Ledger counts each under its row's own topic, because that is the topic by
		// which a restart decides whether the row is already published.
		const takeRecords = false
		h.opts.Sink.Recall(s.Name, takeRecords, func(letter *router.Record, seq uint64) uint64 {
			return h.moveToLedger(rowTopic(letter), seq, now)
		})
		return
	}

	t := h.topicFor(s.Name, s.Count)
	if t == nil {
		return
	}
	for i := range t.queues {
		// Partitions is nil if the whole topic is stalled. If the number of partitions has changed, the queues do not
		// correspond to the partitions, so all queues count as stalled then too.
		t.queues[i].stalled = s.Partitions == nil || s.Count != t.partitionCount || slices.Contains(s.Partitions, int32(i))
	}

	// If the spool is exhausted, the records stay in the sink, and only their accounting moves to the Ledger.
	keep := func(_ *router.Record, seq uint64) uint64 { return h.moveToLedger(s.Name, seq, now) }
	fronts := map[*queue]*spool.Queue{}
	for _, old := range h.opts.Sink.Recall(s.Name, !h.spool.Exhausted(), keep) {
		r, q := Record{Record: old.Record, Seq: old.Seq}, &t.queues[QueueIndex(h.opts.Sink, old.Record, t.partitionCount)]
		if old.Refusal != nil {
			r.Refusal = marshalPoison(old.Refusal)
		}
		if fronts[q] == nil {
			fronts[q] = &spool.Queue{}
		}
		_ = h.store(q, fronts[q], r, now, ignoreLimits) // cannot fail
	}

	// The sink's records are older than those in the queue, so they go in front.
	for q, front := range fronts {
		q.records.Prepend(front)
		q.recalls++
	}
}

// moveToLedger lets the Ledger take over a record that stays in the sink, and returns the record's new sequence number.
func (h *Holder) moveToLedger(topic string, seq uint64, now time.Time) uint64 {
	if isHeld(seq) {
		return h.opts.Ledger.setReleasedSize(seq, 0) // a stalled record must not use up Limits.Window
	}
	held, ok := h.opts.Ledger.add(topic, seq, now)
	if !ok {
		return seq
	}
	h.opts.Moved(seq, held)
	return held
}

// Next is a copy of the first record of a queue. The record stays in the queue until Release.
type Next struct {
	Record

	queue    *queue
	size     int  // its bytes in the spool
	recalls  int  // queue.recalls when the record was read
	unframed bool // the record needed its schema when it was read
}

// Next returns a record that can be released, or nil. The caller owns the record, and may frame it without holding the
// lock that serializes the Holder's methods. An error means that the spool cannot be read.
//
// If framing is set, Next looks only at the queues that have unframed records, and otherwise only at the other queues.
// A slow Schema Registry then does not delay the queues that do not need it.
func (h *Holder) Next(framing bool, now time.Time) (*Next, error) {
	if len(h.ready) == 0 || h.opts.Ledger.ReleasedBytes() >= h.opts.Window {
		return nil, nil
	}

	// The queues take turns, so that one long queue does not delay the others.
	if h.turnReleased >= turnRecords {
		h.ready, h.turnReleased = append(h.ready[1:], h.ready[0]), 0
	}
	for len(h.ready) > 0 && h.ready[0].records.Len() == 0 {
		h.ready[0].ready, h.ready = false, h.ready[1:]
	}

	for _, q := range h.ready {
		needsFraming := q.unframed > 0
		awaitsRetry := framing && now.Before(q.topic.schemaRetry)
		if q.records.Len() == 0 || needsFraming != framing || awaitsRetry {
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

// Release passes n to send, and removes the record from its queue if send succeeds. It sends nothing if, since Next,
// the partition has stalled again or a recall has put older records in front.
func (h *Holder) Release(n *Next, send func(Record) error) error {
	q, r := n.queue, n.Record
	if n.unframed { // the caller has had an answer from the registry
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

// AwaitSchema records that the schema of a record's topic is unavailable, and schedules the next attempt. It reports
// whether the topic has only now begun to wait.
func (h *Holder) AwaitSchema(rec *router.Record, cause error, now time.Time) (first bool) {
	t := h.topicFor(rec.Topic, 0)
	if t == nil {
		return false
	}
	first = t.schemaErr == nil
	if first {
		t.schemaSince, t.schemaRow = now, sink.RowOf(rec)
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
