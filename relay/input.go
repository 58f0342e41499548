package relay

import (
	"context"
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
)

// input is where the pump's rows come from: the binlog, a snapshot or polling.
type input interface {
	// run passes rows to the pump. It returns nil when the next input should take over, errCaughtUp under
	// UntilCaughtUp, and errPaused at a pause, after which it is called again.
	run(ctxs inputContexts) error
	// Status returns the state of the connection. Safe for concurrent use.
	Status() binlog.Status
	// Close disconnects. It may be called more than once, but not during run.
	Close() error
}

// inputContexts bound the work of an input. At a stop, read ends first. enqueue ends one drain timeout later, so that
// the transaction that has been read can be enqueued whole.
type inputContexts struct {
	read, enqueue context.Context
	unpaused      context.Context // ends with read, or at a pause
}

// orPaused returns errPaused if a pause caused err, and otherwise err. Use it only where the input can continue later.
func (c inputContexts) orPaused(err error) error {
	if errors.Is(err, context.Canceled) && errors.Is(context.Cause(c.unpaused), errPaused) && c.enqueue.Err() == nil {
		return errPaused
	}
	return err
}

// RowSource returns rows that are read with SELECT, in batches. The binlog is read once a batch is caught up.
type RowSource interface {
	// Next blocks until there is a batch, which is valid until the next call.
	Next(ctx context.Context) (RowBatch, error)
	// Status returns the state of the connection. Safe for concurrent use.
	Status() binlog.Status
	Close() error
}

// RowBatch is a run of rows. Unlike a transaction, it can be resumed after any row.
type RowBatch interface {
	// NextRow fills row, whose Number is 0, or returns false after the last one.
	NextRow(row *binlog.Row) (bool, error)
	// Position identifies the current row, whenever it is read. The bytes are valid until the next row.
	Position() []byte
	// Cursor returns the resume point after the first n rows that NextRow returned. It may be called while NextRow
	// runs, because a Kafka transaction can end in the middle of a batch.
	Cursor(n int) *checkpoint.Snapshot
	// CaughtUp reports whether this is the last batch. Call it after NextRow returned false.
	CaughtUp() bool
}
