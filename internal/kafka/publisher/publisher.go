package publisher

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/async"
	"outbox-relay/router"
)

// Publisher is the [sink.Sink] that sends records to Kafka. Create one with [New], start it with Run and pass it
// records with Publish.
//
// Publish copies each record into a batch of its partition (routing.go). One goroutine per connection sends the first
// batch of each ready partition (sender.go), and the connection's reader acknowledges or retries that batch
// (response.go). Metadata and producer ids come from another goroutine (control.go).
type Publisher struct {
	// New sets these fields, and they never change.
	opts     *settings
	metrics  *metrics
	control  *control
	clock    *clock
	tails    *tailChecker
	parking  *parking      // nil without Options.Parking
	txn      *transaction  // nil without Options.Coordinator
	room     chan struct{} // wakes Publish when the buffer may have room
	stalling chan struct{} // receives when a topic or a partition stalls
	ended    chan struct{} // closed when Run stops, after closed is set

	// Run sets ctx and stop before it starts any goroutine.
	ctx   context.Context
	stop  context.CancelFunc
	tasks sync.WaitGroup // all goroutines besides Run's own

	// ackMu serializes the calls of Hooks.Acked and Options.Observer, and guards ackedSeqs. It is separate from mu, and
	// never taken under mu, so that those callbacks do not block Publish.
	ackMu     sync.Mutex
	ackedSeqs []uint64 // the argument of Hooks.Acked, kept for reuse

	// mu guards all fields below it, and the topics, partitions, queued batches and nodes that they lead to. A method
	// whose name ends in Locked needs mu. It is never held during a wait, a request, or a call of Acked, Judge, Poisoned
	// or Lost.
	//
	// Code that may have advanced a partition or found a loss must release mu with unlockAndRunCallbacks. A plain Unlock
	// would leave the poison records and losses waiting for whoever calls that next.
	mu sync.Mutex

	// The life cycle.
	running bool
	closed  bool
	fatal   error // the first error that stopped Run

	// The records that are accepted and not yet acknowledged.
	chunks          chunks
	topics          map[string]*topic
	recentTopic     *topic // the topic of the last record, which saves a lookup for the next
	outstanding     int    // how many such records there are
	haltedRecords   int    // those of them that are in halted partitions
	replacements    int    // those of them that replace poison records
	unreportedHalts int    // halted partitions for which Hooks.Poisoned has not returned yet

	gzipTrial gzipTrial // for the advice on a record that is too large

	// An entry stores its table and rule as an index into origins.
	origins       []origin
	originIndexes map[origin]uint32
	recentOrigin  uint32 // the index for the last record
	renewsAll     bool   // some origin has RenewAll, so a batch of any age may need new timestamps

	// The partitions that wait for something other than a sender.
	gathering     []gatheringPartition // for more records; oldest first
	gatheringHead int                  // the elements of gathering before this index are already flushed
	acceptedBytes int64                // the size of all entries so far, by which the wait in gathering is measured
	delayed       []*partition         // for their notBefore
	awaitingRoom  []*partition         // for room to replace their poison heads

	// The callers that are blocked.
	roomWanted      int           // the bytes that Publish waits for, or 0
	progressWaiters int           // the running calls of Drain and Commit
	progressed      chan struct{} // closed and replaced to wake those calls

	// The work that is left for unlockAndRunCallbacks.
	poisons []poisonHead
	losses  []loss.Loss

	// The identity that a partition adopts when it has none.
	producerID    int64 // noProducer if one must be requested
	epoch         int16 // above 0 only with transactions
	producerIDErr error // why there is no producer id

	// The numbers of the Kafka transactions. Without transactions, both are always 0.
	openTxn          uint32 // the transaction that new records join
	sendingTxn       uint32 // the transaction being sent: openTxn, the one before it after Cut, or noTxn after a failure
	outstandingByTxn [2]int // indexed by a number's lowest bit, since at most two transactions have records

	// The cluster.
	nodes        map[int32]*node
	brokers      int       // the most brokers that metadata has shown, as running or as the replicas of a partition
	clusterMoved bool      // Options.Cluster has moved to another cluster
	respondedAt  time.Time // when a broker last responded
	watching     bool      // the clock is checking the requests in flight

	// The state of stallLeftBehindLocked.
	leftBehindCheckAt time.Time // when it last looked at the partitions
	flowingSince      time.Time // since when acknowledgements have arrived without a long pause

	// What Stats reports about errors.
	lastErr        error
	lastErrAt      time.Time
	failedBrokers  map[string]failedBroker // by address
	throttledUntil time.Time
}

var _ sink.Sink = (*Publisher)(nil)

// gatheringPartition is a partition whose records wait for their batch to fill.
type gatheringPartition struct {
	part *partition
	at   int64 // Publisher.acceptedBytes when the wait began
}

// New returns a publisher that delivers at least once. It validates the options and registers the metrics, but does no
// I/O and starts nothing. The hooks Acked and Poisoned are required, and the others may be nil. Calls of Acked
// never overlap.
func New(o Options, hooks sink.Hooks) (*Publisher, error) {
	s, err := o.settings(hooks)
	if err != nil {
		return nil, err
	}

	p := &Publisher{
		opts:          s,
		chunks:        chunks{limit: s.Window},
		topics:        make(map[string]*topic),
		nodes:         make(map[int32]*node),
		failedBrokers: make(map[string]failedBroker),
		originIndexes: make(map[origin]uint32),
		producerID:    noProducer,
		room:          make(chan struct{}, 1),
		progressed:    make(chan struct{}),
		stalling:      make(chan struct{}, 1),
		ended:         make(chan struct{}),
	}
	if s.Coordinator != nil {
		p.txn = newTransaction(p, s.Coordinator)
		// Numbers start at 1, so that a new partition, whose joinedTxn is 0, has to join the first transaction.
		p.openTxn, p.sendingTxn = 1, 1
	}
	p.clock = newClock()
	p.control = newControl(p)
	p.tails = newTailChecker(p)
	if s.Parking != nil {
		p.parking = newParking(p)
	}
	if p.metrics, err = newMetrics(p); err != nil {
		return nil, err
	}
	return p, nil
}

// Run sends records until ctx ends, when it returns nil, or until a [*FatalError]. It then closes all connections,
// whatever is in flight, and waits up to 0.9 s for its goroutines. Any that remain, as when a broker throttles them,
// end by themselves. Run may be called only once.
//
// The error also wraps [sink.ErrAborted] or [sink.ErrFenced] if the caller can start again from its checkpoint.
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
	p.collectLossesLocked()
	p.unlockAndRunCallbacks()

	p.spawn(p.control.run)
	p.spawn(p.runClock)
	if p.opts.reportsLosses {
		p.spawn(p.tails.run)
	}
	if p.txn != nil {
		p.spawn(p.txn.run)
	}
	if p.parking != nil {
		p.spawn(p.parking.run)
	}
	<-ctx.Done()

	// Callers that are blocked in Publish, Drain or Commit return without waiting for the goroutines.
	p.mu.Lock()
	p.closed = true
	err := p.fatal
	p.mu.Unlock()
	close(p.ended)
	p.awaitTasks(900 * time.Millisecond)

	// The next publisher knows nothing of this one's partitions. So report any possible loss now, and store the
	// acknowledged offsets in Options.Cluster, where the next publisher finds them.
	p.mu.Lock()
	p.collectLossesLocked()
	if p.txn != nil {
		p.reportSequenceGapsLocked()
	}
	p.keepEndsLocked()
	p.unlockAndRunCallbacks()
	p.metrics.unregister()
	return sinkError(err)
}

// stopWithErrorLocked makes Run return err, unless an earlier error has already stopped it.
func (p *Publisher) stopWithErrorLocked(err error) {
	if p.fatal == nil {
		p.fatal = err
	}
	p.stop()
}

// spawn runs f in a goroutine that Run waits for.
func (p *Publisher) spawn(f func(ctx context.Context)) {
	p.tasks.Go(func() { f(p.ctx) })
}

// awaitTasks waits up to d for the goroutines that spawn has started.
func (p *Publisher) awaitTasks(d time.Duration) {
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
		p.opts.Logger.Warn("broker connections did not close in time", "err", context.DeadlineExceeded)
	}
}

// Publish accepts a record for sending. Acked receives seq once all in-sync replicas have it. Publish copies the
// record, so the caller may reuse it. Publish blocks while the in-flight buffer is full. With transactions, it also
// blocks while more bytes are unacknowledged than the brokers can be expected to take well within the transaction's
// timeout. Only one goroutine may call Publish.
//
// A [*poison.Poison] means that the record can never be accepted. It is not queued, and later records are unaffected.
// That error is returned only if no earlier record of the partition waits. Otherwise, or if the topic's metadata is
// stale, the record is queued and resolved in its turn; see Hooks.Judge and Hooks.Poisoned.
//
// The other errors are that of ctx and [ErrClosed], joined with the [*FatalError] that ended Run, if any. The record is
// then not accepted.
func (p *Publisher) Publish(ctx context.Context, rec *router.Record, seq uint64) error {
	bad, err := p.enqueue(ctx, rec, seq)
	if bad != nil {
		return p.opts.poisonOf(bad) // may read a file, so the lock must not be held
	}
	return err
}

// enqueue is the part of Publish that needs the lock. It returns a rejection of rec apart from other errors, because
// the error of a closed publisher can wrap the rejection of another record, such as a checkpoint.
func (p *Publisher) enqueue(ctx context.Context, rec *router.Record, seq uint64) (*PoisonError, error) {
	layout := layoutOf(rec)
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()

	if err := p.awaitRoomLocked(ctx, layout.size); err != nil {
		return nil, err
	}

	// A record that fails a check may be queued all the same, so that its dead letter cannot overtake the earlier
	// records of its key.
	tag := entryTag{seq: seq, origin: p.originIndexLocked(rec), txnNum: p.openTxn}
	if bad := p.acceptLocked(rec, layout, tag); bad != nil {
		return p.queueFailedCheckLocked(rec, layout, bad), nil
	}
	p.txn.countAcceptedLocked(layout.size)
	return nil, nil
}

// entryTag is what the publisher stores with a record besides its content.
type entryTag struct {
	seq    uint64 // the caller's sequence number, which is unrelated to Kafka's
	origin uint32 // an index into Publisher.origins, with replacementBit if that applies
	txnNum uint32 // the Kafka transaction to which the record belongs
}

// acceptLocked queues a record, even if the buffer is full. It does not queue a poison record but returns its error.
func (p *Publisher) acceptLocked(rec *router.Record, layout entryLayout, tag entryTag) *PoisonError {
	// Consecutive records often have the same topic. The second branch then makes only the cheap checks of checkAlways,
	// because the name is known to be valid.
	t := p.recentTopic
	if t == nil || t.name != rec.Topic {
		if reason, err := checkAlways(rec.Topic, layout.size, rec.TimestampMillis, rec.Partition); err != nil {
			return p.poisonOfRecordLocked(reason, err, rec, layout, tag.seq)
		}
		t = p.topicLocked(rec.Topic)
	} else if rec.TimestampMillis < 0 || rec.TimestampMillis > maxMillis || layout.size > encodeLimit ||
		rec.Partition < router.AnyPartition {
		reason, err := checkAlways(rec.Topic, layout.size, rec.TimestampMillis, rec.Partition)
		return p.poisonOfRecordLocked(reason, err, rec, layout, tag.seq)
	}

	// The partition cannot be chosen yet, as before the topic's first metadata. Publish must not wait for that, because
	// other topics would wait too.
	if !t.routable() {
		p.queueUnroutedLocked(t, rec, layout, tag)
		return nil
	}

	now := t.timeForCheck(rec.TimestampMillis)
	millis := t.timestampToSend(p.origins[tag.origin&^replacementBit].stamping, rec.TimestampMillis, now)
	if reason, err := t.check(rec.Key, layout.bodySize, millis, rec.Partition, now); err != nil {
		if t.fresh(time.Now()) {
			return p.poisonOfRecordLocked(reason, err, rec, layout, tag.seq)
		}

		// An operator may have raised the limit or added the partition since the metadata was read. The record is checked
		// again after a refresh, and later records wait behind it.
		t.checking = true
		p.queueUnroutedLocked(t, rec, layout, tag)
		p.scheduleRefreshLocked(t, 0)
		return nil
	}

	// The record is written straight into its partition's batch, so that Publish copies it only once.
	part := t.choosePartition(p.opts.partitioner, rec.OrderingKey(), rec.Partition, layout.size)
	dst := p.reserveLocked(part, tag.txnNum, layout.size, layout.bodySize, rec.TimestampMillis)
	layout.put(dst, rec, tag.seq, tag.origin)
	p.countAcceptedLocked(layout.size, tag.txnNum)
	p.flushOverdueLocked()
	return nil
}

// Flush sends the waiting records without letting their batches fill. Call it when no more records are at hand. It does
// not block.
func (p *Publisher) Flush() {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	p.flushAllLocked()
	if p.txn != nil {
		p.txn.flushLocked()
	}
}

// Drain sends all waiting records and returns once Acked has received them, except those of halted partitions.
// Poisoned has reported those by then. Its errors are that of ctx and [ErrClosed], joined with the [*FatalError] that
// ended Run, if any.
func (p *Publisher) Drain(ctx context.Context) error {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	p.progressWaiters++
	defer func() { p.progressWaiters-- }()

	p.flushAllLocked()
	for p.outstanding > p.haltedRecords || p.unreportedHalts > 0 {
		if err := p.awaitProgressLocked(ctx); err != nil {
			return err
		}
		p.flushAllLocked() // more records may have been queued during the wait
	}
	return nil
}

// awaitProgressLocked releases the lock until the next call of signalProgressLocked, or until Run stops. The caller
// must be counted in progressWaiters, and must check its condition again. If Run has already stopped, that is an error.
func (p *Publisher) awaitProgressLocked(ctx context.Context) error {
	if p.closed {
		return p.closedErrorLocked()
	}

	progressed := p.progressed
	p.unlockAndRunCallbacks()
	defer p.mu.Lock()
	select {
	case <-progressed:
	case <-ctx.Done():
		return ctx.Err()
	case <-p.ended:
	}
	return nil
}

// signalProgressLocked wakes the goroutines that wait in Drain or Commit.
func (p *Publisher) signalProgressLocked() {
	if p.progressWaiters > 0 {
		close(p.progressed)
		p.progressed = make(chan struct{})
	}
}

// unlockAndRunCallbacks releases the lock, and then handles the losses and poison records that were found while it was
// held. That can call Hooks.Lost, Judge, Acked and Poisoned, and can take the lock again.
func (p *Publisher) unlockAndRunCallbacks() { p.resolvePoison(p.unlockAndTakePoisons()) }

// unlockAndTakePoisons releases the lock and reports any losses to Hooks.Lost. It returns the poison records that
// were found while the lock was held, which the caller must pass to resolvePoison.
func (p *Publisher) unlockAndTakePoisons() []poisonHead {
	if p.losses != nil {
		return p.unlockAndReportLosses()
	}
	poisons := p.poisons
	p.poisons = nil
	p.mu.Unlock()
	return poisons
}

// closedErrorLocked returns the error of Publish and Drain once Run has ended. It includes the cause, because their
// callers may see it before Run returns.
func (p *Publisher) closedErrorLocked() error {
	if p.fatal != nil {
		return sinkError(fmt.Errorf("%w: %w", ErrClosed, p.fatal))
	}
	return ErrClosed
}

// awaitRoomLocked blocks until the buffer has room for n bytes and, with transactions, until the pacer admits them. It
// releases the lock while it waits.
func (p *Publisher) awaitRoomLocked(ctx context.Context, n int) error {
	for {
		if p.closed {
			return p.closedErrorLocked()
		}

		// An empty buffer accepts any record. Otherwise a record that is larger than the buffer would wait forever.
		fits := p.chunks.used+int64(n) <= p.opts.Window && (p.txn == nil || p.txn.admitsLocked(n))
		if fits || p.chunks.used == 0 {
			return nil
		}

		// Room comes from acknowledgements, so no record may go on waiting for its batch to fill.
		p.flushAllLocked()
		p.roomWanted = n
		p.unlockAndRunCallbacks()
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
		p.roomWanted = 0
		if err != nil {
			return err
		}
	}
}

// wakePublishLocked wakes a Publish that waits for room, if enough of the buffer is free.
func (p *Publisher) wakePublishLocked() {
	if p.roomWanted == 0 {
		return
	}

	free := p.opts.Window - p.chunks.used
	if p.chunks.used > 0 && free < int64(p.roomWanted) {
		return
	}

	// Once it is woken, the caller publishes until the buffer is full again. While a response is about to free more,
	// waking the caller for a few records is not worth it. But the threshold must stay small: on a single processor, the
	// responses wait while the caller fills the free space.
	if free < p.opts.Window/32 && p.expectsResponseLocked() {
		return
	}
	async.Notify(p.room)
}

// expectsResponseLocked reports whether a response that frees memory is expected soon. Requests on a slowConn do not
// count, because they wait for replicas.
func (p *Publisher) expectsResponseLocked() bool {
	for _, n := range p.nodes {
		if s := n.senders[mainConn]; s != nil && len(s.requests) > 0 {
			return true
		}
	}
	return false
}

// topicLocked returns a topic's state, and makes it the recentTopic. For a new topic it requests metadata.
func (p *Publisher) topicLocked(name string) *topic {
	t := p.topics[name]
	if t == nil {
		t = &topic{name: name, metrics: p.metrics.topic(name)}
		p.topics[name] = t
		p.scheduleRefreshLocked(t, 0)
	}
	p.recentTopic = t
	return t
}

// origin is the table and the rule from which a record comes, with the options that depend on the rule.
type origin struct {
	table       string
	rule        int32
	letterTopic string // the dead-letter topic that parks its keys, or empty

	stamping Stamping // see Options.Stamping
}

// originIndexLocked returns the index of a record's origin in p.origins, and adds the origin if it is new.
func (p *Publisher) originIndexLocked(rec *router.Record) uint32 {
	if i := p.recentOrigin; int(i) < len(p.origins) && p.origins[i].table == rec.Table && p.origins[i].rule == rec.Rule {
		return i
	}

	o := origin{table: rec.Table, rule: rec.Rule}
	i, ok := p.originIndexes[o]
	if !ok {
		i = uint32(len(p.origins))
		// The key is stored before the rule's options are filled in, because the lookup above does not have them.
		p.originIndexes[o] = i
		if p.parking != nil {
			o.letterTopic = p.parking.opts.Topic(rec.Rule)
		}
		if p.opts.Stamping != nil {
			o.stamping = p.opts.Stamping(rec.Table, rec.Rule)
		}
		p.renewsAll = p.renewsAll || o.stamping == RenewAll
		p.origins = append(p.origins, o)
	}
	p.recentOrigin = i
	return i
}

// countAcceptedLocked counts a record as outstanding. size is that of its entry.
func (p *Publisher) countAcceptedLocked(size int, txnNum uint32) {
	p.outstanding++
	p.outstandingByTxn[txnNum&1]++
	p.acceptedBytes += int64(size)
}

// countDoneLocked counts n records of a transaction as acknowledged or dropped.
func (p *Publisher) countDoneLocked(n int, txnNum uint32) {
	p.outstanding -= n
	p.outstandingByTxn[txnNum&1] -= n
}
