package relay

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/kafka/stall"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/spool"
	"outbox-relay/router"
)

// Isolation lets other topics flow while some are stalled. It is built from a configuration.
type Isolation struct {
	hold.Limits

	// Spool bounds the disk space of stalled topics and open transactions together.
	Spool int64
	// Rules is a fingerprint of everything that decides a row's topic and outcome.
	Rules            string
	DeadLetterTopics []string
	// Encoder is a second Options.Encoder, for the records that waited for their schema.
	Encoder Encoder
	// Router is a second Options.Router, with which marking finds failed rows again. It may be nil.
	Router *router.Router
}

// rulesFingerprint returns Isolation.Rules, or "" without isolation.
func (o *Options) rulesFingerprint() string {
	if o.Isolation == nil {
		return ""
	}
	return o.Isolation.Rules
}

// isolatingSink is implemented by a Sink whose topics can stall one by one.
type isolatingSink interface{ Isolator() stall.Sink }

const (
	// stallCheckInterval is how often stalls are looked at while there are any. It also bounds how long the pump keeps the turn.
	stallCheckInterval = 50 * time.Millisecond
	// releaseBatchSize is how many records are released in one turn.
	releaseBatchSize = 64
)

var (
	errNoRoom         = errors.New("no room")
	errOnlyStalled    = errors.New("only stalled topics have records left")
	errReleasedPoison = errors.New("a released record is poison")
)

// holdingSink is the pump's Sink under Options.Isolation. It passes records on to the session's sink, except those that
// must wait in a hold.Holder. Two goroutines release them: one frames records with their schema, the other does the
// rest.
type holdingSink struct {
	Sink

	stalls      *stalls
	held        *hold.Ledger
	budget      *spool.Budget
	canceledCtx context.Context // makes the sink refuse instead of blocking

	mu     sync.Mutex // guards holder and the sink's Publish and Refuse
	holder *hold.Holder

	report       atomic.Pointer[hold.Report]
	lastEnqueue  atomic.Pointer[enqueueResult]
	releaseState atomicReleaseState
	wakeReleaser chan struct{}
	wakeEncoder  chan struct{}
}

func newHoldingSink(s *stalls, sink Sink) *holdingSink {
	o := s.o.Isolation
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

// rowTopic returns the topic of the row that a record or dead letter was made of, or "" if it has no valid one.
func rowTopic(rec *router.Record) string {
	if info, ok := ReadDeadLetter(rec); ok {
		return validTopicOrEmpty(info.Topic)
	}
	return rec.Topic
}

func validTopicOrEmpty(name string) string {
	if router.CheckTopic([]byte(name)) != nil {
		return ""
	}
	return name
}

// Publish implements Sink. A record that still has its Subject waits for its schema.
func (h *holdingSink) Publish(ctx context.Context, rec *router.Record, seq uint64) error {
	return h.Refuse(ctx, rec, seq, nil)
}

// Refuse implements Sink.
func (h *holdingSink) Refuse(ctx context.Context, rec *router.Record, seq uint64, poison *Poison) error {
	err := h.holdOrEnqueue(h.canceledCtx, rec, seq, poison)
	for errors.Is(err, errNoRoom) && ctx.Err() == nil {
		// The buffer may be full of records that have stalled meanwhile, so the turn must pass on.
		attempt, cancel := context.WithTimeout(ctx, stallCheckInterval)
		err = h.holdOrEnqueue(attempt, rec, seq, poison)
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

// holdOrEnqueue holds a record or passes it to the sink. It returns errNoRoom if the spool is full, or the sink until ctx ends.
func (h *holdingSink) holdOrEnqueue(ctx context.Context, rec *router.Record, seq uint64, poison *Poison) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	needsSchema := rec.Subject != "" && poison == nil && h.stalls.encoder != nil
	if h.holder.Holds(rec) || needsSchema {
		return h.hold(rec, seq, poison)
	}

	err := h.enqueue(ctx, rec, seq, poison)
	if errors.Is(err, errNoRoom) {
		h.setLastEnqueue(resultSinkFull)
	} else {
		h.setLastEnqueue(resultAccepted)
	}
	return err
}

// hold puts a record in the spool. The turn is held.
func (h *holdingSink) hold(rec *router.Record, seq uint64, poison *Poison) error {
	r := hold.Record{Record: rec, Seq: seq}
	if poison != nil {
		r.Refusal = marshalPoison(poison)
	}
	if err := h.holder.Hold(r, time.Now()); err != nil {
		h.setLastEnqueue(&enqueueResult{state: enqueueSpoolFull, cause: err})
		return errNoRoom
	}

	h.setLastEnqueue(resultAccepted)
	if r.Unframed() { // the sink has not woken tend
		async.Notify(h.wakeReleaser)
	}
	return nil
}

func (h *holdingSink) setLastEnqueue(now *enqueueResult) {
	if h.lastEnqueue.Load() != now { // a store costs more, and most rows change nothing
		h.lastEnqueue.Store(now)
	}
}

// lastEnqueueIs reports the state of the intake. Safe for concurrent use.
func (h *holdingSink) lastEnqueueIs(state enqueueState) bool {
	return h.lastEnqueue.Load().state == state
}

func (h *holdingSink) enqueue(ctx context.Context, rec *router.Record, seq uint64, poison *Poison) (err error) {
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

// runReleaser follows the sink's stalls and releases records, until ctx ends.
func (h *holdingSink) runReleaser(ctx context.Context) {
	tick := time.NewTicker(stallCheckInterval)
	defer tick.Stop()

	unflushed := 0 // released records
	for idle := true; ctx.Err() == nil; {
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
			async.Notify(h.wakeReleaser)
		} else if unflushed > 0 {
			h.Flush()
			unflushed = 0
		}
	}
}

func (h *holdingSink) refreshStalls() (idle bool) {
	h.mu.Lock()
	h.holder.Tend(time.Now())
	report, idle := h.holder.Report(), h.holder.Idle()
	h.mu.Unlock()
	h.logChanges(h.report.Swap(report), report)
	async.Notify(h.wakeEncoder)
	return idle
}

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

func (h *holdingSink) releaseBatch() (released int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for ; released < releaseBatchSize; released++ {
		next := h.nextToRelease(false)
		if next == nil || !h.release(next, nil) {
			break
		}
	}
	return released
}

// runEncoder releases the lanes that have records without their schema, until ctx ends.
func (h *holdingSink) runEncoder(ctx context.Context) {
	for async.Wait(ctx, h.wakeEncoder) == nil {
		for ctx.Err() == nil && h.encodeAndReleaseNext(ctx) {
			async.Notify(h.wakeEncoder)
		}
		h.Flush()
	}
}

func (h *holdingSink) encodeAndReleaseNext(ctx context.Context) (released bool) {
	h.mu.Lock()
	next := h.nextToRelease(true)
	h.mu.Unlock()
	if next == nil {
		return false
	}
	var err error
	if next.Unframed() {
		err = h.stalls.o.Isolation.Encoder.Encode(ctx, next.Record.Record)
	}
	if retryEncoding(err) {
		if ctx.Err() == nil {
			h.awaitSchema(next.Topic, err)
		}
		return true // other lanes may have their schema
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if poison, ok := errors.AsType[*router.Poison](err); ok {
		return h.release(next, poisonFromRouter(poison))
	}
	return h.release(next, nil)
}

// awaitSchema makes a topic's records wait for its schema.
func (h *holdingSink) awaitSchema(topic string, cause error) {
	h.mu.Lock()
	first := h.holder.AwaitSchema(topic, cause, time.Now())
	h.mu.Unlock()
	if first {
		h.stalls.log.Warn("cannot get the schema of a record; retrying", "topic", topic, "err", cause)
	}
}

// awaitsSchema reports whether a topic's records are waiting for its schema.
func (h *holdingSink) awaitsSchema(topic string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.holder.AwaitsSchema(topic)
}

// nextToRelease returns a record to release, or nil. The turn is held.
func (h *holdingSink) nextToRelease(framing bool) *hold.Next {
	if h.releaseState.isStopped() || !h.stalls.pausing.paused().IsZero() {
		return nil
	}
	next, err := h.holder.Next(framing, time.Now())
	if err != nil { // the source still has its records
		h.stalls.hooks.endSession(&restart{cause: err})
	}
	return next
}

// release passes a record to the sink, under the poison policy as in the pump. The turn is held.
func (h *holdingSink) release(next *hold.Next, poison *Poison) bool {
	err := h.holder.Release(next, func(r hold.Record) error {
		if r.Refusal != nil {
			poison = unmarshalPoison(r.Refusal)
		}
		for rec := r.Record; ; poison = nil {
			err := h.enqueue(h.canceledCtx, rec, r.Seq, poison)
			rejected, ok := errors.AsType[*Poison](err)
			if !ok {
				return err
			}
			var drop bool
			rec, drop = h.stalls.poison.apply(rejected, rec)
			if drop {
				h.stalls.hooks.acked([]uint64{r.Seq})
				return nil
			} else if rec == nil {
				h.releaseState.enter(haltedAtPoison)
				h.stalls.hooks.poisoned(rejected)
				return errReleasedPoison
			}
		}
	})
	return err == nil
}

// trim is hold.Holder.Trim. The caller must acknowledge the records.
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

// ackHeldRecords returns the sequence numbers that belong to the tracker.
func (h *holdingSink) ackHeldRecords(seqs []uint64) []uint64 {
	trackerSeqs := h.held.Acked(seqs)
	if len(trackerSeqs) < len(seqs) {
		async.Notify(h.wakeReleaser)
		async.Notify(h.wakeEncoder)
	}
	return trackerSeqs
}

// drain is Sink.Drain that includes the held records. Unless patient is set, it does not wait for stalled topics.
func (h *holdingSink) drain(ctx context.Context, waitForStalled bool) error {
	for began := time.Now(); ctx.Err() == nil; {
		attempt, cancel := context.WithTimeout(ctx, stallCheckInterval)
		err := h.Drain(attempt)
		waiting := attempt.Err() != nil
		cancel()
		_, hasHeldRows := h.held.Oldest()
		switch {
		case err != nil && !waiting:
			return err
		case err == nil && (!hasHeldRows || h.releaseState.hasPoisonHalt()):
			return nil
		case !waitForStalled && h.report.Load().Stalled() && (h.onlyStalledTopicsRemain() || time.Since(began) > h.stalls.o.DrainTimeout):
			return errOnlyStalled
		case err == nil:
			_ = backoff.Sleep(ctx, stallCheckInterval/5)
		}
	}
	return ctx.Err()
}

// onlyStalledTopicsRemain reports whether only stalled topics have records left.
func (h *holdingSink) onlyStalledTopicsRemain() bool {
	for _, t := range h.report.Load().Topics {
		if !t.Stalled {
			return false
		}
	}
	return h.stalls.tracker.Position().Records == 0 && h.held.Released() == 0
}
