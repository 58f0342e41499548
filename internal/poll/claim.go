package poll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/rowscan"
)

// This file claims the rows that a scan has queued. The scan took no locks, so a row may have been changed, locked or
// leased since. A claim therefore tests each row again under a lock, and notes a checksum of the version that it read.

// PositionPrefix begins the position of a polled row.
const PositionPrefix = "poll:"

// batchBytes is the target size of a batch. A batch has at most twice that size, unless it consists of a single row.
const batchBytes = 1 << 20

// Row is a claimed row. It owns its cells.
type Row struct {
	binlog.Row

	Claim *Claim
}

// Claim represents a row from when it is read for publishing until it is marked. The row is *in flight* for that time.
type Claim struct {
	Position []byte    // poll:schema.table:key
	Since    time.Time // when the table had last caught up; the row was not due before then

	id        rowscan.RowID
	table     *table
	layout    *layout          // the table's layout when the row was claimed
	server    *mysqlconn.Login // the login of the connection that claimed the row; compared by pointer
	key       recordKey
	checksum  string // of the version that was read; once the row is in flight, only the writer uses it
	claimedAt time.Time
	failure   string // why the row could not be published, or empty; set by Settle
	// forgotten is set once scans may list the row again. A claim that ends without it keeps its row hidden from scans,
	// which is how a row that cannot be marked is kept from being returned again.
	forgotten atomic.Bool
}

// errRetryClaim rolls back a claim's transaction. It is not a failure: the next poll tries again, usually with a
// shorter queue or a smaller batch.
var errRetryClaim = errors.New("the claim must be repeated")

// claim takes one batch of rows from the head of the table's queue. It takes all rows of the batch or none.
func (p *Poller) claim(ctx context.Context, t *table) (rows []Row, err error) {
	c, l, ids := p.conn, t.layout, t.queue[:min(t.batchSize, len(t.queue))]
	if p.opts.ReadOnly {
		rows, err = p.readBatch(ctx, t, ids, rowscan.Query{})
	} else if err = c.UseImage(ctx, l.Policy.MinimalRowImage); err == nil {
		err = c.Batch(ctx, func() (err error) {
			rows, err = p.lockAndLease(ctx, t, ids)
			return err
		})
	}

	switch {
	case err == nil:
		t.queue = t.queue[len(ids):]
		return rows, nil
	case errors.Is(err, errRetryClaim): // the next poll tries again
	case c.skipLocked || !mysqlconn.LockConflict(err):
		return nil, err
	case len(ids) > 1: // without SKIP LOCKED, only claims of single rows can show which row is locked
		t.batchSize = 1
	default: // this single row is the locked one
		t.shortenQueue(ids, nil)
	}
	return nil, nil
}

// lockAndLease locks and reads the rows, and leases them if the table has lease columns. It must run in a transaction.
// It returns errRetryClaim unless it has obtained every row.
func (p *Poller) lockAndLease(ctx context.Context, t *table, ids []rowscan.RowID) ([]Row, error) {
	c, l := p.conn, t.layout
	// The scan took no locks, so its conditions are tested again. The rows are found by primary key under READ COMMITTED,
	// which takes no gap locks and so does not block the application's inserts.
	q := rowscan.Query{
		Conditions: []string{l.unpublishedSQL(), fmt.Sprintf("%s = %c", l.availabilitySQL(p.token, t.zone.behind), due)},
		Lock:       "FOR UPDATE",
	}
	if c.skipLocked {
		q.Lock += " SKIP LOCKED"
	}
	if !l.hasLeases() { // writing a lease changes the checksum, so writeLease returns it instead
		q.Extra = l.checksumSQL()
	}
	rows, err := p.readBatch(ctx, t, ids, q)
	if err != nil {
		return nil, err
	}

	// A missing row is locked, leased, delayed or gone. The rows after it may have its key, and must not overtake it.
	if t.shortenQueue(ids, rows) {
		return nil, errRetryClaim
	}

	if l.hasLeases() {
		leased, err := l.writeLease(ctx, c, ids, l.setClaimed(p.token, p.opts.Lease))
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			row.Claim.checksum = leased[row.Claim.id]
		}
	}
	// The writer needs each row's key in case the row must be published again. That must be the ordinary key, even if the
	// row's topic is stalled, so keyOf gets no test for stalls.
	for i := range rows {
		rows[i].Claim.key = p.keys.keyOf(t.binding, &rows[i].Row, nil)
	}

	// If this process was suspended for a while, another instance may be the leader by now, and these may be its rows.
	if !p.hooks.Allowed() {
		return nil, errRetryClaim
	}
	return rows, nil
}

// readBatch copies rows into memory, in the order of ids, and adapts the table's batch size to their size. It returns
// errRetryClaim if they are too large for one batch. q.Extra, if set, must select each row's checksum.
func (p *Poller) readBatch(ctx context.Context, t *table, ids []rowscan.RowID, q rowscan.Query) ([]Row, error) {
	const cellBytes = 32       // the memory of a cell, apart from its value
	size, now := 1, time.Now() // size starts at 1 because it becomes a divisor
	fits := func() bool { return size <= 2*batchBytes || len(ids) == 1 }
	found := make(map[rowscan.RowID]Row, len(ids))
	q.RowLimit = p.opts.RowLimit
	err := t.layout.read(ctx, p.conn, ids, q, func(id rowscan.RowID, row *binlog.Row, from *rowscan.Rows) {
		size += from.Bytes() + cellBytes*len(row.Cells)
		if !fits() {
			return
		}

		kept := *row
		if len(ids) > 1 { // the next row would overwrite this one; a single row, which may be large, needs no copy
			kept = cloneRow(kept, from.Bytes())
		}
		claim := &Claim{
			Position: from.AppendPosition([]byte(PositionPrefix)), Since: t.caughtUpAt,
			id: id, table: t, layout: t.layout, server: &p.conn.Login, claimedAt: now,
		}
		if q.Extra != "" {
			claim.checksum = from.Extra()
		}
		found[id] = Row{kept, claim}
	})
	if err != nil {
		return nil, err
	}

	// The batch size shrinks at once, but at most doubles, in case the next rows are large again.
	t.batchSize = max(1, min(batchRows, 2*t.batchSize, len(ids)*batchBytes/size))
	if !fits() {
		return nil, errRetryClaim
	}

	// The query has no ORDER BY on the sort key, so the order of the queue is restored here.
	rows := make([]Row, 0, len(ids))
	for _, id := range ids {
		if row, ok := found[id]; ok {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// cloneRow copies a row's values into one buffer. size is their expected total in bytes.
func cloneRow(row binlog.Row, size int) binlog.Row {
	image := make([]byte, 0, size)
	row.Cells = slices.Clone(row.Cells)
	for i := range row.Cells {
		from := len(image)
		image = append(image, row.Cells[i].Raw...)
		row.Cells[i].Raw = slices.Clip(image[from:])
	}
	return row
}
