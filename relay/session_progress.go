package relay

import (
	"context"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/async"
)

// progress records how far a session has read and published. The pump, the sink's goroutines and Status share it.
type progress struct {
	tracker *checkpoint.Tracker
	room    chan struct{} // signalled when fewer transactions are in flight
	began   time.Time     // when the session began
	// behindSince is where the lag counts from until this session has read something; see Relay.behindSince.
	behindSince time.Time

	inSnapshot        atomic.Bool  // the RowSource is being read, not yet the binlog
	caughtUp          atomic.Bool  // at least once; see atEnd for the present
	enqueuing         atomic.Bool  // the pump is passing a transaction to the sink
	unread            atomic.Bool  // a transaction has arrived since caughtUpAt, or may have been committed
	lastAge           atomic.Int64 // age in µs of the transaction that was read at caughtUpAt; 0 for a heartbeat
	tableWaitingSince atomic.Int64 // Unix µs since when a table cannot be polled; 0 if all can
	caughtUpAt        atomic.Int64 // Unix µs when the source last had nothing more to send; 0 if never
	polledAt          atomic.Int64 // Unix µs of the last poll; at first, when the session began
	lastAck           atomic.Int64 // Unix µs of the last acknowledgement
	refreshDue        atomic.Bool  // the next save must store even the relay's own transactions
}

func newProgress(tracker *checkpoint.Tracker) *progress {
	p := &progress{tracker: tracker, room: make(chan struct{}, 1), began: time.Now()}
	p.polledAt.Store(p.began.UnixMicro())
	return p
}

const (
	// settleTime is how long the pump may be busy before it counts as behind.
	settleTime = time.Second
	// blockedAfter is how long a busy pump may see no acknowledgement before it counts as blocked.
	blockedAfter = 2 * time.Second
)

// beginTransaction notes that the pump has a transaction to enqueue. endTransaction follows unless the pump ends.
func (p *progress) beginTransaction() {
	p.unread.Store(true)
	p.enqueuing.Store(true)
}

func (p *progress) endTransaction() { p.enqueuing.Store(false) }

// reachedEnd notes that the source had nothing more to send after tx.
func (p *progress) reachedEnd(tx *binlog.Transaction) {
	now, age := time.Now().UnixMicro(), int64(0)
	if len(tx.Ranges) > 0 && tx.CommitMicros > 0 {
		age = now - tx.CommitMicros
	}
	p.lastAge.Store(age)
	p.caughtUpAt.Store(now)
	p.unread.Store(false)
}

// atEnd reports whether, a moment ago, the relay had read everything that the source has. patience is the time within
// which an idle source confirms that with a heartbeat.
func (p *progress) atEnd(patience time.Duration) bool {
	unread, quiet := p.unread.Load(), time.Since(time.UnixMicro(p.caughtUpAt.Load()))
	switch {
	case !p.caughtUp.Load(), quiet >= patience:
		return false
	case quiet < settleTime:
		// On a slow link, the reader runs out of data after each transaction of a backlog. The transaction's age
		// reveals that.
		return p.lastAge.Load() < patience.Microseconds()
	}
	return !unread
}

// blocked reports whether the pump is waiting for room while nothing is acknowledged. oldest is sink.Stats.OldestAge.
func (p *progress) blocked(oldest time.Duration) bool {
	return p.enqueuing.Load() && oldest > blockedAfter && time.Since(time.UnixMicro(p.lastAck.Load())) > blockedAfter
}

// quietFor returns the time since the last sign of progress: an acknowledgement, a poll, or reaching the source's end.
func (p *progress) quietFor() time.Duration {
	return time.Since(time.UnixMicro(max(p.lastAck.Load(), p.caughtUpAt.Load(), p.polledAt.Load())))
}

// acked passes acknowledgements to the tracker.
func (p *progress) acked(seqs []uint64) {
	p.lastAck.Store(time.Now().UnixMicro()) // first: the tracker's observer reads it
	p.wakeIfAdvanced(p.tracker.Acked(seqs))
}

// committed acknowledges everything before the mark.
func (p *progress) committed(m checkpoint.Mark) {
	p.lastAck.Store(time.Now().UnixMicro())
	p.wakeIfAdvanced(p.tracker.AckedThrough(m))
}

// wakeIfAdvanced takes the result of a call to the tracker, and wakes waitRoom if that call has made room.
func (p *progress) wakeIfAdvanced(a checkpoint.Advance) {
	if a.Transactions > 0 {
		async.Notify(p.room)
	}
}

// waitRoom blocks while limit transactions are in flight. A stalled topic would otherwise grow the tracker unbounded.
func (p *progress) waitRoom(ctx context.Context, limit int, out sink.Sink) error {
	for p.tracker.InFlight() >= limit {
		out.Flush() // no record follows for now, so the sink should not wait to fill its batches
		select {
		case <-p.room:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
