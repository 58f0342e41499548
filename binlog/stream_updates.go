package binlog

import (
	"errors"
	"iter"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
)

// The relay publishes only inserts. An application that inserts a row and then updates it may expect the new values to
// be published, so the Reader shows updated and deleted rows to the caller (Options.WatchUpdates). Nothing here changes
// what is published, and a row that cannot be decoded is left out instead of halting the Reader.

// UpdateWatch sees the rows that one transaction updates or deletes in watched tables. It is called from
// Reader.Next, and is dropped without notice if the transaction does not commit.
type UpdateWatch interface {
	// At precedes the rows of each event, with the time at which their statement began.
	At(time.Time)
	// Add receives a row's images, as event.Updates has them. They are valid during the call, which may change them.
	// inserts says that the transaction has inserted into t. Add returns true to ask for an early Compare.
	Add(t *event.Table, before, after []event.Cell, inserts bool) (full bool)
	// WantsDeletes reports whether Delete should receive the rows of a DELETE event. inserts is as in Add.
	WantsDeletes(t *event.Table, inserts bool) bool
	// Delete receives a deleted row, which is valid during the call.
	Delete(t *event.Table, cells []event.Cell, inserts bool)
	// Compare receives the rows that the transaction has inserted so far. It is called at least after the last Add.
	Compare(inserted iter.Seq[*Row])
	// Commit is called before Next returns the transaction.
	Commit(gtid.GTID)
}

// updateBuffers are reused from one UPDATE event to the next.
type updateBuffers struct {
	rows          event.Updates
	before, after selectedImage
	inserts       Transaction
	inserted      Row
	deleted       event.Rows
	cells         []event.Cell
}

// watchUpdate passes the rows of an UPDATE event to the transaction's UpdateWatch. No update is published, so one that
// cannot be decoded is no reason to halt.
func (r *Reader) watchUpdate(ev *wire.Event, logged *event.Table, bigHead []byte) error {
	if r.opts.WatchUpdates == nil {
		return ev.Skip()
	}
	table, c := r.describeUpdated(logged)
	if table == nil {
		return ev.Skip()
	}
	if ev.Type == event.TypeUpdateRowsCompressed {
		if err := r.watched.dialect.inflated.Rows(ev, len(logged.Columns), bigHead, r.buf.size); err != nil {
			return err
		}
		ev.Type = event.TypeUpdateRowsV1
	}

	g, b := &r.current, &r.buf.updates
	if ev.Big == nil {
		b.rows.Reset(logged, ev.Type, ev.Body[wire.RowsHeadSize:])
	} else {
		b.rows.ResetStream(logged, ev.Type, ev.Big, ev.Big.Len())
	}

	r.openWatch(ev)
	inserts := g.rows.HasTable(table)
	for b.rows.Next() {
		before, after := b.rows.Before, b.rows.After
		if c != nil && c.Needed {
			if c.IsHistory(after) { // a DELETE under system versioning
				continue
			}
			before, after = b.before.convert(c, before), b.after.convert(c, after)
		}
		if g.updates.Add(table, before, after, inserts) {
			g.updates.Compare(r.insertedRows)
		}
	}
	if err := b.rows.Err(); err != nil && !errors.Is(err, event.ErrMalformed) {
		return err
	}
	return ev.Skip()
}

// openWatch returns the transaction's UpdateWatch, ready for the rows of an event.
func (r *Reader) openWatch(ev *wire.Event) UpdateWatch {
	g := &r.current
	if g.updates == nil {
		g.updates = r.opts.WatchUpdates()
	}
	g.updates.At(time.Unix(int64(ev.Timestamp), 0))
	return g.updates
}

// watchDelete passes the rows of a DELETE event to the transaction's UpdateWatch, if that asks for them. It leaves out
// events that are very large, compressed by MariaDB, or malformed.
func (r *Reader) watchDelete(ev *wire.Event, logged *event.Table) {
	if r.opts.WatchUpdates == nil || ev.Big != nil || ev.Type == event.TypeDeleteRowsCompressed {
		return
	}
	table, c := r.describeUpdated(logged)
	watch := r.openWatch(ev)
	inserts := r.current.rows.HasTable(table)
	if table == nil || !watch.WantsDeletes(table, inserts) {
		return
	}

	b := &r.buf.updates
	h, err := event.ParseRowsHeader(ev.Type, ev.Body)
	if err != nil || b.deleted.Reset(logged, h, ev.Body) != nil {
		return
	}
	defer b.deleted.Forget()
	b.cells = slices.Grow(b.cells[:0], len(logged.Columns))[:len(logged.Columns)]
	defer clear(b.cells)
	for b.deleted.Next(b.cells) {
		cells := b.cells
		if c != nil && c.Needed {
			cells = b.before.convert(c, cells)
		}
		watch.Delete(table, cells, inserts)
	}
}

// describeUpdated returns a table as its inserted rows have it, with the conversion on MariaDB. It returns nil if the
// names of the columns would need a lookup.
func (r *Reader) describeUpdated(t *event.Table) (*event.Table, *rowbuf.Conversion) {
	if !t.MariaDB {
		if !t.HasNames && !r.columns.knows(t) || !t.HasDisplays && r.columns.complete(t) != nil {
			return nil, nil
		}
		return t, nil
	}
	if r.watched.dialect.conversions[t] == nil && ddl.NeedsLayout(t) && !r.columns.knows(uncompressed(t)) {
		return nil, nil
	}
	c, err := r.conversionOf(t)
	if err != nil {
		return nil, nil
	}
	return c.Selected, c
}

// knows reports whether the remembered layout fits a table map.
func (c *columnTracker) knows(t *event.Table) bool {
	_, mismatch := c.Current(c.key(catalog.TableName{Schema: t.Schema, Name: t.Name})).Verify(t)
	return mismatch == nil
}

// insertedRows yields the rows of the open transaction. It stops at an error, which the caller of Next will meet too.
func (r *Reader) insertedRows(yield func(*Row) bool) {
	tx, row := &r.buf.updates.inserts, &r.buf.updates.inserted
	tx.GTID = r.current.gtid
	tx.rows.start(r.current.rows)
	defer tx.rows.stop()
	for {
		ok, _ := tx.NextRow(row)
		if !ok {
			return
		}
		if !tx.RowDeleted() && !yield(row) {
			return
		}
	}
}

// takeUpdates returns the UpdateWatch of a transaction that has no more rows, after its last Compare, or nil.
func (r *Reader) takeUpdates() UpdateWatch {
	watch := r.current.updates
	r.current.updates = nil
	if watch != nil {
		watch.Compare(r.insertedRows)
	}
	return watch
}

// selectedImage is an image of an updated row on MariaDB, with the columns of Conversion.Selected.
type selectedImage struct {
	cells []event.Cell
	text  []byte
}

// convert returns the cells as SELECT shows them, except that it does not inflate compressed values: their compressed
// bytes already show whether they have changed.
func (s *selectedImage) convert(c *rowbuf.Conversion, logged []event.Cell) []event.Cell {
	s.cells, s.text = s.cells[:0], s.text[:0]
	for i := range c.Layout {
		cell, role := logged[i], c.Layout[i].Role
		switch {
		case c.Layout[i].Hidden:
			continue
		case cell.State != event.CellValue: // nothing to convert
		case role.Size() > 0: // a UUID or an IP address, which is logged in binary
			from := len(s.text)
			s.text = rowbuf.AppendAddress(s.text, role, cell.Raw)
			cell.Raw = s.text[from:]
		case !c.Logged.Columns[i].Compressed || len(cell.Raw) == 0: // logged as SELECT shows it
		case cell.Raw[0] == 0: // the header byte says that the value was stored uncompressed
			cell.Raw = cell.Raw[1:]
		default:
			cell.State = event.CellDropped
		}
		s.cells = append(s.cells, cell)
	}
	return s.cells
}
