// Package republish publishes records again, with a header that marks them. Replays and repairs use it.
package republish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// ackTimeout is how long Kafka may acknowledge nothing while records are waiting.
const ackTimeout = 30 * time.Second

// Publisher publishes marked records, in order per key and outside any transaction. It skips a record that Kafka
// rejects; see Rejected. One goroutine uses it.
type Publisher struct {
	// OnSkip, if set before the first record, sees each skipped record. Its calls may overlap.
	OnSkip func(*poison.Poison, *router.Record)

	ctx     context.Context
	stop    context.CancelCauseFunc
	running sync.WaitGroup
	sink    *publisher.Publisher
	mark    router.Header
	headers []router.Header
	sent    int64
	acked   atomic.Int64 // or skipped
	skipped atomic.Int64
	first   atomic.Pointer[poison.Poison] // of the skipped records
}

// StartPublisher returns a Publisher that runs until ctx ends or Close is called.
func StartPublisher(ctx context.Context, o publisher.Options) (_ *Publisher, err error) {
	p := &Publisher{mark: markAt(time.Now())}
	p.sink, err = publisher.New(o, sink.Hooks{
		Acked:    func(seqs []uint64) { p.acked.Add(int64(len(seqs))) },
		Judge:    p.skip,
		Poisoned: func(bad *poison.Poison) { p.stop(bad) },
	})
	if err != nil {
		return nil, err
	}
	p.ctx, p.stop = context.WithCancelCause(ctx)
	p.running.Go(func() { p.stop(p.sink.Run(p.ctx)) })
	p.running.Go(func() { p.stop(p.awaitStall()) })
	return p, nil
}

// skip counts a rejected record, and tells the sink to drop it.
func (p *Publisher) skip(bad *poison.Poison, rec *router.Record) (instead *router.Record, drop bool) {
	p.first.CompareAndSwap(nil, bad)
	p.skipped.Add(1)
	if p.OnSkip != nil {
		p.OnSkip(bad, rec)
	}
	return nil, true
}

// Rejected returns why the first record was skipped, or nil.
func (p *Publisher) Rejected() error {
	if bad := p.first.Load(); bad != nil {
		return fmt.Errorf("%w; rows left out: %d", bad, p.skipped.Load())
	}
	return nil
}

func (p *Publisher) awaitStall() error {
	acked, moved := p.acked.Load(), time.Now()
	for backoff.Sleep(p.ctx, time.Second) == nil {
		p.sink.Flush() // the next row may take long to find
		s := p.sink.Stats()
		if now := p.acked.Load(); now != acked || s.Records == 0 {
			acked, moved = now, time.Now()
		} else if time.Since(moved) > ackTimeout {
			why := problem.Lines(s.Stalled)
			if err := cmp.Or(s.Unreachable, s.LastError); err != nil {
				why = append(why, err.Error())
			}
			return fmt.Errorf("Kafka acknowledged nothing for %v: %s", ackTimeout, problem.Join(why...))
		}
	}
	return p.ctx.Err()
}

// Mark returns this Publisher's value of Header.
func (p *Publisher) Mark() []byte { return p.mark.Value }

// Sent returns the number of records that Publish has accepted.
func (p *Publisher) Sent() int64 { return p.sent }

// Acked returns the number of acknowledged records.
func (p *Publisher) Acked() int64 { return p.acked.Load() - p.skipped.Load() }

// Publish enqueues a copy of rec with Header. It blocks while the in-flight buffer is full.
func (p *Publisher) Publish(rec *router.Record) error {
	p.headers = withMark(append(p.headers[:0], rec.Headers...), p.mark)
	marked := *rec
	marked.Headers = p.headers
	err := p.sink.Publish(p.ctx, &marked, uint64(p.sent+1))
	if bad, ok := errors.AsType[*poison.Poison](err); ok {
		p.skip(bad, rec)
		err = nil
		p.acked.Add(1)
	}
	if err == nil {
		p.sent++
	}
	return cmp.Or(context.Cause(p.ctx), err)
}

// Flush sends the enqueued records without waiting for more.
func (p *Publisher) Flush() { p.sink.Flush() }

// Drain waits until every record is acknowledged.
func (p *Publisher) Drain() error {
	err := p.sink.Drain(p.ctx)
	for err == nil && p.acked.Load() < p.sent { // the sink does not wait for the callback about a rejected record
		err = backoff.Sleep(p.ctx, time.Millisecond)
	}
	return cmp.Or(context.Cause(p.ctx), err)
}

// Close drops unacknowledged records and disconnects.
func (p *Publisher) Close() {
	p.stop(nil)
	p.running.Wait()
}
