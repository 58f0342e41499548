package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"outbox-relay/internal/kafka/txn"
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
	// noTxn is a transaction number that no record has.
	noTxn = math.MaxUint32

	addRetryMin = 100 * time.Millisecond
	addRetryMax = 5 * time.Second

	stopTimeout = 700 * time.Millisecond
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

// transaction is the transactional state of a [Publisher].
//
// New records join transaction p.txnNum, and only those of p.sending are sent. The two are equal except between Cut,
// which starts the next transaction, and the return of Commit.
type transaction struct {
	p           *Publisher
	coordinator *txn.Coordinator
	id          string
	wake        chan struct{}
	due         chan struct{}

	// Guarded by the Publisher's lock.
	joining  []*partition // waiting to join the transaction
	added    uint32       // the last transaction that any partition joined
	records  int          // accepted since the last Cut
	bytes    int
	openedAt time.Time // when the first of them was accepted
	cutAt    time.Time // openedAt of the transaction that was cut
	flushed  bool      // Flush was called after some of them
	signaled bool      // due was signaled since the last Cut
	lost     error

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
// large or old. It requires Options.Coordinator.
func (p *Publisher) Due() <-chan struct{} { return p.txn.due }

// Cut adds rec, the checkpoint, to the open transaction and starts the next one. The records published before Cut and
// rec become visible together or not at all; Commit returns nil once they are. Later records are sent only after that.
//
// Cut does not block. It must not run concurrently with Publish, and each Cut is followed by one Commit on the same
// goroutine. It fails if rec is poison or the previous transaction is not committed.
func (p *Publisher) Cut(rec *router.Record) error {
	p.mu.Lock()
	defer p.unlock()
	if p.txnNum != p.sending && p.sending != noTxn {
		return errors.New("kafka: the previous transaction is not committed")
	}
	if bad := p.accept(rec, shapeOf(rec), mark{0, p.origin(rec), p.txnNum}); bad != nil {
		return bad
	}
	p.recent.own = true
	p.txn.pacer.pending += int64(shapeOf(rec).size)
	p.txnNum++
	t := p.txn
	t.cutAt = t.openedAt
	if t.records == 0 {
		t.cutAt = time.Now()
	}
	t.records = 0
	t.bytes = 0
	t.flushed = false
	t.signaled = false
	t.committing = false
	p.flushAll()
	return nil
}

// Commit waits until the transaction that was cut is in the log, and commits it. On Kafka 4.3 and later it also waits
// for the markers. After an error of ctx the outcome is unknown. Any other error means that the publisher has ended,
// and wraps the [*FatalError] that ended it.
func (p *Publisher) Commit(ctx context.Context) error {
	if err := p.awaitAcked(ctx); err != nil {
		return err
	}
	p.o.Step(StepComplete)
	epochs := p.txn.epochs()
	commit := func(ctx context.Context) error {
		return txn.CommitAndConfirm(ctx, p.txn.coordinator, epochs, p.txn.unsettled)
	}
	if err := p.txn.retryRefused(ctx, commit); err != nil {
		if ctx.Err() != nil {
			return err
		}
		p.mu.Lock()
		defer p.unlock()
		p.collectLosses()
		p.die(&FatalError{Err: err})
		return p.endError()
	}
	p.o.Step(StepCommitted)
	p.observeCommit()
	p.mu.Lock()
	defer p.unlock()
	if p.txn.lost == nil {
		p.sending = p.txnNum
	}
	if now := p.txn.coordinator.Producer(); now.ID != p.producer || now.Epoch != p.epoch {
		p.renumber(now)
	}
	for _, t := range p.topics {
		if t.records > 0 {
			t.metrics.records.Add(float64(t.records))
			t.metrics.bytes.Add(float64(t.bytes))
			t.records, t.bytes = 0, 0
		}
		for _, part := range t.parts {
			if part.markerWait {
				part.markerWait = false
				p.recovered(part)
			}
			p.kick(part)
		}
	}
	p.txn.signalDue()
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
			if part.added == p.txnNum-1 {
				epochs[txn.Partition{Topic: name, Index: part.index}] = part.leaderEpoch
			}
		}
	}
	return epochs
}

// unsettled refreshes the partitions whose leader changed around a commit, and stalls those that the commit waits for.
func (t *transaction) unsettled(changed, leaderless []txn.Partition) {
	p := t.p
	p.mu.Lock()
	defer p.unlock()
	for _, x := range changed {
		p.scheduleRefresh(p.topics[x.Topic], 0)
	}
	for _, x := range leaderless {
		part := p.topics[x.Topic].parts[x.Index]
		part.markerWait = true
		p.failed(fmt.Errorf("%s partition %d has no leader to take a commit marker", x.Topic, x.Index))
		p.stallPart(part, StallNoLeader, time.Now())
	}
}

// renumber switches to a new epoch, in which all sequences start at 0. Nothing is in flight.
func (p *Publisher) renumber(now txn.Producer) {
	p.producer, p.epoch = now.ID, now.Epoch
	for _, t := range p.topics {
		for _, part := range t.parts {
			part.pid = noProducer
		}
	}
}

// awaitAcked waits until every record of the transaction that was cut is acknowledged.
func (p *Publisher) awaitAcked(ctx context.Context) error {
	p.mu.Lock()
	defer p.unlock()
	p.txn.committing = true
	p.drains++
	defer func() { p.drains-- }()
	for p.sending == noTxn || p.left[p.sending&1] > 0 {
		if p.closed {
			return p.endError()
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
			return err
		}
	}
	return nil
}

// join asks for a partition to be added to the transaction.
func (p *Publisher) join(part *partition) {
	if part.adding || !part.sendable() {
		return
	}
	part.adding = true
	p.txn.joining = append(p.txn.joining, part)
	p.txn.notify()
}

// failTxn abandons a transaction that cannot continue. Nothing more is sent.
func (p *Publisher) failTxn(err error) {
	if p.txn.lost == nil {
		p.txn.lost = err
		p.sending = noTxn
		p.txn.notify()
	}
}

// abortOnStop takes a new epoch when the publisher stops, if that is quick. This aborts an open transaction, which
// would block consumers until its timeout. Where markers can be dropped, it also shows the next start that the last
// commit is confirmed.
func (t *transaction) abortOnStop() {
	p := t.p
	p.mu.Lock()
	used, open := p.fatal == nil && t.lost == nil && t.added > 0, t.added == p.sending
	p.unlock()
	if !used || !open && !txn.DropsMarkers(t.coordinator) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	_, _ = t.coordinator.Abort(ctx) // otherwise the next instance or the timeout aborts it
}

func (t *transaction) notify() { async.Notify(t.wake) }

// run takes a producer epoch and then adds partitions until ctx ends or the transaction is lost.
func (t *transaction) run(ctx context.Context) {
	defer txn.RequireOwnership(t.coordinator, t.p.o.Allowed)()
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
		if !t.work(ctx) {
			return
		}
	}
}

// begin takes a new epoch, so that all sequences start at 0 whoever used the previous one.
func (t *transaction) begin(ctx context.Context) bool {
	p := t.p
	for failures := 0; ; failures++ {
		producer, err := t.coordinator.Abort(ctx)
		p.mu.Lock()
		if err == nil {
			p.producer, p.epoch, p.noProducerID = producer.ID, producer.Epoch, nil
			p.unlock()
			return true
		}
		p.noProducerID = err
		refused := t.refused(ctx, err)
		p.unlock()
		if !refused || !t.pause(ctx, failures) {
			return false
		}
	}
}

// refused records an error and reports whether to retry the call, because an operator can grant an ACL, change a
// setting or create a topic. Any other error ends the publisher.
func (t *transaction) refused(ctx context.Context, err error) bool {
	t.p.failed(err)
	var e *txn.Error
	if errors.As(err, &e) && (e.Refused() || e.Missing()) {
		t.p.metrics.errors[classConfiguration].Inc()
		return true
	}
	if ctx.Err() == nil {
		t.p.die(&FatalError{Err: err})
	}
	return false
}

// retryRefused repeats a call for as long as it is refused for a reason that an operator can fix.
func (t *transaction) retryRefused(ctx context.Context, call func(context.Context) error) error {
	for failures := 0; ; failures++ {
		err := call(ctx)
		var e *txn.Error
		if !errors.As(err, &e) || !e.Refused() {
			return err
		}
		t.p.mu.Lock()
		t.refused(ctx, err)
		t.p.unlock()
		if !t.pause(ctx, failures) {
			return err
		}
	}
}

func isMissing(err error) bool {
	var e *txn.Error
	return errors.As(err, &e) && e.Missing()
}

// pause backs off before a refused call is repeated. It returns false if ctx ends.
func (t *transaction) pause(ctx context.Context, failures int) bool {
	return backoff.Sleep(ctx, backoff.Delay(failures+1, addRetryMin, addRetryMax)) == nil
}

// work adds the waiting partitions to the transaction. It returns false if run should end.
func (t *transaction) work(ctx context.Context) bool {
	p := t.p
	for failures := 0; ; failures++ {
		p.mu.Lock()
		lost, joining, txnNum := t.lost, t.joining, p.sending
		if lost == nil {
			t.joining = nil
		}
		p.unlock()
		if lost != nil {
			p.settleGaps(ctx)
			t.abort(ctx, lost)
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
			p.o.Step(StepAdded)
		}
		p.mu.Lock()
		refused := err != nil && t.refused(ctx, err)
		gone := isMissing(err)
		now := time.Now()
		for _, part := range joining {
			switch {
			case gone: // metadata will show whether the topic returns, and with which partitions
				p.scheduleRefresh(part.topic, 0)
			case refused:
				p.stallPart(part, StallNotAuthorized, now)
			case err == nil: // otherwise the transaction is lost
				part.adding, part.added = false, txnNum // txnNum is still current, since these partitions hold its records
				p.kick(part)
			}
		}
		if err == nil {
			t.added = txnNum
		}
		if refused {
			t.joining = append(t.joining, joining...)
		}
		p.unlock()
		if err != nil && (!refused || !t.pause(ctx, failures)) {
			return false
		}
	}
}

// abort aborts a lost transaction, which also shows whether the producer was fenced, and ends the publisher.
func (t *transaction) abort(ctx context.Context, lost error) {
	err := t.retryRefused(ctx, func(ctx context.Context) error { _, err := t.coordinator.Abort(ctx); return err })
	if ctx.Err() != nil {
		return
	}
	if err == nil {
		err = fmt.Errorf("%w (%w)", txn.ErrAborted, lost)
	}
	t.p.mu.Lock()
	defer t.p.unlock()
	t.p.failed(err)
	t.p.die(&FatalError{Err: err})
}

// grew counts a record in the open transaction.
func (t *transaction) grew(size int) {
	if t == nil {
		return
	}
	t.records++
	t.bytes += size
	// Skipped records are never acknowledged; the memory in use bounds the error.
	t.pacer.pending = min(t.pacer.pending+int64(size), t.p.chunks.used)
	if t.records == 1 {
		t.openedAt = time.Now()
		t.pacer.advance(t.openedAt, 0)
		t.p.clock.arm(t.openedAt.Add(t.maxAge()))
	}
	if t.records >= maxTxnRecords || t.bytes >= maxTxnBytes {
		t.signalDue()
	}
}

// flush makes the open transaction due if it has records.
func (t *transaction) flush() {
	if t.records > 0 {
		t.flushed = true
		t.signalDue()
	}
}

// maxAge returns how long a transaction accepts records.
func (t *transaction) maxAge() time.Duration {
	return min(maxTxnAge, t.coordinator.Timeout()/4)
}

// age signals that the open transaction is due if it is old. It returns when to check again, or zero.
func (t *transaction) age(now time.Time) time.Time {
	if t.records == 0 || t.signaled {
		return time.Time{}
	}
	if at := t.openedAt.Add(t.maxAge()); now.Before(at) {
		return at
	}
	t.signalDue()
	return time.Time{}
}

// signalDue notifies Due if the open transaction is due and the previous one is committed.
func (t *transaction) signalDue() {
	p := t.p
	if t.signaled || t.records == 0 || p.txnNum != p.sending {
		return
	}
	if !t.flushed && t.records < maxTxnRecords && t.bytes < maxTxnBytes && time.Since(t.openedAt) < t.maxAge() {
		return
	}
	t.signaled = true
	async.Notify(t.due)
}

// uncommitted counts the records that are acknowledged but not committed.
func (t *transaction) uncommitted() (n int) {
	if t == nil {
		return 0
	}
	for _, topic := range t.p.topics {
		n += topic.records
	}
	return n
}

// oldest returns how long the oldest record has waited for its commit.
func (t *transaction) oldest(now time.Time) time.Duration {
	switch {
	case t == nil:
		return 0
	case t.p.txnNum != t.p.sending:
		return now.Sub(t.cutAt)
	case t.records > 0:
		return now.Sub(t.openedAt)
	}
	return 0
}
