package hold

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/spool"
	"outbox-relay/router"
)

// Records for a stalled topic would fill the in-flight buffer of the sink (the Kafka publisher) and stop all other
// topics. This file defines a Sink that stands before that "real" sink, and sets such records aside in the spool.
//
// A Holder keeps one queue in the spool for each stalled partition. While a partition is stalled or its queue is
// not empty, the partition's new records join the queue, so each key stays in order. sink_release.go moves the
// records from their queues back to the real sink.
//
// A held record gets a new sequence number from the Ledger, and the tracker treats the old number as acknowledged.
// A long stall therefore cannot fill the tracker. The Ledger keeps the checkpoint before the record until Kafka
// acknowledges the new number.

// Config holds the settings of a Sink that come from the configuration.
type Config struct {
	Limits

	// Spool is the most disk space, in bytes, that held rows and open transactions may use together.
	Spool int64
	// DeadLetterTopics are never spooled, because the real sink itself keeps dead letters in order.
	DeadLetterTopics []string
	// Encoder encodes the held records whose schema was unavailable. It is nil if no rule has a schema. An Encoder serves
	// only one goroutine, so this one must not be the pump's.
	Encoder sink.Encoder
}

// SinkOptions connect a Sink to one session of the relay.
type SinkOptions struct {
	Config

	Isolator sink.Isolator // of the real sink
	// Hooks are those of the real sink, so that a released record is treated like one that the real sink rejects.
	Hooks        sink.Hooks
	Session      Session
	Ledger       *Ledger
	DrainTimeout time.Duration
	Logger       *slog.Logger
}

// Session is all that a Sink needs from the relay. Its methods are safe for concurrent use and do not block.
type Session interface {
	// Paused reports whether the operator has paused the relay.
	Paused() bool
	// Held is called when the Ledger has taken over a record; see Options.Moved.
	Held(from, to uint64)
	// Unacknowledged counts the records in flight that were never held.
	Unacknowledged() int
	// Restart ends the session, so that the next session reads the held rows from the source again.
	Restart(cause error)
}

const (
	// stallCheckInterval is how often the sink's stalls are checked while there are any. It also limits how long the pump
	// keeps Sink.mu while it waits for room in the sink.
	stallCheckInterval = 50 * time.Millisecond
	// topicsPerCheckInterval spaces the checks out when many topics are stalled. A check visits each of those topics
	// while it keeps the pump waiting, so every so many topics add one stallCheckInterval to the pause between checks.
	topicsPerCheckInterval = 100
	// releaseBatchSize is how many records are released before Sink.mu is unlocked for the pump.
	releaseBatchSize = 64
)

// noPoison is what submit gets as its parameter bad if nothing has rejected the record.
var noPoison *poison.Poison

var (
	errNoRoom         = errors.New("no room")
	errOnlyStalled    = errors.New("only stalled topics have records left")
	errReleasedPoison = errors.New("a released record is poison")
)

// Sink stands between the pump and the real sink. It passes each record to the real sink, unless the record must wait
// in the spool. Both copy the record, so the pump can reuse its own. Run, Flush, Drain and Stats are those of the real
// sink, and know nothing of the spool.
type Sink struct {
	sink.Sink

	opts        SinkOptions
	budget      *spool.Budget   // the disk space that held rows share with the binlog reader
	canceledCtx context.Context // makes the real sink return at once, instead of blocking, when it is full

	// mu guards holder, and every call of the real sink's Publish and Refuse. A new record therefore cannot overtake a
	// record that is being moved between the spool and the sink. Only the pump may block in the sink with mu held, and
	// only for stallCheckInterval at a time.
	mu     sync.Mutex
	holder *Holder // has the records that are in the spool

	report       atomic.Pointer[Report]        // the latest state of holder, readable without mu
	lastEnqueue  atomic.Pointer[enqueueResult] // whether the pump's latest record found room
	releaseState atomicReleaseState            // whether a halt or an error has stopped the releases
	wakeReleaser chan struct{}
	wakeEncoder  chan struct{}
}

// NewSink returns a Sink in front of out. It starts nothing; see RunReleases.
func NewSink(out sink.Sink, o SinkOptions) *Sink {
	expired, cancel := context.WithCancel(context.Background())
	cancel()

	h := &Sink{
		Sink: out, opts: o, budget: spool.NewBudget(o.Spool), canceledCtx: expired,
		wakeReleaser: make(chan struct{}, 1), wakeEncoder: make(chan struct{}, 1),
	}
	h.holder = New(Options{
		Limits: o.Limits, Sink: o.Isolator, Ledger: o.Ledger, Budget: h.budget, DeadLetterTopics: o.DeadLetterTopics,
		Moved: o.Session.Held,
	})

	h.report.Store(h.holder.Report())
	h.lastEnqueue.Store(resultAccepted)
	return h
}

// Close frees the spool. RunReleases must have returned, and the pump must have ended.
func (h *Sink) Close() { h.holder.Close() }

// rowTopic returns the topic that the record's row was routed to. For a dead letter, that is the row's original topic,
// or "" if the row has no valid topic.
func rowTopic(rec *router.Record) string {
	if info, ok := poison.ReadDeadLetter(rec); ok {
		return poison.ValidTopicOrEmpty(info.Topic)
	}
	return rec.Topic
}

// Publish implements sink.Sink. If rec.Subject is still set, the value has not been encoded with its schema yet, and
// the record is held until the schema is available.
func (h *Sink) Publish(ctx context.Context, rec *router.Record, seq uint64) error {
	return h.submit(ctx, rec, seq, noPoison)
}

// Refuse implements sink.Sink. rec cannot be published, but is queued nevertheless, so that the poison policy applies
// to it after the earlier records of its key. If there are none, the real sink returns bad as the error.
func (h *Sink) Refuse(ctx context.Context, rec *router.Record, seq uint64, bad *poison.Poison) error {
	return h.submit(ctx, rec, seq, bad)
}

// submit blocks until rec is in the spool or in the real sink, or until ctx ends. bad is noPoison for a valid
// record.
func (h *Sink) submit(ctx context.Context, rec *router.Record, seq uint64, bad *poison.Poison) error {
	// Nearly every record is accepted by this first attempt, which does not block and so needs no timer.
	err := h.holdOrEnqueue(h.canceledCtx, rec, seq, bad)
	for errors.Is(err, errNoRoom) && ctx.Err() == nil {
		// The sink may be full of records whose topic has just stalled. runReleaser needs mu to move those records to the
		// spool, so each attempt blocks only briefly and then unlocks mu.
		attempt, cancel := context.WithTimeout(ctx, stallCheckInterval)
		err = h.holdOrEnqueue(attempt, rec, seq, bad)
		// A full spool fails at once, so wait here to avoid a busy loop.
		if h.SpoolErr() != nil {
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
func (h *Sink) holdOrEnqueue(ctx context.Context, rec *router.Record, seq uint64, bad *poison.Poison) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	// A record must wait if its partition is stalled or already has a queue (Holds). It must also wait if it has yet to be
	// encoded with its schema, which a remaining Subject shows. A poison record is not encoded.
	needsSchema := rec.Subject != "" && bad == nil && h.opts.Encoder != nil
	if h.holder.Holds(rec) || needsSchema {
		return h.holdLocked(rec, seq, bad)
	}

	err := h.enqueueLocked(ctx, rec, seq, bad)
	if errors.Is(err, errNoRoom) {
		h.setLastEnqueue(resultSinkFull)
	} else {
		h.setLastEnqueue(resultAccepted)
	}
	return err
}

// holdLocked puts a record in the spool, or returns errNoRoom.
func (h *Sink) holdLocked(rec *router.Record, seq uint64, bad *poison.Poison) error {
	r := Record{Record: rec, Seq: seq}
	if bad != nil {
		r.Refusal = marshalPoison(bad)
	}
	if err := h.holder.Hold(r, time.Now()); err != nil {
		h.setLastEnqueue(&enqueueResult{spoolErr: err})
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

func (h *Sink) setLastEnqueue(now *enqueueResult) {
	if h.lastEnqueue.Load() != now { // a store costs more than a load, and most rows do not change the result
		h.lastEnqueue.Store(now)
	}
}

// enqueueLocked passes a record to the real sink. It returns errNoRoom if the sink stays full until ctx ends.
func (h *Sink) enqueueLocked(ctx context.Context, rec *router.Record, seq uint64, bad *poison.Poison) (err error) {
	if bad != nil {
		err = h.Sink.Refuse(ctx, rec, seq, bad)
	} else {
		err = h.Sink.Publish(ctx, rec, seq)
	}

	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return errNoRoom
	}
	return err
}

// Trim removes all records but the first from each queue, and returns the sequence numbers of the removed records. The
// poller calls Trim when too many rows are held, and later reads those rows from their tables again. The caller must
// acknowledge the returned numbers. After an error, nothing more is released, and the session must restart.
func (h *Sink) Trim() ([]uint64, error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	seqs, err := h.holder.Trim()
	if err != nil {
		h.releaseState.enter(spoolFailed)
		return nil, err
	}

	h.report.Store(h.holder.Report())
	return seqs, nil
}

// Unpublished is Holder.Unpublished, for a skip of the topic. The session must have ended.
func (h *Sink) Unpublished(topic string, visit func(*router.Record)) error {
	return h.holder.Unpublished(topic, visit)
}

// AckHeld accounts for the held records among the acknowledged seqs. It returns the other numbers, which belong
// to the tracker.
func (h *Sink) AckHeld(seqs []uint64) []uint64 {
	trackerSeqs := h.opts.Ledger.Acked(seqs)
	if len(trackerSeqs) < len(seqs) {
		// The size of released but unacknowledged records is limited, so an acknowledgement may allow more releases.
		async.Notify(h.wakeReleaser)
		async.Notify(h.wakeEncoder)
	}
	return trackerSeqs
}

// DrainAll waits until Kafka has acknowledged all records, including the held records. After a halt at a poison row, it
// waits only for the real sink.
//
// Unless waitForStalled is set, DrainAll does not wait for a stall to end. During a stall it returns errOnlyStalled
// once the other topics are done, or after SinkOptions.DrainTimeout.
func (h *Sink) DrainAll(ctx context.Context, waitForStalled bool) error {
	began := time.Now()
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, stallCheckInterval)
		// Drain is the real sink's method, and knows nothing of the spool. waiting is true if the attempt ran out of time.
		err := h.Drain(attempt)
		waiting := attempt.Err() != nil
		cancel()

		_, hasHeldRows := h.opts.Ledger.Oldest()
		awaitsHeldRows := hasHeldRows && !h.releaseState.hasPoisonHalt()
		mayLeaveStall := !waitForStalled && h.report.Load().Stalled()
		switch {
		case err != nil && !waiting:
			return err
		case err == nil && !awaitsHeldRows:
			return nil
		case mayLeaveStall && (h.onlyStalledTopicsRemain() || time.Since(began) > h.opts.DrainTimeout):
			return errOnlyStalled
		case err == nil:
			// The real sink is empty, but held records remain. Give the releases some time.
			_ = backoff.Sleep(ctx, stallCheckInterval/5)
		}
	}
	return ctx.Err()
}

// onlyStalledTopicsRemain reports whether every unacknowledged record belongs to a topic that is still stalled.
func (h *Sink) onlyStalledTopicsRemain() bool {
	for _, t := range h.report.Load().Topics {
		if !t.Stalled {
			return false
		}
	}
	// The tracker counts the unacknowledged records that were never held. Released is the size of the records that have
	// left the spool, and are neither acknowledged nor stalled again.
	return h.opts.Session.Unacknowledged() == 0 && h.opts.Ledger.ReleasedBytes() == 0
}
