package relay

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/spool"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// Records for a stalled topic would fill the in-flight buffer of the sink (the Kafka publisher) and stop all other
// topics. This file puts a holdingSink between the pump and that sink, which sets such records aside in the spool.
//
// A hold.Holder keeps one queue in the spool for each stalled partition. While a partition is stalled or its queue is
// not empty, the partition's new records join the queue, so each key stays in order. To "release" a record is to move
// it from the front of its queue to the sink. Two goroutines release records: runEncoder for queues with records that
// have yet to be encoded with their schema, and runReleaser for all other queues.
//
// A held record gets a new sequence number from the hold.Ledger, and the tracker treats the old number as acknowledged.
// A long stall therefore cannot fill the tracker. The Ledger keeps the checkpoint before the record until Kafka
// acknowledges the new number.

// Isolation holds the settings that let the relay publish other topics while some topics are stalled. The daemon builds
// it from its configuration.
type Isolation struct {
	hold.Limits

	// Spool is the most disk space, in bytes, that held rows and open transactions may use together.
	Spool int64
	// Rules is a fingerprint of all settings that decide a row's topic, and whether the row is published.
	Rules string
	// DeadLetterTopics are never spooled, because the sink itself keeps dead letters in order.
	DeadLetterTopics []string
	// Encoder is a second instance of Options.Encoder, for the held records whose schema was unavailable. An Encoder
	// serves only one goroutine, and the pump uses the first instance.
	Encoder sink.Encoder
	// Router is a second instance of Options.Router. The marker routes rows with it to find out again which rows failed.
	// It may be nil.
	Router *router.Router
}

// rulesFingerprint returns Isolation.Rules, or "" without isolation.
func (o *Options) rulesFingerprint() string {
	if o.Isolation == nil {
		return ""
	}
	return o.Isolation.Rules
}

// isolatingSink is a Sink that can report its stalled topics and hand back their records.
type isolatingSink interface{ Isolator() sink.Isolator }

const (
	// stallCheckInterval is how often the sink's stalls are checked while there are any. It also limits how long the pump
	// keeps holdingSink.mu while it waits for room in the sink.
	stallCheckInterval = 50 * time.Millisecond
	// releaseBatchSize is how many records are released before holdingSink.mu is unlocked for the pump.
	releaseBatchSize = 64
)

// queueSet selects the queues of runReleaser or those of runEncoder.
type queueSet uint8

const (
	releaserQueues queueSet = iota // the queues in which no record waits to be encoded with its schema
	encoderQueues                  // the other queues
)

// noPoison is the poison argument for a record that nothing has rejected.
var noPoison *poison.Poison

var (
	errNoRoom         = errors.New("no room")
	errOnlyStalled    = errors.New("only stalled topics have records left")
	errReleasedPoison = errors.New("a released record is poison")
)

// holdingSink is the Sink that the pump uses if Options.Isolation is set, unless delivery is exactly-once. It passes
// each record to the embedded real sink, unless the record must wait in the spool. Both copy the record, so the pump
// can reuse its own.
type holdingSink struct {
	sink.Sink

	stalls      *stalls         // the owner, which connects h to the session
	held        *hold.Ledger    // counts held and released records until Kafka acknowledges them
	budget      *spool.Budget   // the disk space that held rows share with the binlog reader
	canceledCtx context.Context // makes the real sink return at once, instead of blocking, when it is full

	// mu guards holder, and every call of the real sink's Publish and Refuse. A new record therefore cannot overtake a
	// record that is being moved between the spool and the sink. Only the pump may block in the sink with mu held, and
	// only for stallCheckInterval at a time.
	mu     sync.Mutex
	holder *hold.Holder // has the records that are in the spool

	report       atomic.Pointer[hold.Report]   // the latest state of holder, readable without mu
	lastEnqueue  atomic.Pointer[enqueueResult] // whether the pump's latest record found room
	releaseState atomicReleaseState            // whether a halt or an error has stopped the releases
	wakeReleaser chan struct{}
	wakeEncoder  chan struct{}
}

func newHoldingSink(s *stalls, sink sink.Sink) *holdingSink {
	o := s.opts.Isolation
	expired, cancel := context.WithCancel(context.Background())
	cancel()

	h := &holdingSink{
		Sink: sink, stalls: s, held: s.held, budget: spool.NewBudget(o.Spool), canceledCtx: expired,
		wakeReleaser: make(chan struct{}, 1), wakeEncoder: make(chan struct{}, 1),
	}
	h.holder = hold.New(hold.Options{
		Limits: o.Limits, Sink: s.sink, Ledger: s.held, Budget: h.budget, DeadLetterTopics: o.DeadLetterTopics,
		Origin: rowTopic, Describe: marshalPoison, Moved: s.recordHeld,
	})

	h.report.Store(h.holder.Report())
	h.lastEnqueue.Store(resultAccepted)
	return h
}

// rowTopic returns the topic that the record's row was routed to. For a dead letter, that is the row's original topic,
// or "" if the row has no valid topic.
func rowTopic(rec *router.Record) string {
	if info, ok := poison.ReadDeadLetter(rec); ok {
		return poison.ValidTopicOrEmpty(info.Topic)
	}
	return rec.Topic
}

// Publish implements Sink. If rec.Subject is still set, the value has not been encoded with its schema yet, and the
// record is held until the schema is available.
func (h *holdingSink) Publish(ctx context.Context, rec *router.Record, seq uint64) error {
	return h.submit(ctx, rec, seq, noPoison)
}

// Refuse implements Sink. rec cannot be published, but is queued nevertheless, so that the poison policy applies to it
// after the earlier records of its key. If there are none, the real sink returns poison as the error.
func (h *holdingSink) Refuse(ctx context.Context, rec *router.Record, seq uint64, poison *poison.Poison) error {
	return h.submit(ctx, rec, seq, poison)
}

// submit blocks until rec is in the spool or in the real sink, or until ctx ends. poison is noPoison for a valid
// record.
func (h *holdingSink) submit(ctx context.Context, rec *router.Record, seq uint64, poison *poison.Poison) error {
	// Nearly every record is accepted by this first attempt, which does not block and so needs no timer.
	err := h.holdOrEnqueue(h.canceledCtx, rec, seq, poison)
	for errors.Is(err, errNoRoom) && ctx.Err() == nil {
		// The sink may be full of records whose topic has just stalled. runReleaser needs mu to move those records to the
		// spool, so each attempt blocks only briefly and then unlocks mu.
		attempt, cancel := context.WithTimeout(ctx, stallCheckInterval)
		err = h.holdOrEnqueue(attempt, rec, seq, poison)
		// A full spool fails at once, so wait here to avoid a busy loop.
		if h.lastEnqueueIs(enqueueSpoolFull) {
			h.Flush()
			<-attempt.Done()
		}
		cancel()
	}

	if errors.Is(err, errNoRoom) {
		return ctx.Err()
	}
	return err
}

// holdOrEnqueue puts a record in the spool if the record must wait, and otherwise passes it to the real sink. It
// returns errNoRoom if the spool is full, or if the real sink stays full until ctx ends.
func (h *holdingSink) holdOrEnqueue(ctx context.Context, rec *router.Record, seq uint64, poison *poison.Poison) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	// A record must wait if its partition is stalled or already has a queue (Holds). It must also wait if it has yet to be
	// encoded with its schema, which a remaining Subject shows. A poison record is not encoded.
	needsSchema := rec.Subject != "" && poison == nil && h.stalls.encoder != nil
	if h.holder.Holds(rec) || needsSchema {
		return h.holdLocked(rec, seq, poison)
	}

	err := h.enqueueLocked(ctx, rec, seq, poison)
	if errors.Is(err, errNoRoom) {
		h.setLastEnqueue(resultSinkFull)
	} else {
		h.setLastEnqueue(resultAccepted)
	}
	return err
}

// holdLocked puts a record in the spool, or returns errNoRoom.
func (h *holdingSink) holdLocked(rec *router.Record, seq uint64, poison *poison.Poison) error {
	r := hold.Record{Record: rec, Seq: seq}
	if poison != nil {
		r.Refusal = marshalPoison(poison)
	}
	if err := h.holder.Hold(r, time.Now()); err != nil {
		h.setLastEnqueue(&enqueueResult{state: enqueueSpoolFull, cause: err})
		return errNoRoom
	}

	h.setLastEnqueue(resultAccepted)
	// The sink wakes runReleaser when a topic stalls. But a record that has yet to be encoded with its schema never
	// reached the sink, so runReleaser must be woken here.
	if r.Unframed() {
		async.Notify(h.wakeReleaser)
	}
	return nil
}

func (h *holdingSink) setLastEnqueue(now *enqueueResult) {
	if h.lastEnqueue.Load() != now { // a store costs more than a load, and most rows do not change the result
		h.lastEnqueue.Store(now)
	}
}

// lastEnqueueIs reports whether the pump's latest attempt to enqueue a record had the given result. It is safe for
// concurrent use.
func (h *holdingSink) lastEnqueueIs(state enqueueState) bool {
	return h.lastEnqueue.Load().state == state
}

// enqueueLocked passes a record to the real sink. It returns errNoRoom if the sink stays full until ctx ends.
func (h *holdingSink) enqueueLocked(ctx context.Context, rec *router.Record, seq uint64, poison *poison.Poison) (err error) {
	if poison != nil {
		err = h.Sink.Refuse(ctx, rec, seq, poison)
	} else {
		err = h.Sink.Publish(ctx, rec, seq)
	}

	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return errNoRoom
	}
	return err
}

// runReleaser moves the records of newly stalled partitions to the spool, and releases the records of partitions that
// have recovered. It blocks until ctx ends.
func (h *holdingSink) runReleaser(ctx context.Context) {
	tick := time.NewTicker(stallCheckInterval)
	defer tick.Stop()

	unflushed := 0 // the number of records released since the last Flush
	idle := true
	for ctx.Err() == nil {
		// While nothing is stalled or held, sleep without the ticker.
		if idle {
			tick.Stop()
			select {
			case <-ctx.Done():
			case <-h.stalls.sink.Stalling():
			case <-h.wakeReleaser:
			}
			tick.Reset(stallCheckInterval)
			idle = h.refreshStalls()
		}

		select {
		case <-ctx.Done():
		case <-tick.C:
			idle = h.refreshStalls()
		case <-h.wakeReleaser:
		}

		released := h.releaseBatch()
		unflushed += released
		if released == releaseBatchSize {
			async.Notify(h.wakeReleaser) // more records may be ready, so do not wait for the next tick
		} else if unflushed > 0 {
			h.Flush()
			unflushed = 0
		}
	}
}

// refreshStalls brings the holder up to date with the sink's stalls, which moves stalled records from the sink to the
// spool. It then updates h.report, and wakes runEncoder, which has no timer of its own for retrying a schema. idle is
// true if nothing is stalled or held.
func (h *holdingSink) refreshStalls() (idle bool) {
	h.mu.Lock()
	h.holder.Tend(time.Now())
	report, idle := h.holder.Report(), h.holder.Idle()
	h.mu.Unlock()

	h.logChanges(h.report.Swap(report), report)
	async.Notify(h.wakeEncoder)
	return idle
}

// logChanges logs when spooling begins, ends or fails.
func (h *holdingSink) logChanges(before, now *hold.Report) {
	switch log := h.stalls.log; {
	case before.Spooled == 0 && now.Spooled > 0:
		log.Info("spooling the rows of stalled topics", "room_bytes", now.Room)
	case before.Spooled > 0 && len(now.Topics) == 0:
		log.Info("all spooled rows are released")
	}

	if before.Err == nil && now.Err != nil {
		h.stalls.log.Warn("cannot spool the rows of stalled topics; all topics will wait once memory is full", "err", now.Err)
	}
}

// releaseBatch releases up to releaseBatchSize records that need no encoding, and returns their number.
func (h *holdingSink) releaseBatch() (released int) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for ; released < releaseBatchSize; released++ {
		next := h.nextToReleaseLocked(releaserQueues)
		if next == nil || !h.releaseLocked(next, noPoison) {
			break
		}
	}
	return released
}

// runEncoder releases the queues that contain records which have yet to be encoded with their schema. Encoding may wait
// for the Schema Registry, and must not delay the other queues. runEncoder blocks until ctx ends.
func (h *holdingSink) runEncoder(ctx context.Context) {
	for async.Wait(ctx, h.wakeEncoder) == nil {
		for ctx.Err() == nil && h.encodeAndReleaseNext(ctx) {
			async.Notify(h.wakeEncoder)
		}
		h.Flush()
	}
}

// encodeAndReleaseNext releases one record for runEncoder, and first encodes the record if necessary. It returns true
// if the caller should try the next record, which includes the case that this record's schema is still unavailable.
func (h *holdingSink) encodeAndReleaseNext(ctx context.Context) (released bool) {
	h.mu.Lock()
	next := h.nextToReleaseLocked(encoderQueues)
	h.mu.Unlock()
	if next == nil {
		return false
	}

	// Encode without mu, so that a slow Schema Registry does not block the pump. Meanwhile the partition may stall, or
	// earlier records may return to the front of its queue. Holder.Release detects both, and then sends nothing.
	var err error
	if next.Unframed() { // some records in the encoder's queues are encoded already
		err = h.stalls.opts.Isolation.Encoder.Encode(ctx, next.Record.Record)
	}
	// Any error other than a poison row is transient, such as a Schema Registry that does not respond.
	if sink.IsTransientEncodeError(err) {
		if ctx.Err() == nil {
			h.awaitSchema(next.Record.Record, err)
		}
		return true // the schemas of other topics may be available
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if bad, ok := errors.AsType[*router.Poison](err); ok {
		return h.releaseLocked(next, poison.FromRouter(bad))
	}
	return h.releaseLocked(next, noPoison)
}

// awaitSchema records that the schema for rec is unavailable. The records of its topic are then held, and the schema is
// requested again after a delay.
func (h *holdingSink) awaitSchema(rec *router.Record, cause error) {
	h.mu.Lock()
	first := h.holder.AwaitSchema(rec, cause, time.Now())
	h.mu.Unlock()

	if first {
		h.stalls.log.Warn("cannot get the schema of a record; retrying", "topic", rec.Topic, "err", cause)
	}
}

// awaitsSchema reports whether a topic's records are waiting for its schema.
func (h *holdingSink) awaitsSchema(topic string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.holder.AwaitsSchema(topic)
}

// nextToReleaseLocked returns a copy of a record that can be released, or nil. The record stays in its queue until
// releaseLocked succeeds. The result is also nil while too many bytes of released records are unacknowledged.
func (h *holdingSink) nextToReleaseLocked(queues queueSet) *hold.Next {
	// Release nothing after a halt or a spool error has stopped the releases, or while the operator has paused the
	// relay.
	if h.releaseState.isStopped() || !h.stalls.pause.pausedSince().IsZero() {
		return nil
	}

	next, err := h.holder.Next(queues == encoderQueues, time.Now())
	// The spool cannot be read. A new session reads the held rows from the source again.
	if err != nil {
		h.stalls.hooks.endSession(&restart{cause: err})
	}
	return next
}

// releaseLocked passes a held record to the real sink without blocking. If the record is poison, it applies the poison
// policy, as the pump would. poison is the encoder's rejection of the record, or noPoison. The result is false if the
// sink is full or the policy halts the relay.
//
// Holder.Release removes the record from its queue only if the callback returns nil. If the partition has stalled
// again, or earlier records have returned to the queue, Holder.Release skips the callback. The result is then true
// although the record is still held.
func (h *holdingSink) releaseLocked(next *hold.Next, bad *poison.Poison) bool {
	err := h.holder.Release(next, func(r hold.Record) error {
		if r.Refusal != nil { // the record was already known to be poison when it was spooled
			bad = unmarshalPoison(r.Refusal)
		}

		// The loop repeats if the policy replaces the record with a dead letter, which the sink may reject too.
		rec := r.Record
		for {
			err := h.enqueueLocked(h.canceledCtx, rec, r.Seq, bad)
			rejected, ok := errors.AsType[*poison.Poison](err)
			if !ok {
				return err
			}

			// apply returns a dead letter to send instead, or drop to discard the row, or neither to halt. Kafka will never
			// acknowledge a discarded row, so its number is acknowledged here.
			var drop bool
			rec, drop = h.stalls.poison.apply(rejected, rec)
			if drop {
				h.stalls.hooks.acked([]uint64{r.Seq})
				return nil
			} else if rec == nil { // the policy is to halt
				h.releaseState.enter(haltedAtPoison)
				h.stalls.hooks.poisoned(rejected)
				return errReleasedPoison
			}
			bad = noPoison // rec is the dead letter, which is published like a valid record
		}
	})
	return err == nil
}

// trim removes all records but the first from each queue, and returns the sequence numbers of the removed records. The
// poller calls trim when too many rows are held, and later reads those rows from their tables again. The caller must
// acknowledge the returned numbers.
func (h *holdingSink) trim() ([]uint64, error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	seqs, err := h.holder.Trim()
	if err != nil {
		h.releaseState.enter(spoolFailed)
		return nil, &restart{cause: err}
	}

	h.report.Store(h.holder.Report())
	return seqs, nil
}

// ackHeldRecords accounts for the held records among the acknowledged seqs. It returns the other numbers, which belong
// to the tracker.
func (h *holdingSink) ackHeldRecords(seqs []uint64) []uint64 {
	trackerSeqs := h.held.Acked(seqs)
	if len(trackerSeqs) < len(seqs) {
		// The size of released but unacknowledged records is limited, so an acknowledgement may allow more releases.
		async.Notify(h.wakeReleaser)
		async.Notify(h.wakeEncoder)
	}
	return trackerSeqs
}

// drain waits until Kafka has acknowledged all records, including the held records. After a halt at a poison row, it
// waits only for the real sink.
//
// Unless waitForStalled is set, drain does not wait for a stall to end. During a stall it returns errOnlyStalled once
// the other topics are done, or after Options.DrainTimeout.
func (h *holdingSink) drain(ctx context.Context, waitForStalled bool) error {
	began := time.Now()
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, stallCheckInterval)
		// Drain is the real sink's method, and knows nothing of the spool. waiting is true if the attempt ran out of time.
		err := h.Drain(attempt)
		waiting := attempt.Err() != nil
		cancel()

		_, hasHeldRows := h.held.Oldest()
		awaitsHeldRows := hasHeldRows && !h.releaseState.hasPoisonHalt()
		mayLeaveStall := !waitForStalled && h.report.Load().Stalled()
		switch {
		case err != nil && !waiting:
			return err
		case err == nil && !awaitsHeldRows:
			return nil
		case mayLeaveStall && (h.onlyStalledTopicsRemain() || time.Since(began) > h.stalls.opts.DrainTimeout):
			return errOnlyStalled
		case err == nil:
			// The real sink is empty, but held records remain. Give the releases some time.
			_ = backoff.Sleep(ctx, stallCheckInterval/5)
		}
	}
	return ctx.Err()
}

// onlyStalledTopicsRemain reports whether every unacknowledged record belongs to a topic that is still stalled.
func (h *holdingSink) onlyStalledTopicsRemain() bool {
	for _, t := range h.report.Load().Topics {
		if !t.Stalled {
			return false
		}
	}
	// The tracker counts the unacknowledged records that were never held. Released is the size of the records that have
	// left the spool, and are neither acknowledged nor stalled again.
	return h.stalls.tracker.Position().Records == 0 && h.held.ReleasedBytes() == 0
}
