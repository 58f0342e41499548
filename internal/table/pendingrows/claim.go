package pendingrows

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

// PositionPrefix begins the position of a polled row.
const PositionPrefix = "poll:"

// batchBytes is the size that a batch aims at. It has at most twice as much, or a single row.
const batchBytes = 1 << 20

// Row is a claimed row. It owns its cells.
type Row struct {
	binlog.Row

	Claim *Claim
}

// Claim stands for a row from when it is read until it is marked.
type Claim struct {
	Position []byte    // poll:schema.table:key
	Since    time.Time // the row was not due before then

	id        rowscan.RowID
	table     *table
	layout    *layout
	server    *mysqlconn.Login // where it was claimed
	key       recordKey
	checksum  string // the version that was published
	claimedAt time.Time
	failure   string
	forgotten atomic.Bool // scans that start from now on see what became of the row
}

// errRetryClaim undoes a claim after the table's queue or batch size was adjusted.
var errRetryClaim = errors.New("the claim must be repeated")

// claim takes rows from the head of the table's queue. It may take none.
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
	case errors.Is(err, errRetryClaim):
	case c.skipLocked || !mysqlconn.LockConflict(err):
		return nil, err
	case len(ids) > 1: // without SKIP LOCKED, only smaller claims can find the locked row
		t.batchSize = 1
	default:
		t.cutQueue(ids, nil)
	}
	return nil, nil
}

// lockAndLease locks, reads and leases all the rows, or returns errRetryClaim.
func (p *Poller) lockAndLease(ctx context.Context, t *table, ids []rowscan.RowID) ([]Row, error) {
	c, l := p.conn, t.layout
	q := rowscan.Query{
		Conditions: []string{l.isUnpublished(), fmt.Sprintf("%s = %c", l.availabilitySQL(p.token), due)},
		Lock:       "FOR UPDATE",
	}
	if c.skipLocked {
		q.Lock += " SKIP LOCKED"
	}
	if !l.hasLeases() { // writing a lease changes the checksum
		q.Extra = l.checksumSQL()
	}
	rows, err := p.readBatch(ctx, t, ids, q)
	if err != nil {
		return nil, err
	}
	if t.cutQueue(ids, rows) {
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
	for i := range rows {
		rows[i].Claim.key = p.keys.keyOf(t.binding, &rows[i].Row, nil)
	}
	if !p.hooks.Allowed() { // after a freeze, these may be the rows of the next leader
		return nil, errRetryClaim
	}
	return rows, nil
}

// readBatch copies rows into memory, in the order of ids, and fits the table's batch size to theirs. It returns errRetryClaim if
// they are too large for one batch. q.Extra, if set, selects their checksums.
func (p *Poller) readBatch(ctx context.Context, t *table, ids []rowscan.RowID, q rowscan.Query) ([]Row, error) {
	const cellBytes = 32
	size, now := 1, time.Now()
	fits := func() bool { return size <= 2*batchBytes || len(ids) == 1 }
	found := make(map[rowscan.RowID]Row, len(ids))
	q.RowLimit = p.opts.RowLimit
	err := t.layout.read(ctx, p.conn, ids, q, func(id rowscan.RowID, row *binlog.Row, from *rowscan.Rows) {
		size += from.Bytes() + cellBytes*len(row.Cells)
		if !fits() {
			return
		}
		kept := *row
		if len(ids) > 1 { // no other row will overwrite a single one, which may be large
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
	t.batchSize = max(1, min(batchRows, 2*t.batchSize, len(ids)*batchBytes/size))
	if !fits() {
		return nil, errRetryClaim
	}
	rows := make([]Row, 0, len(ids))
	for _, id := range ids {
		if row, ok := found[id]; ok {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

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
