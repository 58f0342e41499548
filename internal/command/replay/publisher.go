package replay

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/relay/kafkasink"
	"outbox-relay/router"
)

// Header marks a record that was published again. Its value is the time at which the command began to publish.
const Header = "outbox-relay-replay"

// ackTimeout is how long Kafka may acknowledge nothing while records are waiting.
const ackTimeout = 30 * time.Second

// Publisher publishes marked records, in order per key and outside any transaction. It stops at the first record that
// Kafka rejects. One goroutine uses it.
type Publisher struct {
	ctx     context.Context
	stop    context.CancelCauseFunc
	running sync.WaitGroup
	sink    *kafkasink.Sink
	mark    router.Header
	headers []router.Header
	sent    int64
	acked   atomic.Int64
}

// StartPublisher returns a Publisher that runs until ctx ends or Close is called.
func StartPublisher(ctx context.Context, o kafka.Options) (_ *Publisher, err error) {
	p := &Publisher{mark: router.Header{Key: Header, Value: time.Now().UTC().AppendFormat(nil, time.RFC3339Nano)}}
	p.sink, err = kafkasink.New(o, relay.SinkHooks{
		Acked:    func(seqs []uint64) { p.acked.Add(int64(len(seqs))) },
		Poisoned: func(bad *relay.Poison) { p.stop(bad) },
	})
	if err != nil {
		return nil, err
	}
	p.ctx, p.stop = context.WithCancelCause(ctx)
	p.running.Go(func() { p.stop(p.sink.Run(p.ctx)) })
	p.running.Go(func() { p.stop(p.awaitStall()) })
	return p, nil
}

func (p *Publisher) awaitStall() error {
	acked, moved := p.Acked(), time.Now()
	for backoff.Sleep(p.ctx, time.Second) == nil {
		p.sink.Flush() // the next row may take long to find
		s := p.sink.Stats()
		if now := p.Acked(); now != acked || s.Records == 0 {
			acked, moved = now, time.Now()
		} else if time.Since(moved) > ackTimeout {
			why := strings.Join(slices.Concat(s.Stalled, []string{s.Unreachable, s.LastError}), " ")
			return fmt.Errorf("Kafka acknowledged nothing for %v: %s", ackTimeout, strings.TrimSpace(why))
		}
	}
	return p.ctx.Err()
}

// Mark returns this Publisher's value of Header.
func (p *Publisher) Mark() []byte { return p.mark.Value }

// Acked returns the number of acknowledged records.
func (p *Publisher) Acked() int64 { return p.acked.Load() }

// Publish enqueues a copy of rec with Header. It blocks while the in-flight buffer is full.
func (p *Publisher) Publish(rec *router.Record) error {
	p.headers = append(p.headers[:0], rec.Headers...)
	p.headers = slices.DeleteFunc(p.headers, func(h router.Header) bool { return h.Key == Header })
	at := len(p.headers)
	if at > 0 && p.headers[at-1].Key == router.PositionHeader {
		at-- // the position stays last
	}
	p.headers = slices.Insert(p.headers, at, p.mark)
	marked := *rec
	marked.Headers = p.headers
	err := p.sink.Publish(p.ctx, &marked, uint64(p.sent+1))
	if err == nil {
		p.sent++
	}
	return cmp.Or(context.Cause(p.ctx), err)
}

// Drain waits until every record is acknowledged.
func (p *Publisher) Drain() error {
	err := p.sink.Drain(p.ctx)
	for err == nil && p.Acked() < p.sent { // the sink does not wait for the callback about a rejected record
		err = backoff.Sleep(p.ctx, time.Millisecond)
	}
	return cmp.Or(context.Cause(p.ctx), err)
}

// Close drops unacknowledged records and disconnects.
func (p *Publisher) Close() {
	p.stop(nil)
	p.running.Wait()
}
