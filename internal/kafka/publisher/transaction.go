package publisher

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

const (
	// maxTxnRecords and maxTxnBytes bound a transaction in a backlog. They are large enough to amortize its fixed cost of
	// about 50 ms. They do not affect memory, which is freed at each acknowledgement.
	maxTxnRecords = 150_000
	maxTxnBytes   = 64 << 20
	// maxTxnAge is how long a transaction accepts records while they arrive without a pause.
	maxTxnAge = time.Second
	// noTxn is a transaction number that no record has. Setting Publisher.sendingTxn to it stops all sending.
	noTxn = math.MaxUint32

	addRetryMin = 100 * time.Millisecond
	addRetryMax = 5 * time.Second

	stopTimeout = 700 * time.Millisecond // of abortOnStop; shorter than Run's wait for its goroutines
)

// The stages of a transaction, for Options.Step.
const (
	StepAdded        = "txn-added"        // partitions have joined, and none of their records is sent
	StepAcknowledged = "txn-acknowledged" // some of the records are in the log
	StepComplete     = "txn-complete"     // all records and the checkpoint are in the log, uncommitted
	StepCommitted    = "txn-committed"    // the commit is stored, and the publisher has not acted on it
)

// errUnknownOutcome aborts a transaction whose sequence numbers are no longer known.
var errUnknownOutcome = errors.New("a batch was refused after an attempt with an unknown outcome")

// Transactional is a [Publisher] that delivers exactly once: each Kafka transaction holds records and the checkpoint
// after them. The records become visible to read_committed consumers at the commit, and Hooks.Acked is not called.
//
// It is a type of its own because the relay chooses exactly-once for any sink that implements [sink.Transactional].
type Transactional struct {
	*Publisher

	name  string // the relay's name, from which the key of the checkpoint's record is made
	topic string // the checkpoint topic
}

var _ sink.Transactional = (*Transactional)(nil)

// NewTransactional is like [New]. o.Coordinator must come from the session's [kafkastore.Store], and name and topic
// are that store's relay name and checkpoint topic.
func NewTransactional(o Options, hooks sink.Hooks, name, topic string) (*Transactional, error) {
	p, err := New(o, hooks)
	if err != nil {
		return nil, err
	}
	return &Transactional{Publisher: p, name: name, topic: topic}, nil
}

// transaction is the transactional state of a [Publisher]. Its goroutine, run, takes the first epoch, adds partitions
// to each Kafka transaction, and aborts a transaction that has failed. Commit runs in the caller's goroutine.
//
// New records join transaction p.openTxn, and only those of p.sendingTxn are sent. The two are equal except between Cut
// and the return of Commit. For example, Cut adds the checkpoint to transaction 7 and opens transaction 8. Publish can
// then queue records for 8 while Commit waits for 7, but none of them is sent until 7 is committed.
type transaction struct {
	p           *Publisher
	coordinator *txn.Coordinator
	id          string
	wake        chan struct{} // wakes run
	due         chan struct{} // see Transactional.Due

	// Publisher.mu guards the remaining fields.
	joining    []*partition // the partitions that wait to join the transaction
	lastJoined uint32       // the last transaction that any partition joined
	records    int          // accepted since the last Cut
	bytes      int
	openedAt   time.Time // when the first of them was accepted
	cutAt      time.Time // openedAt of the transaction that was cut
	flushed    bool      // Flush was called after some of them
	signaled   bool      // due was signaled since the last Cut
	failure    error     // why the transaction must be aborted, or nil

	pacer      pacer
	committing bool // Commit was called since the last Cut
}

func newTransaction(p *Publisher, c *txn.Coordinator) *transaction {
	return &transaction{
		p: p, coordinator: c, id: c.ID(), pacer: newPacer(c.Timeout()),
		wake: make(chan struct{}, 1), due: make(chan struct{}, 1),
	}
}

// Due returns a channel that receives when the open transaction should be cut: it has records and was flushed, or it is
// large or old.
func (t *Transactional) Due() <-chan struct{} { return t.txn.due }

// Cut ends the open transaction: it adds the checkpoint c to that transaction and starts the next one. The records
// published before Cut and c become visible together or not at all; Commit returns nil once they are. Later records
// are sent only after that.
//
// Cut does not block. It must not run concurrently with Publish, and each Cut is followed by one Commit on the same
// goroutine. It fails if Kafka can never accept the checkpoint, or if the previous transaction is not committed.
func (t *Transactional) Cut(c *checkpoint.Checkpoint) error {
	value, err := checkpoint.Marshal(c)
	if err != nil {
		return err
	}

	// This is the record that the store itself would write, so the store's Load finds it.
	return t.cut(&router.Record{
		Topic: t.topic, Partition: 0, Key: kafkastore.Key(t.name), Value: value, TimestampMillis: time.Now().UnixMilli(),
	})
}

// cut ends the open transaction with rec, the record of its checkpoint.
func (p *Publisher) cut(rec *router.Record) error {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()

	// If the transaction has failed, Cut still succeeds, and Commit returns the cause.
	if p.openTxn != p.sendingTxn && p.sendingTxn != noTxn {
		return errors.New("kafka: the previous transaction is not committed")
	}

	// The checkpoint does not wait for room in the buffer, because Cut must not block.
	tag := entryTag{origin: p.originIndexLocked(rec), txnNum: p.openTxn}
	if bad := p.acceptLocked(rec, layoutOf(rec), tag); bad != nil {
		return bad
	}
	p.recentTopic.isCheckpoint = true                // acceptLocked has just looked up rec's topic
	p.txn.pacer.pending += int64(layoutOf(rec).size) // its acknowledgement will subtract these bytes

	p.openTxn++
	t := p.txn
	t.cutAt = t.openedAt
	if t.records == 0 {
		t.cutAt = time.Now()
	}
	t.records, t.bytes = 0, 0
	t.flushed, t.signaled, t.committing = false, false, false
	p.flushAllLocked()
	return nil
}

// Commit waits until the transaction that was cut is in the log, and commits it. On Kafka 4.3 and later it also waits
// for the markers. After an error of ctx the outcome is unknown. Any other error means that the publisher has ended,
// and wraps the [*FatalError] that ended it.
func (t *Transactional) Commit(ctx context.Context) error {
	p := t.Publisher
	if err := p.awaitAcked(ctx); err != nil {
		return err
	}
	p.opts.Step(StepComplete)

	epochs := p.txn.epochs()
	commit := func(ctx context.Context) error {
		return p.txn.coordinator.CommitAndConfirm(ctx, epochs, p.txn.noteLeaderChanges)
	}
	if err := p.txn.retryRefused(ctx, commit); err != nil {
		if ctx.Err() != nil {
			return sinkError(err)
		}

		p.mu.Lock()
		defer p.unlockAndRunCallbacks()
		p.collectLossesLocked()
		p.stopWithErrorLocked(&FatalError{Err: err})
		return p.closedErrorLocked()
	}
	p.opts.Step(StepCommitted)
	p.observeCommit()

	// The next transaction may be sent, unless a failure has stopped all sending in the meantime.
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	if p.txn.failure == nil {
		p.sendingTxn = p.openTxn
	}
	// The coordinator may have taken a new epoch during the commit, as it does after a lost EndTxn response.
	if producer := p.txn.coordinator.Producer(); producer.ID != p.producerID || producer.Epoch != p.epoch {
		p.adoptProducerLocked(producer)
	}

	for _, topic := range p.topics {
		if topic.uncommittedRecords > 0 {
			topic.metrics.records.Add(float64(topic.uncommittedRecords))
			topic.metrics.bytes.Add(float64(topic.uncommittedBytes))
			topic.uncommittedRecords, topic.uncommittedBytes = 0, 0
		}
		for _, part := range topic.parts {
			if part.awaitsMarker {
				part.awaitsMarker = false
				p.markRecoveredLocked(part)
			}
			p.advanceLocked(part)
		}
	}
	// The next transaction may have become due during this commit, when that could not be signaled.
	p.txn.signalDueLocked()
	return nil
}

// epochs returns the leader epochs of the partitions in the transaction that was cut.
func (t *transaction) epochs() txn.Epochs {
	p := t.p
	p.mu.Lock()
	defer p.mu.Unlock()

	epochs := txn.Epochs{}
	for name, topic := range p.topics {
		for _, part := range topic.parts {
			if part.joinedTxn == p.openTxn-1 {
				epochs[txn.Partition{Topic: name, Index: part.index}] = part.leaderEpoch
			}
		}
	}
	return epochs
}

// noteLeaderChanges refreshes the partitions whose leader changed around a commit, and stalls those that the commit
// waits for.
func (t *transaction) noteLeaderChanges(changed, leaderless []txn.Partition) {
	p := t.p
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()

	for _, id := range changed {
		p.scheduleRefreshLocked(p.topics[id.Topic], 0)
	}
	for _, id := range leaderless {
		part := p.topics[id.Topic].parts[id.Index]
		part.awaitsMarker = true
		p.noteErrorLocked(fmt.Errorf("%s partition %d has no leader to take a commit marker", id.Topic, id.Index))
		p.stallPartitionLocked(part, StallNoLeader, time.Now())
	}
}

// adoptProducerLocked switches all partitions to a new producer id or epoch, in which their sequences start at 0.
// Nothing may be in flight.
func (p *Publisher) adoptProducerLocked(producer txn.Producer) {
	p.producerID, p.epoch = producer.ID, producer.Epoch
	for _, t := range p.topics {
		for _, part := range t.parts {
			part.producerID = noProducer
		}
	}
}

// awaitAcked waits until every record of the transaction that was cut is acknowledged.
func (p *Publisher) awaitAcked(ctx context.Context) error {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	p.txn.committing = true
	p.progressWaiters++
	defer func() { p.progressWaiters-- }()

	// A failed transaction must never be committed. The wait then ends with an error, when the abort has stopped Run.
	for p.sendingTxn == noTxn || p.outstandingByTxn[p.sendingTxn&1] > 0 {
		if err := p.awaitProgressLocked(ctx); err != nil {
			return err
		}
	}
	return nil
}

// joinTxnLocked asks run to add a partition to the transaction, once the partition has something to send.
func (p *Publisher) joinTxnLocked(part *partition) {
	if part.joining || !part.sendable() {
		return
	}
	part.joining = true
	p.txn.joining = append(p.txn.joining, part)
	p.txn.notify()
}

// failTxnLocked stops all sending, and asks run to abort the transaction and end the publisher.
func (p *Publisher) failTxnLocked(err error) {
	if p.txn.failure == nil {
		p.txn.failure = err
		p.sendingTxn = noTxn
		p.txn.notify()
	}
}

// abortOnStop takes a new epoch when the publisher stops, if that is quick. This aborts an open transaction, which
// would otherwise block consumers until its timeout. On brokers that can drop commit markers, the new epoch also shows
// the next start that the last commit was confirmed.
func (t *transaction) abortOnStop() {
	p := t.p
	p.mu.Lock()
	failed := p.fatal != nil || t.failure != nil
	used, open := t.lastJoined > 0, t.lastJoined == p.sendingTxn
	p.unlockAndRunCallbacks()
	if failed || !used {
		return
	}
	if !open && !t.coordinator.DropsMarkers() {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	_, _ = t.coordinator.Abort(ctx) // otherwise the next instance or the timeout aborts it
}

func (t *transaction) notify() { async.Notify(t.wake) }

// run takes a producer epoch, and then adds partitions until ctx ends or the transaction fails.
func (t *transaction) run(ctx context.Context) {
	defer t.coordinator.RequireOwnership(t.p.opts.Allowed)() // a new epoch must not fence this instance's successor
	defer t.abortOnStop()

	if !t.begin(ctx) {
		return
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.wake:
		}
		if !t.addPartitions(ctx) {
			return
		}
	}
}

// begin takes a new epoch, so that all sequences start at 0 whoever used the previous one. It returns false if run
// should end.
func (t *transaction) begin(ctx context.Context) bool {
	p := t.p
	for failures := 0; ; failures++ {
		producer, err := t.coordinator.Abort(ctx) // Abort takes a new epoch, even if no transaction is open
		p.mu.Lock()
		if err == nil {
			p.producerID, p.epoch, p.producerIDErr = producer.ID, producer.Epoch, nil
			p.unlockAndRunCallbacks()
			return true
		}
		p.producerIDErr = err
		retry := t.noteFailureLocked(ctx, err)
		p.unlockAndRunCallbacks()
		if !retry || !t.backOff(ctx, failures) {
			return false
		}
	}
}

// noteFailureLocked records the error of a call to the coordinator, and reports whether to retry the call. It does so
// if an operator can resolve the error by granting an ACL, changing a setting or creating a topic. Any other error ends
// the publisher.
func (t *transaction) noteFailureLocked(ctx context.Context, err error) bool {
	t.p.noteErrorLocked(err)
	if e, ok := errors.AsType[*txn.Error](err); ok && (e.Refused() || e.Missing()) {
		t.p.metrics.errors[classConfiguration].Inc()
		return true
	}
	if ctx.Err() == nil {
		t.p.stopWithErrorLocked(&FatalError{Err: err})
	}
	return false
}

// retryRefused repeats a call for as long as it is refused for a reason that an operator can fix.
func (t *transaction) retryRefused(ctx context.Context, call func(context.Context) error) error {
	for failures := 0; ; failures++ {
		err := call(ctx)
		if e, ok := errors.AsType[*txn.Error](err); !ok || !e.Refused() {
			return err
		}
		t.p.mu.Lock()
		t.noteFailureLocked(ctx, err)
		t.p.unlockAndRunCallbacks()
		if !t.backOff(ctx, failures) {
			return err
		}
	}
}

func isMissing(err error) bool {
	var e *txn.Error
	return errors.As(err, &e) && e.Missing()
}

// backOff backs off before a refused call is repeated. It returns false if ctx ends.
func (t *transaction) backOff(ctx context.Context, failures int) bool {
	return backoff.Sleep(ctx, backoff.Delay(failures+1, addRetryMin, addRetryMax)) == nil
}

// addPartitions adds the waiting partitions to the transaction, or aborts the transaction if it has failed. It returns
// false if run should end.
func (t *transaction) addPartitions(ctx context.Context) bool {
	p := t.p
	for failures := 0; ; failures++ {
		p.mu.Lock()
		failure, joining, txnNum := t.failure, t.joining, p.sendingTxn
		if failure == nil {
			t.joining = nil
		}
		p.unlockAndRunCallbacks()

		if failure != nil {
			p.checkSequenceGaps(ctx)
			t.abort(ctx, failure)
			return false
		}
		if len(joining) == 0 {
			return true
		}

		partitions := make(map[string][]int32)
		for _, part := range joining {
			partitions[part.topic.name] = append(partitions[part.topic.name], part.index)
		}
		err := t.coordinator.Add(ctx, partitions)
		if err == nil {
			p.opts.Step(StepAdded)
		}

		p.mu.Lock()
		retry := err != nil && t.noteFailureLocked(ctx, err)
		gone := isMissing(err)
		now := time.Now()
		for _, part := range joining {
			switch {
			case gone: // metadata will show whether the topic returns, and with which partitions
				p.scheduleRefreshLocked(part.topic, 0)
			case retry:
				p.stallPartitionLocked(part, StallNotAuthorized, now)
			case err == nil: // any other error has ended the publisher
				// txnNum cannot have been committed during the call, because Commit waits for these partitions' records.
				part.joining, part.joinedTxn = false, txnNum
				p.advanceLocked(part)
			}
		}
		if err == nil {
			t.lastJoined = txnNum
		}
		if retry {
			t.joining = append(t.joining, joining...)
		}
		p.unlockAndRunCallbacks()

		if err == nil {
			continue // more partitions may have asked to join meanwhile
		}
		if !retry || !t.backOff(ctx, failures) {
			return false
		}
	}
}

// abort aborts a failed transaction and ends the publisher. The abort also shows whether the producer was fenced, in
// which case that error is reported instead of the failure.
func (t *transaction) abort(ctx context.Context, failure error) {
	err := t.retryRefused(ctx, func(ctx context.Context) error { _, err := t.coordinator.Abort(ctx); return err })
	if ctx.Err() != nil {
		return
	}
	if err == nil {
		err = fmt.Errorf("%w (%w)", txn.ErrAborted, failure)
	}

	t.p.mu.Lock()
	defer t.p.unlockAndRunCallbacks()
	t.p.noteErrorLocked(err)
	t.p.stopWithErrorLocked(&FatalError{Err: err})
}

// countAcceptedLocked counts a record in the open transaction. It does nothing if t is nil.
func (t *transaction) countAcceptedLocked(size int) {
	if t == nil {
		return
	}

	t.records++
	t.bytes += size
	// A dropped record is never acknowledged, so its bytes would stay pending. The memory in use bounds that error.
	t.pacer.pending = min(t.pacer.pending+int64(size), t.p.chunks.used)

	if t.records == 1 {
		t.openedAt = time.Now()
		t.pacer.addAcked(t.openedAt, 0) // lets the measured rate decay over the time without records
		t.p.clock.arm(t.openedAt.Add(t.maxAge()))
	}
	if t.records >= maxTxnRecords || t.bytes >= maxTxnBytes {
		t.signalDueLocked()
	}
}

// flushLocked makes the open transaction due if it has records.
func (t *transaction) flushLocked() {
	if t.records > 0 {
		t.flushed = true
		t.signalDueLocked()
	}
}

// maxAge returns how long a transaction accepts records.
func (t *transaction) maxAge() time.Duration {
	return min(maxTxnAge, t.coordinator.Timeout()/4)
}

// checkAgeLocked signals that the open transaction is due if it is old. It returns when to check again, or zero.
func (t *transaction) checkAgeLocked(now time.Time) time.Time {
	if t.records == 0 || t.signaled {
		return time.Time{}
	}
	if at := t.openedAt.Add(t.maxAge()); now.Before(at) {
		return at
	}
	t.signalDueLocked()
	return time.Time{}
}

// signalDueLocked notifies Due if the open transaction is due and the previous one is committed.
func (t *transaction) signalDueLocked() {
	p := t.p
	if t.signaled || t.records == 0 || p.openTxn != p.sendingTxn {
		return
	}
	full := t.records >= maxTxnRecords || t.bytes >= maxTxnBytes
	if t.flushed || full || time.Since(t.openedAt) >= t.maxAge() {
		t.signaled = true
		async.Notify(t.due)
	}
}

// uncommittedLocked counts the records that are acknowledged but not committed. t may be nil.
func (t *transaction) uncommittedLocked() (n int) {
	if t == nil {
		return 0
	}
	for _, topic := range t.p.topics {
		n += topic.uncommittedRecords
	}
	return n
}

// oldestAgeLocked returns how long the oldest record has waited for its commit. t may be nil.
func (t *transaction) oldestAgeLocked(now time.Time) time.Duration {
	switch {
	case t == nil:
		return 0
	case t.p.openTxn != t.p.sendingTxn:
		return now.Sub(t.cutAt)
	case t.records > 0:
		return now.Sub(t.openedAt)
	}
	return 0
}
