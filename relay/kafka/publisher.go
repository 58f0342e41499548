package kafka

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/async"
	"outbox-relay/router"
)

// Publisher sends records to Kafka. Create one with [New], start it with Run and pass it records with Publish.
type Publisher struct {
	o       *settings
	metrics *metrics
	control *control
	tails   *tails
	parking *parking // nil without Options.Parking

	mu      sync.Mutex
	chunks  chunks
	topics  map[string]*topic
	recent  *topic // the topic of the last record
	nodes   map[int32]*node
	brokers int // see Stats.Brokers
	// origins lists the records' tables and rules, and numbers maps each to its index.
	origins      []origin
	numbers      map[origin]uint32
	recentOrigin uint32 // of the last record

	watching     bool  // the clock is checking requests in flight
	noProducerID error // why there is no producer id

	producer    int64 // id for partitions that have none; noProducer if one must be requested
	epoch       int16 // for partitions that have none; above 0 in transactions only
	outstanding int   // records accepted and not acknowledged

	txn       *transaction // nil without Options.Coordinator
	txnNum    uint32       // the transaction that new records join; always 0 without transactions
	sending   uint32       // the transaction being sent: txnNum, or the one before it after Cut
	left      [2]int       // outstanding records of the even and the odd transaction
	held      int          // outstanding records in halted partitions
	reporting int          // halted partitions for which Options.Poisoned has not returned yet
	published int64        // total bytes of accepted entries; the dirty list's clock

	dirty     []gatherer // gathering partitions, oldest first; dirty[:dirtyHead] are flushed
	dirtyHead int
	delayed   []*partition // partitions that wait for their notBefore

	waiting int           // bytes of room that Publish waits for, or 0
	room    chan struct{} // wakes Publish when there may be room
	changed chan struct{} // closed and replaced when outstanding, held or reporting changes while drains > 0
	drains  int

	stalling chan struct{} // signalled when a topic or a partition stalls

	clock        *clock
	poisons      []poisoned   // to resolve when the lock is released
	losses       []loss.Loss  // to report when the lock is released
	replacements int          // unacknowledged records that replace poison records
	awaitingRoom []*partition // partitions whose poison heads wait for room
	fatal        error
	running      bool
	closed       bool
	moved        bool // Options.Cluster has moved to another cluster
	stop         context.CancelFunc
	ctx          context.Context
	tasks        sync.WaitGroup // all goroutines besides Run's own
	ended        chan struct{}

	respondedAt time.Time // when a broker last responded

	sweptAt, flowingSince time.Time // see sweep

	lastErr        error
	lastErrAt      time.Time
	unusable       map[string]failedBroker // by address
	throttledUntil time.Time               // for Stats.Throttled

	ackMu sync.Mutex // serializes calls of Acked
	seqs  []uint64
}

// gatherer is an entry of the dirty list.
type gatherer struct {
	part *partition
	at   int64 // Publisher.published
}

// New validates the options and registers the metrics. It does no I/O and starts nothing.
func New(o Options) (*Publisher, error) {
	s, err := o.settings()
	if err != nil {
		return nil, err
	}
	p := &Publisher{
		o:        s,
		chunks:   chunks{limit: s.Window},
		topics:   make(map[string]*topic),
		nodes:    make(map[int32]*node),
		unusable: make(map[string]failedBroker),
		numbers:  make(map[origin]uint32),
		producer: noProducer,
		room:     make(chan struct{}, 1),
		changed:  make(chan struct{}),
		stalling: make(chan struct{}, 1),
		ended:    make(chan struct{}),
	}
	if s.Coordinator != nil {
		p.txn = newTransaction(p, s.Coordinator)
		p.txnNum = 1
		p.sending = 1
	}
	p.clock = newClock()
	p.control = newControl(p)
	p.tails = newTails(p)
	if s.Parking != nil {
		p.parking = newParking(p)
	}
	if p.metrics, err = newMetrics(p); err != nil {
		return nil, err
	}
	return p, nil
}

// Run sends records until ctx ends, when it returns nil, or until a [*FatalError]. It then cuts all connections,
// whatever is in flight, and waits up to 0.9 s for its goroutines. Any that remain, as when a broker throttles them,
// end by themselves. Run may be called only once.
func (p *Publisher) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.mu.Lock()
	if p.running || p.closed {
		p.mu.Unlock()
		return ErrClosed
	}
	p.running = true
	p.ctx = ctx
	p.stop = cancel
	p.collectLosses()
	p.unlock()

	p.start(p.control.run)
	p.start(p.clock.run(p))
	if p.o.reportsLosses {
		p.start(p.tails.run)
	}
	if p.txn != nil {
		p.start(p.txn.run)
	}
	if p.parking != nil {
		p.start(p.parking.run)
	}
	<-ctx.Done()

	p.mu.Lock()
	p.closed = true
	err := p.fatal
	p.mu.Unlock()
	close(p.ended)
	p.await(900 * time.Millisecond)
	p.mu.Lock()
	p.collectLosses()
	if p.txn != nil {
		p.reportGaps()
	}
	p.keepEnds()
	p.unlock()
	p.metrics.unregister()
	return err
}

// start runs f in a goroutine that Run waits for.
func (p *Publisher) start(f func(ctx context.Context)) {
	p.tasks.Go(func() { f(p.ctx) })
}

// await waits up to d for the goroutines.
func (p *Publisher) await(d time.Duration) {
	done := make(chan struct{})
	go func() { // ends with the last task
		p.tasks.Wait()
		close(done)
	}()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		p.o.Logger.Warn("broker connections did not close in time", "err", context.DeadlineExceeded)
	}
}

// Publish accepts a record for sending. Acked receives seq once all in-sync replicas have it. Publish copies the
// record, so the caller may reuse it. It blocks only while the in-flight buffer is full. Only one goroutine may call
// it.
//
// A [*PoisonError] means that the record can never be accepted. It is not queued, and later records are unaffected.
// That error is returned only if no earlier record of the partition waits. Otherwise, or if the topic's metadata is
// stale, the record is queued and resolved in its turn; see Options.Judge and Options.Poisoned.
//
// The other errors are that of ctx and [ErrClosed], joined with the [*FatalError] that ended Run, if any. The record is
// then not accepted.
func (p *Publisher) Publish(ctx context.Context, rec *router.Record, seq uint64) error {
	s := shapeOf(rec)
	p.mu.Lock()
	defer p.unlock()
	if err := p.waitRoom(ctx, s.size); err != nil {
		return err
	}
	if bad := p.accept(rec, s, mark{seq, p.origin(rec), p.txnNum}); bad != nil {
		return p.queueRefused(rec, s, bad)
	}
	p.txn.grew(s.size)
	return nil
}

// mark is the bookkeeping of an accepted record: the caller's sequence number, its origin's index and its transaction.
type mark struct {
	seq    uint64
	from   uint32
	txnNum uint32
}

// accept queues a record, even if the buffer is full. It does not queue a poison record but returns its error.
func (p *Publisher) accept(rec *router.Record, s shape, m mark) *PoisonError {
	if p.o.PublishTime != nil && p.origins[m.from&^replacementBit].publishTime {
		stamped := *rec
		stamped.TimestampMillis = time.Now().UnixMilli()
		rec = &stamped
	}
	t := p.recent
	if t == nil || t.name != rec.Topic {
		if reason, err := checkAlways(rec.Topic, s.size, rec.TimestampMillis, rec.Partition); err != nil {
			return p.poison(reason, err, rec, s, m.seq)
		}
		t = p.topic(rec.Topic)
	} else if rec.TimestampMillis < 0 || rec.TimestampMillis > maxMillis || s.size > encodeLimit ||
		rec.Partition < router.AnyPartition {
		reason, err := checkAlways(rec.Topic, s.size, rec.TimestampMillis, rec.Partition)
		return p.poison(reason, err, rec, s, m.seq)
	}
	if !t.open() {
		p.hold(t, rec, s, m)
		return nil
	}
	now := t.clock(rec.TimestampMillis)
	if reason, err := t.check(rec.Key, s.body, rec.TimestampMillis, rec.Partition, now); err != nil {
		if t.fresh(time.Now()) {
			return p.poison(reason, err, rec, s, m.seq)
		}
		t.checking = true
		p.hold(t, rec, s, m)
		p.scheduleRefresh(t, 0)
		return nil
	}
	part := t.choose(p.o.partitioner, rec.OrderingKey(), rec.Partition, s.size)
	dst := p.reserve(part, m.txnNum, s.size, s.body, rec.TimestampMillis)
	s.put(dst, rec, m.seq, m.from)
	p.count(s.size, m.txnNum)
	p.flushOld()
	return nil
}

// Flush sends the waiting records without letting their batches fill. Call it when no more records are at hand. It does
// not block.
func (p *Publisher) Flush() {
	p.mu.Lock()
	defer p.unlock()
	p.flushAll()
	if p.txn != nil {
		p.txn.flush()
	}
}

// Drain sends all waiting records and returns once Acked has received them, except those of halted partitions.
// Poisoned has reported those by then. Its errors are that of ctx and [ErrClosed], joined with the [*FatalError] that
// ended Run, if any.
func (p *Publisher) Drain(ctx context.Context) error {
	p.mu.Lock()
	p.drains++
	p.flushAll()
	for p.outstanding > p.held || p.reporting > 0 {
		if p.closed {
			p.drains--
			err := p.endError()
			p.unlock()
			return err
		}
		changed := p.changed
		p.unlock()
		var err error
		select {
		case <-changed:
		case <-ctx.Done():
			err = ctx.Err()
		case <-p.ended: // closed is set
		}
		p.mu.Lock()
		if err != nil {
			p.drains--
			p.unlock()
			return err
		}
		p.flushAll()
	}
	p.drains--
	p.unlock()
	return nil
}

// unlock releases the lock and then resolves the poison records that were found while it was held.
func (p *Publisher) unlock() { p.resolvePoison(p.release()) }

// release releases the lock and returns the poison records that were found while it was held.
func (p *Publisher) release() []poisoned {
	if p.losses != nil {
		return p.releaseWithLosses()
	}
	poisons := p.poisons
	p.poisons = nil
	p.mu.Unlock()
	return poisons
}

// endError returns the error of Publish and Drain once Run has ended. It includes the cause, because their callers may
// see it before Run returns.
func (p *Publisher) endError() error {
	if p.fatal != nil {
		return fmt.Errorf("%w: %w", ErrClosed, p.fatal)
	}
	return ErrClosed
}

// waitRoom blocks until the buffer has room for n bytes. It releases the lock while it waits.
func (p *Publisher) waitRoom(ctx context.Context, n int) error {
	for {
		if p.closed {
			return p.endError()
		}
		if p.chunks.used == 0 || p.chunks.used+int64(n) <= p.o.Window && (p.txn == nil || p.txn.admits(n)) {
			return nil
		}
		p.flushAll()
		p.waiting = n
		p.unlock()
		var err error
		select {
		case <-p.room:
			// The response that made room has also woken a sender. On a single processor, the caller would first refill
			// the buffer, while the connection to the broker stood idle.
			runtime.Gosched()
		case <-ctx.Done():
			err = ctx.Err()
		case <-p.ended: // closed is set
		}
		p.mu.Lock()
		p.waiting = 0
		if err != nil {
			return err
		}
	}
}

// wakePublish wakes a waiting Publish if its record fits, and either 1/32 of the buffer is free or no request in flight
// will free more. With a larger share, each refill would take long enough to keep the next responses waiting.
func (p *Publisher) wakePublish() {
	if p.waiting == 0 {
		return
	}
	free := p.o.Window - p.chunks.used
	if p.chunks.used > 0 && free < int64(p.waiting) {
		return
	}
	if free < p.o.Window/32 && p.inFlight() {
		return
	}
	async.Notify(p.room)
}

// inFlight reports whether a response that frees memory is expected soon. Partitions that wait for replicas do not
// count.
func (p *Publisher) inFlight() bool {
	for _, n := range p.nodes {
		if s := n.lanes[laneNormal]; s != nil && len(s.requests) > 0 {
			return true
		}
	}
	return false
}

// topic returns a topic's state. For a new topic it requests metadata.
func (p *Publisher) topic(name string) *topic {
	t := p.topics[name]
	if t == nil {
		t = &topic{name: name, metrics: p.metrics.topic(name)}
		p.topics[name] = t
		p.scheduleRefresh(t, 0)
	}
	p.recent = t
	return t
}

// origin is where a record comes from.
type origin struct {
	table   string
	rule    int32
	letters string // the dead-letter topic that parks its keys, or empty

	publishTime bool // see Options.PublishTime
}

func (p *Publisher) origin(rec *router.Record) uint32 {
	if i := p.recentOrigin; int(i) < len(p.origins) && p.origins[i].table == rec.Table && p.origins[i].rule == rec.Rule {
		return i
	}
	o := origin{table: rec.Table, rule: rec.Rule}
	i, ok := p.numbers[o]
	if !ok {
		i = uint32(len(p.origins))
		p.numbers[o] = i
		if p.parking != nil {
			o.letters = p.parking.o.Topic(rec.Rule)
		}
		o.publishTime = p.o.PublishTime != nil && p.o.PublishTime(rec.Rule)
		p.origins = append(p.origins, o)
	}
	p.recentOrigin = i
	return i
}

// poison returns the error for a record that is rejected before it is queued.
func (p *Publisher) poison(reason string, err error, rec *router.Record, s shape, seq uint64) *PoisonError {
	dst := make([]byte, s.size)
	s.put(dst, rec, seq, p.origin(rec))
	return p.poisonOf(dst, rec.Topic, rec.Partition, reason, err)
}

func (p *Publisher) poisonOf(e entry, topic string, partition int32, reason string, err error) *PoisonError {
	id, position := e.names()
	return &PoisonError{
		Reason: reason, Topic: topic, Partition: partition, Table: p.origins[e.origin()].table, ID: id, Position: position,
		Seq: e.seq(), Size: aloneSize(e.body()), Err: p.withGzipAdvice(err, topic, e),
	}
}

// count counts an accepted record.
func (p *Publisher) count(size int, txnNum uint32) {
	p.outstanding++
	p.left[txnNum&1]++
	p.published += int64(size)
}

// countDone counts n records of a transaction as acknowledged or dropped.
func (p *Publisher) countDone(n int, txnNum uint32) {
	p.outstanding -= n
	p.left[txnNum&1] -= n
}
