package outboxread

import (
	"context"
	"encoding/json"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/relay"
)

const (
	// A Tail has reached the end of the binlog once it has had to wait idleWait for each of idleHeartbeats heartbeats. Those
	// that come at once were buffered since the last read.
	idleWait       = 50 * time.Millisecond
	idleHeartbeats = 2
	// A server also sends heartbeats while it searches a file for the start. So for up to searchLimit, those before the
	// first transaction do not count.
	searchLimit = 30 * time.Second
)

// Tail reads the binlog piece by piece on one connection, because a server searches a whole file for each new one. One
// goroutine uses it. After an error it can only be closed.
type Tail struct {
	// OnUnreadable is called for transactions whose rows the binlog does not show.
	OnUnreadable func(loss.Loss)

	reader  *Reader
	ctx     context.Context
	cancel  context.CancelCauseFunc
	source  relay.Source
	read    *gtid.Set
	next    *binlog.Transaction // the first one after the last piece, or nil
	updates uint64
	started bool // the source has returned a step, so it knows the columns

	searchDeadline time.Time // until then, unless it is zero
}

// OpenTail returns a Tail that begins after a position and works until ctx ends. columns are as Tail.Position returns.
func (r *Reader) OpenTail(ctx context.Context, start *gtid.Set, columns json.RawMessage) (_ *Tail, err error) {
	t := &Tail{reader: r, read: start.Clone(), OnUnreadable: func(loss.Loss) {}, searchDeadline: time.Now().Add(searchLimit)}
	if columns == nil {
		columns = r.unchanged.at(start)
	}
	t.source, err = r.openBinlog(start, relay.SourceHooks{
		Columns: columns, Servers: r.allowedMissing, Lost: func(l loss.Loss) { t.OnUnreadable(l) },
	})
	if err != nil {
		return nil, err
	}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	go func() { t.cancel(awaitOutage(t.ctx, t.source)) }()
	return t, nil
}

// AllowForgottenTransactions lets a Tail begin on a server that lacks the transactions which the relay has forgotten, because they had no
// outbox rows. servers has the form of Checkpoint.Servers. A Tail finds out everything else for itself.
func (r *Reader) AllowForgottenTransactions(servers json.RawMessage) {
	var known struct {
		Forgotten *gtid.Set `json:"forgotten"`
	}
	r.allowedMissing = nil

	if json.Unmarshal(servers, &known) == nil && known.Forgotten != nil {
		r.allowedMissing, _ = json.Marshal(map[string]*gtid.Set{"rowless": known.Forgotten}) // a set always encodes
	}
}

// ColumnsAt returns the column layouts at a position: the known ones, and those that the server can still tell. No Tail
// may be open, since the server would end its connection.
func (r *Reader) ColumnsAt(ctx context.Context, position *gtid.Set, known json.RawMessage) (json.RawMessage, error) {
	t, err := r.OpenTail(ctx, position, known)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	_, err = t.source.Next(t.ctx) // the lookup precedes the first step
	if err != nil {
		return nil, err
	}
	return t.source.Columns(position)
}

// Close disconnects.
func (t *Tail) Close() {
	t.cancel(nil)
	t.source.Close()
}

// ReadThrough visits the next rows in commit order, up to the first transaction that end lacks. The first call
// connects even with nothing to read, because the columns cannot be looked up once a table is dropped.
func (t *Tail) ReadThrough(end *gtid.Set, visit func(*Row) error) error {
	row := Row{FromBinlog: true, Ordered: true}
	for idle := 0; idle < idleHeartbeats && (!t.started || !t.read.ContainsSet(end)); t.next = nil {
		began := time.Now()
		if t.next == nil {
			var err error
			t.next, err = t.source.Next(t.ctx)
			if t.ctx.Err() != nil {
				return context.Cause(t.ctx)
			} else if err != nil {
				return err
			}
		}
		t.started = true
		tx := t.next
		if tx.HasRows {
			if !end.Contains(tx.GTID) {
				return nil
			}
			if err := t.reader.visitRows(tx, &Selection{}, &row, visit); err != nil {
				return err
			}
		}
		if tx.Lost != nil {
			t.read.Subtract(tx.Lost)
		}
		for _, gtids := range tx.Ranges {
			t.read.AddRange(gtids)
		}
		if len(tx.Ranges) > 0 {
			idle, t.searchDeadline = 0, time.Time{}
		} else if time.Since(began) >= idleWait && began.After(t.searchDeadline) {
			idle++
		}
	}
	return nil
}

// Position returns the transactions that were read, and the column layouts there.
func (t *Tail) Position() (*gtid.Set, json.RawMessage, error) {
	position := t.read.Clone()
	columns, err := t.source.Columns(position)
	return position, columns, err
}

// Updated reports whether an outbox row was updated, or its table altered, in what was read since the last call.
func (t *Tail) Updated() bool {
	counter, ok := t.source.(interface{ Updates() uint64 })
	if !ok {
		return true
	}
	before := t.updates
	t.updates = counter.Updates()
	return t.updates > before
}
