// Package sink declares what the relay needs from the destination of its records. The Kafka publisher and the printer
// in package stdout implement [Sink].
package sink

import (
	"context"
	"errors"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// Sink publishes records, and keeps the records of each key in order. It reports acknowledgements through Hooks.
type Sink interface {
	// Run publishes until ctx ends, then drops unacknowledged records and returns promptly.
	Run(ctx context.Context) error
	// Publish enqueues a copy of rec; seq comes back with its acknowledgement. It blocks while the in-flight buffer is
	// full. It returns a *Poison if rec can never be published and no earlier record of its key is waiting. Any other
	// error means that ctx or the sink has ended. After an error, rec is not enqueued.
	Publish(ctx context.Context, rec *router.Record, seq uint64) error
	// Refuse enqueues a copy of a poison record, so that Hooks.Judge sees it after the earlier records of its key
	// are acknowledged. It blocks like Publish. If there is nothing to wait for, it enqueues nothing and returns p.
	Refuse(ctx context.Context, rec *router.Record, seq uint64, p *poison.Poison) error
	// Flush signals that no more records are coming for now.
	Flush()
	// Drain waits until every record is acknowledged, except those that a poison record blocks.
	Drain(ctx context.Context) error
	// Stats returns the current state.
	Stats() Stats
}

// Transactional is a Sink that commits records together with the checkpoint after them, so that read_committed
// consumers see each record once. It does not call Hooks.Acked: records count when their transaction commits.
type Transactional interface {
	Sink
	// Due receives when the open transaction should end: the source is idle, or the transaction is large or old.
	Due() <-chan struct{}
	// Cut closes the open transaction, with c as its checkpoint. Later records belong to the next one. It does not
	// block. Publish must not run meanwhile, and Commit must return nil before the next Cut.
	Cut(c *checkpoint.Checkpoint) error
	// Commit returns nil once the transaction that was cut is visible. After ctx's error the outcome is unknown and
	// Commit may be called again. Any other error means that the sink has ended.
	Commit(ctx context.Context) error
}

// Errors with which Run, Publish and Commit end a Transactional.
var (
	// ErrFenced means that Kafka fenced the producer. The stored fencing token shows whether another instance
	// took over.
	ErrFenced = errors.New("the producer was fenced")
	// ErrAborted means that the transaction was lost and must be published again from the last checkpoint.
	ErrAborted = errors.New("the transaction was aborted")
)

// Hooks connect a sink to its session. All are safe for concurrent use and none blocks.
type Hooks struct {
	// Acked receives the sequence number of each acknowledged record once. The slice is valid only during the call.
	Acked func(seqs []uint64)
	// Judge applies the poison policy, once everything before rec in its partition is acknowledged. It owns rec, which
	// is the replacement if that was rejected too. If drop is set, the sink discards the record and acknowledges it.
	// Otherwise the sink takes ownership of instead, which may go to any topic, and acknowledges it under the record's
	// sequence number. With neither, the sink halts the partition and calls Poisoned.
	Judge func(p *poison.Poison, rec *router.Record) (instead *router.Record, drop bool)
	// Poisoned receives a poison record that has halted its partition. Nothing after it in the partition will be sent.
	Poisoned func(*poison.Poison)
	// Allowed reports whether a request may be sent now. The sink polls it for as long as it returns false.
	Allowed func() bool
	// Lost records a possible loss. Call it before anything after the loss is acknowledged.
	Lost func(loss.Loss)
}
