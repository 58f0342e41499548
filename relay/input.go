package relay

import (
	"context"
	"errors"

	"outbox-relay/binlog"
)

// input is where the pump's rows come from: the binlog, a snapshot or polling.
type input interface {
	// run passes rows to the pump. It returns nil when the next input should take over, errCaughtUp under
	// UntilCaughtUp, and errPaused at a pause, after which it is called again.
	run(c contexts) error
	// Status returns the state of the connection. Safe for concurrent use.
	Status() binlog.Status
	// Close disconnects. It may be called more than once, but not during run.
	Close() error
}

// contexts bound the work of an input. At a stop, read ends first and enqueue one drain timeout later, so that a
// transaction is enqueued whole.
type contexts struct {
	read, enqueue context.Context
	unpaused      context.Context // ends with read, or at a pause
}

// orPaused returns errPaused if a pause caused err, and otherwise err. Use it only where the input can continue later.
func (c contexts) orPaused(err error) error {
	if errors.Is(err, context.Canceled) && errors.Is(context.Cause(c.unpaused), errPaused) && c.enqueue.Err() == nil {
		return errPaused
	}
	return err
}

// follower acts on the rows of the binlog and of snapshots after they are published. The inputs announce those rows.
type follower interface {
	// beforeTransaction precedes the rows of tx, and removes tx.Lost from the position. It may hold the pump back.
	beforeTransaction(ctx context.Context, from Source, tx *binlog.Transaction) error
	// beforeBatch holds a snapshot back while the follower is full, or until ctx ends.
	beforeBatch(ctx context.Context)
	// Select precedes the routing of a snapshot row, and Enqueued follows if the sink takes it.
	Select(seq uint64, position []byte, row *binlog.Row)
	Enqueued()
	// finish lets the follower catch up after the last save of a clean stop. ctx is that of Run.
	finish(ctx, work context.Context) error
}
