package redrive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/relay/kafkasink"
	"outbox-relay/router"
)

const (
	// saveEvery is after how many messages the offset is saved. It bounds the duplicates after a crash.
	saveEvery = 500
	// ackTimeout bounds one wait for Kafka's acknowledgements.
	ackTimeout = 2 * time.Minute

	// catchUpQuiet is how long no dead letter may arrive before redrive has caught up. It is longer than the relay holds
	// records back and takes to see the offset.
	catchUpQuiet = 3 * time.Second
	catchUpPause = 50 * time.Millisecond
	catchUpLimit = time.Minute
)

var errStillArriving = errors.New(
	"dead letters are still arriving, so their keys stay parked; fix the cause and run redrive again")

// Result counts what a redrive did, or a dry run would do.
type Result struct {
	Published     int
	Unpublishable int // still pending, including those that earlier runs reported
	Warnings      []string
}

// RejectedError ends a redrive at a dead letter that Kafka still rejects. Those after it wait, to keep their order.
type RejectedError struct {
	Location Location
	Err      error
}

func (e *RejectedError) Error() string {
	return fmt.Sprintf("dead letter %s was rejected again: %v", e.Location, e.Err)
}

func (e *RejectedError) Unwrap() error { return e.Err }

// seenMessage is what advance needs of a message.
type seenMessage struct {
	offset int64
	digest digest
	sent   bool   // it is in flight until Kafka acknowledges it
	topic  string // to which it was sent
}

// redriver is one run of Redrive. It has messages of one partition in flight, so offsets serve as sequence numbers.
type redriver struct {
	q      *Queue
	sink   relay.Sink
	report func(*Entry)
	cancel context.CancelCauseFunc

	missing missingTopics
	waiting map[int32]int64 // by partition: the first dead letter of a missing topic

	seen    int           // pending dead letters
	unsaved []seenMessage // read since the last save

	mu        sync.Mutex // guards the rest against the sink's callbacks
	partition int32
	inFlight  map[int64]bool
	result    Result
}

// Redrive publishes the pending dead letters in order and calls report for each unpublishable one. The result is valid
// with an error too, and progress up to the error is saved.
func (q *Queue) Redrive(ctx context.Context, report func(*Entry)) (Result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	missing, err := q.missingTopics(ctx)
	if err != nil {
		return Result{}, err
	}
	r := &redriver{
		q: q, report: report, cancel: cancel, missing: missing, waiting: map[int32]int64{}, inFlight: map[int64]bool{},
	}
	sink, err := kafkasink.New(q.o.Kafka, relay.SinkHooks{Acked: r.acked, Poisoned: r.rejected})
	if err != nil {
		return Result{}, err
	}
	r.sink = sink
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	var sinkDone sync.WaitGroup
	sinkDone.Go(func() { cancel(sink.Run(running)) })
	defer func() { stop(); sinkDone.Wait() }()

	err = r.round(ctx, kafka.Reading{All: true})
	if err == nil {
		err = r.missing.err()
	}
	if err == nil && q.o.ParksKeys {
		r.missing = missingTopics{} // catching up commits all that it has read, so it must step over nothing
		err = r.catchUp(ctx)
	}
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if _, rejected := errors.AsType[*RejectedError](err); !rejected {
			for _, stall := range sink.Stats().Stalled {
				err = fmt.Errorf("%w; %s", err, stall)
			}
		}
		last, done := context.WithTimeout(running, stopTimeout)
		_ = sink.Drain(last) // save takes only what was acknowledged
		done()
		err = errors.Join(err, r.save())
	}
	warnings := sink.Stats().Warnings
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Warnings = warnings
	return r.result, err
}

// DryRun is like Redrive but changes nothing. It cannot tell whether Kafka would accept the records.
func (q *Queue) DryRun(ctx context.Context, report func(*Entry)) (result Result, err error) {
	missing, err := q.missingTopics(ctx)
	if err != nil {
		return Result{}, err
	}
	err = q.List(ctx, func(e *Entry) error {
		switch {
		case e.State != Pending:
		case e.Unpublishable != nil:
			result.Unpublishable++
			report(e)
		case !missing.holds(e):
			result.Published++
		}
		return nil
	})
	return result, cmp.Or(err, missing.err())
}

func (r *redriver) acked(offsets []uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Published += len(offsets)
	for _, offset := range offsets {
		delete(r.inFlight, int64(offset))
	}
}

func (r *redriver) rejected(p *relay.Poison) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var cause error = p
	if e, ok := errors.AsType[*kafka.PoisonError](p); ok {
		cause = &RejectedError{Location{r.partition, int64(e.Seq)}, e}
	}
	r.cancel(cause)
}

// round publishes the dead letters that the topic has now and saves the offset after them.
func (r *redriver) round(ctx context.Context, from kafka.Reading) error {
	err := r.q.topic.Read(ctx, from, func(message kafka.Letter) error {
		if message.Partition != r.partition || len(r.unsaved) >= saveEvery {
			if err := r.flush(ctx); err != nil {
				return err
			}
		}
		return r.publish(ctx, message)
	})
	if err != nil {
		return err
	}
	return r.flush(ctx)
}

func (r *redriver) publish(ctx context.Context, message kafka.Letter) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	e, rec := r.q.classify(message)
	pending := e != nil && e.State == Pending
	if pending && rec != nil && r.missing.holds(e) {
		if _, known := r.waiting[message.Partition]; !known {
			r.waiting[message.Partition] = message.Offset
		}
		return nil
	}
	r.mu.Lock()
	r.partition = message.Partition
	if pending && rec != nil {
		r.inFlight[message.Offset] = true
	} else if pending {
		r.result.Unpublishable++
	}
	r.mu.Unlock()
	if !message.Done {
		seen := seenMessage{offset: message.Offset, digest: digestOf(message), sent: pending && rec != nil}
		if seen.sent {
			seen.topic = e.Topic
		}
		r.unsaved = append(r.unsaved, seen)
	}
	if !pending {
		return nil
	}
	r.seen++
	if rec == nil {
		r.report(e)
		return nil
	}
	if err := r.q.frame(ctx, e, rec); err != nil {
		return err
	}
	defer r.limitWait().Stop()
	err := r.sink.Publish(ctx, rec, uint64(message.Offset))
	if p, ok := errors.AsType[*relay.Poison](err); ok {
		r.rejected(p)
	}
	return err
}

// frame encodes a value that its schema rejected before. All other dead letters hold their final bytes.
func (q *Queue) frame(ctx context.Context, e *Entry, rec *router.Record) error {
	switch {
	case rec.Subject == "":
		return nil
	case q.o.Encoder == nil:
		return &RejectedError{e.Location, errors.New("its value needs a schema, and no rule has one")}
	}
	err := q.o.Encoder.Encode(ctx, rec)
	if _, poison := errors.AsType[*router.Poison](err); poison {
		return &RejectedError{e.Location, err}
	}
	return err
}

// limitWait ends the run unless the returned timer is stopped within ackTimeout.
func (r *redriver) limitWait() *time.Timer {
	return time.AfterFunc(ackTimeout, func() {
		r.cancel(fmt.Errorf("the brokers did not acknowledge the dead letters within %v", ackTimeout))
	})
}

// flush waits for every record in flight and saves the offset.
func (r *redriver) flush(ctx context.Context) error {
	defer r.limitWait().Stop()
	if err := r.sink.Drain(ctx); err != nil {
		return err
	}
	if err := r.save(); err != nil {
		return err
	}
	if len(r.unsaved) > 0 { // Drain does not wait for a rejected record, whose callback is about to cancel ctx
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}

// save commits the offset of the first message that is not acknowledged.
func (r *redriver) save() error {
	r.mu.Lock()
	n := slices.IndexFunc(r.unsaved, func(m seenMessage) bool { return r.inFlight[m.offset] })
	r.mu.Unlock()
	if n < 0 {
		n = len(r.unsaved)
	}
	if n == 0 {
		return nil
	}
	passed := r.unsaved[:n]
	r.unsaved = r.unsaved[n:]
	offset := passed[n-1].offset + 1
	if first, waits := r.waiting[r.partition]; waits {
		offset = min(offset, first)
	}
	return r.q.advance(r.partition, offset, passed)
}

// catchUp publishes dead letters until no more arrive. The relay sees the closing mark and holds back records of parked
// keys meanwhile; it releases a key once the offset is after the key's last dead letter.
func (r *redriver) catchUp(ctx context.Context) error {
	if err := r.q.topic.Closing(true); err != nil {
		return err
	}
	began := time.Now()
	for quiet := began; time.Since(quiet) < catchUpQuiet; {
		if time.Since(began) > catchUpLimit {
			return errors.Join(errStillArriving, r.q.topic.Closing(false))
		}
		before := r.seen
		if err := r.round(ctx, kafka.Reading{}); err != nil {
			return err
		}
		if r.seen > before {
			quiet = time.Now()
		}
		if err := backoff.Sleep(ctx, catchUpPause); err != nil {
			return err
		}
	}
	return r.q.topic.Closing(false)
}
