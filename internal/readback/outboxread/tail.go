package outboxread

import (
	"context"
	"encoding/json"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
)

// The audit and the watch command repeatedly read the part of the binlog that is new since their last read. Connecting
// each time would be expensive, because the server searches a whole binlog file for the start position of every new
// connection. A Tail therefore keeps one connection open. Each call of ReadThrough continues where the previous call
// stopped, and reads up to a position that the caller chooses.

const (
	// idleWait and idleHeartbeats tell ReadThrough when the server has nothing more to send. ReadThrough must have waited
	// at least idleWait for each of idleHeartbeats heartbeats, with no transaction in between. A heartbeat that arrives
	// sooner does not count, because it may have been buffered since the previous call.
	idleWait       = 50 * time.Millisecond
	idleHeartbeats = 2

	// searchLimit is how long heartbeats do not count if no transaction has arrived yet. The server also sends heartbeats
	// while it is still searching for the start position.
	searchLimit = 30 * time.Second
)

// Tail reads the binlog in consecutive parts, on one connection. It is not safe for concurrent use. After an error, the
// caller may only call Close.
type Tail struct {
	// OnUnreadable is called for transactions whose rows cannot be read from the binlog. It must not be nil.
	OnUnreadable func(loss.Loss)

	reader  *Reader
	ctx     context.Context
	cancel  context.CancelCauseFunc
	source  binlog.TransactionReader
	read    *gtid.Set           // the transactions that have been read
	next    *binlog.Transaction // received, but after the end of the last ReadThrough; or nil
	updates uint64              // the source's count of updates at the last call of Updated
	started bool                // source.Next has returned once, so the source has looked up the columns

	searchDeadline time.Time // heartbeats before this time do not count; zero after the first transaction
}

// OpenTail returns a Tail that reads the transactions after start, and that works until ctx ends. columns has the
// tables' column layouts at start, as Tail.Position returns them, or is nil if they are not known.
func (r *Reader) OpenTail(ctx context.Context, start *gtid.Set, columns json.RawMessage) (_ *Tail, err error) {
	t := &Tail{reader: r, read: start.Clone(), OnUnreadable: func(loss.Loss) {},
		searchDeadline: time.Now().Add(searchLimit)}
	if columns == nil {
		columns = r.unchanged.at(start)
	}

	t.source, err = r.openBinlog(start, binlog.Hooks{
		Columns: columns, Servers: r.allowedMissing, Lost: func(l loss.Loss) { t.OnUnreadable(l) },
	}, catalog.TableName{})
	if err != nil {
		return nil, err
	}

	t.ctx, t.cancel = context.WithCancelCause(ctx)
	// The source would try to reconnect forever. awaitOutage returns an error once it has been failing for queryTimeout.
	go func() { t.cancel(awaitOutage(t.ctx, t.source)) }()
	return t, nil
}

// AllowForgottenTransactions lets later Tails start on a server that no longer has certain harmless transactions. These
// are transactions without outbox rows that the relay has read and then removed from its position. The checkpoint lists
// them as "forgotten" in Checkpoint.Servers, which the caller passes as servers.
//
// The Tail's source receives that list under the key "rowless", for transactions that are known to have no outbox rows.
// The rest of servers is not passed on, because the source finds out those facts itself.
func (r *Reader) AllowForgottenTransactions(servers json.RawMessage) {
	var known struct {
		Forgotten *gtid.Set `json:"forgotten"`
	}
	r.allowedMissing = nil

	if json.Unmarshal(servers, &known) == nil && known.Forgotten != nil {
		r.allowedMissing, _ = json.Marshal(map[string]*gtid.Set{"rowless": known.Forgotten}) // a set always encodes
	}
}

// ColumnsAt returns the tables' column layouts at a position. The result combines the layouts in known, which may be
// nil, with those that can still be looked up on the server. The Reader must not have an open Tail: ColumnsAt connects
// under the same replica identity, so the server would disconnect that Tail.
func (r *Reader) ColumnsAt(ctx context.Context, position *gtid.Set, known json.RawMessage) (json.RawMessage, error) {
	t, err := r.OpenTail(ctx, position, known)
	if err != nil {
		return nil, err
	}
	defer t.Close()

	_, err = t.source.Next(t.ctx) // the source looks up the columns during its first Next
	if err != nil {
		return nil, err
	}
	return t.source.Columns(position)
}

// Close closes the connection to the server.
func (t *Tail) Close() {
	t.cancel(nil)
	t.source.Close()
}

// ReadThrough calls visit for the next rows, in commit order. It returns when it has read all transactions in end, when
// the next transaction with rows is not in end, or when the server has nothing more to send.
//
// The first call connects even if there is nothing to read. Connecting looks up the tables' columns, which would no
// longer be possible if a table were dropped before a later call.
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
				return nil // t.next keeps the transaction for the next call
			}
			// The empty Selection selects all rows.
			if err := t.reader.visitRows(tx, &Selection{}, &row, visit); err != nil {
				return err
			}
		}

		// Advance the position. tx.Lost has transactions that were read earlier and that the server no longer has.
		if tx.Lost != nil {
			t.read.Subtract(tx.Lost)
		}
		for _, gtids := range tx.Ranges {
			t.read.AddRange(gtids)
		}

		// If tx.Ranges is empty, the source has received only a heartbeat. The heartbeat shows that the server is idle only
		// if it was not already buffered, and if the server is no longer searching for the start position.
		if len(tx.Ranges) > 0 {
			idle, t.searchDeadline = 0, time.Time{}
		} else if time.Since(began) >= idleWait && began.After(t.searchDeadline) {
			idle++
		}
	}
	return nil
}

// Position returns the transactions that have been read, and the tables' column layouts at that position.
func (t *Tail) Position() (*gtid.Set, json.RawMessage, error) {
	position := t.read.Clone()
	columns, err := t.source.Columns(position)
	return position, columns, err
}

// Updated reports whether the transactions read since the previous call of Updated have updated an outbox row or
// altered an outbox table.
func (t *Tail) Updated() bool {
	before := t.updates
	t.updates = t.source.Updates()
	return t.updates > before
}
