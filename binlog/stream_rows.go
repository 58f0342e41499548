package binlog

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
)

// handleTableMap records which table an id stands for in the row events of the current statement. The server logs a
// TABLE_MAP for every table that a statement locks for writing, so an unwatched table must be cheap: only its name is
// parsed. The table may get no rows, for example if a trigger writes to it only under a condition.
func (r *Reader) handleTableMap(ev *wire.Event) error {
	if err := r.requireTx(ev.Type); err != nil {
		return err
	}

	body := ev.Body
	if ev.Big != nil {
		body = make([]byte, min(tableNameEnd, ev.Big.Len()))
		if _, err := io.ReadFull(ev.Big, body); err != nil {
			return err
		}
	}
	id, schema, table, err := event.TableMapName(body)
	if err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}

	// A savepoint needs to know whether any table of the statement has triggers. Byte 7 is the high byte of the event's
	// flags.
	earlierTableHasTriggers := r.current.triggers && len(r.current.maps) > 0
	r.current.triggers = earlierTableHasTriggers || body[7]&tableHasTriggers != 0

	m := tableMap{id: id}
	var found *watchedTable
	// A transaction that only saves the checkpoint must be recognized, or it would cause another save.
	if !r.own.empty() && r.own.find(schema, table) != nil {
		r.current.wroteOwn = true // even if a watched pattern matches it
	} else {
		r.current.wroteOthers = true
		var rule *catalog.TableName
		found, rule = r.watched.lookUp(schema, table)
		if rule != nil {
			name := catalog.TableName{Schema: string(schema), Name: string(table)}
			r.current.variants = append(r.current.variants, caseVariant{id, name, *rule})
		}
		if found == nil {
			m.retired = r.retired(schema, table)
			m.nonOutbox = r.current.changedNonOutbox || !r.isOtherOutbox(schema, table)
		} else if r.catchUps != nil && r.readBefore(found.name) {
			// An earlier Reader has published these rows; see CatchUp.
			found = nil
		}
	}

	if found != nil && ev.Big != nil {
		if body, err = readRest(body, ev.Big); err != nil {
			return err
		}
	}
	if found != nil {
		if m.table, err = r.watched.columnsOf(found, body); err != nil {
			return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
		}
	}
	r.current.maps = append(r.current.maps, m)
	return ev.Skip()
}

const (
	// tableHasTriggers is MariaDB's TM_BIT_HAS_TRIGGERS_F in the high byte of a TABLE_MAP's flags.
	tableHasTriggers = 0x40
	// tableNameEnd is the largest offset at which a TABLE_MAP's names end: id, flags, two names with length and NUL.
	tableNameEnd = 8 + 2*(1+255+1)
	// maxTableMap is the largest TABLE_MAP of a watched table: thousands of columns, or long lists of ENUM members.
	maxTableMap = 16 << 20
)

// readRest appends the rest of a large table map to head.
func readRest(head []byte, b wire.BigBody) ([]byte, error) {
	if b.Len() > maxTableMap {
		return nil, fmt.Errorf("%w: table map of %d bytes", wire.ErrCorrupt, b.Len())
	}
	rest, err := io.ReadAll(b) // grows with the data received, not with the size that the event claims
	return append(head, rest...), err
}

// handleRows finds the table of a row event, runs the checks that an insert needs, and passes the event to keepRows.
func (r *Reader) handleRows(ev *wire.Event) error {
	if err := r.requireTx(ev.Type); err != nil {
		return err
	}

	bigHead := r.buf.rowsHead[:] // on the stack it would escape with each row event
	head := ev.Body
	if ev.Big != nil {
		if _, err := io.ReadFull(ev.Big, bigHead); err != nil {
			return err
		}
		head = bigHead
	}
	id, flags, err := event.RowsTableID(head)
	if err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}

	// Without its table map, nothing shows that the event has no outbox rows, so it cannot be skipped.
	m, known := r.current.mapOf(id)
	if !known && id != event.DummyTableID {
		return r.unexpectedEvent("%s for table id %d without a table map", ev.Type, id)
	}
	r.current.changedNonOutbox = r.current.changedNonOutbox || m.nonOutbox
	table := m.table
	if r.isScanner && table != nil { // a scanner keeps no rows
		r.inserted = r.inserted || ev.Inserts()
		table = nil
	}

	// The names must be found now, because later DDL changes the tracked layout. On MariaDB, conversionOf finds
	// the names.
	incomplete := table != nil && !table.HasDisplays && !table.MariaDB
	if incomplete && (ev.Inserts() || r.opts.Deletes) {
		if err := r.columns.complete(table); err != nil {
			return err
		}
	}

	// An insert into an unwatched table may still be an outbox row, of a rule that is misspelled or was removed.
	if len(r.current.variants) > 0 && ev.Inserts() {
		if err := r.checkCase(id); err != nil {
			return err
		}
	}
	if len(r.opts.Retired) > 0 && ev.Inserts() {
		r.noteRetired(id)
	}

	err = r.keepRows(ev, table, bigHead)
	if flags&event.RowsStatementEnd != 0 {
		r.current.endStatement()
	}
	return err
}

// handleFragment handles a piece of a row event that MariaDB 12.3 has split. The pieces are not joined, so they can be
// passed only if their statement writes no watched table.
func (r *Reader) handleFragment(ev *wire.Event) error {
	if err := ev.Skip(); err != nil {
		return err
	}
	g := &r.current
	watched := func(m tableMap) bool { return m.table != nil }
	if len(g.maps) > 0 && len(g.variants) == 0 && !slices.ContainsFunc(g.maps, watched) {
		for _, m := range g.maps {
			r.noteRetired(m.id)
			g.changedNonOutbox = g.changedNonOutbox || m.nonOutbox
		}
		return nil
	}
	return r.halt(ReasonUnknownEvent, "a statement on an outbox table at "+r.coordinates()+
		" has a row event in fragments (PARTIAL_ROW_DATA), which the relay cannot read",
		"raise binlog_row_event_fragment_threshold above the size of the largest row; "+hintInsertAgain)
}

// keepRows copies an insert into a watched table to the transaction's log, and also a delete under Options.Deletes. It
// skips any other row event. table is nil if it is unwatched. bigHead is the part of a large event that was already
// read.
func (r *Reader) keepRows(ev *wire.Event, table *event.Table, bigHead []byte) error {
	if table == nil {
		return ev.Skip()
	}

	switch ev.Type {
	case event.TypeWriteRows, event.TypeWriteRowsV1:
		// The usual outbox row needs no preparation.
	case event.TypeWriteRowsCompressed:
		if err := r.watched.dialect.inflated.Rows(ev, len(table.Columns), bigHead, r.buf.size); err != nil {
			return err
		}
	case event.TypeDeleteRows, event.TypeDeleteRowsV1, event.TypeDeleteRowsCompressed:
		r.metrics.ignored.WithLabelValues(r.metrics.tables.Of(table.Schema+"."+table.Name), "delete").Inc()
		if !r.opts.Deletes {
			r.watchDelete(ev, table)
			return ev.Skip()
		}
		if ev.Type == event.TypeDeleteRowsCompressed {
			if err := r.watched.dialect.inflated.Rows(ev, len(table.Columns), bigHead, r.buf.size); err != nil {
				return err
			}
			ev.Type = event.TypeDeleteRowsV1
		}
		if ev.Big != nil || int64(len(ev.Body)) > r.opts.RowLimit { // only inserts can be split
			return ev.Skip()
		}
	default:
		r.metrics.ignored.WithLabelValues(r.metrics.tables.Of(table.Schema+"."+table.Name), "update").Inc()
		r.updates++
		return r.watchUpdate(ev, table, bigHead)
	}

	size := int64(len(ev.Body))
	body := io.Reader(nil) // the whole body of a streamed event
	if ev.Big != nil {
		size = int64(len(bigHead) + ev.Big.Len())
		body = io.MultiReader(bytes.NewReader(bigHead), ev.Big)
	}

	log := r.current.rows
	var err error
	var c *rowbuf.Conversion
	if table.MariaDB {
		if c, err = r.conversionOf(table); err != nil {
			return err
		}
		table = c.Selected
	}

	switch {
	case c != nil && c.Needed:
		err = r.convertRows(c, ev, body, size)
	case size > r.opts.RowLimit:
		// A single row may exceed the limit, and only splitting the event shows which one.
		if body == nil {
			body = bytes.NewReader(ev.Body)
		}
		err = r.splitRows(table, ev.Type, body, size)
	case body == nil:
		err = log.Add(table, byte(ev.Type), ev.Body)
	default:
		err = log.AddFrom(table, byte(ev.Type), int(size), body)
	}
	if err == nil {
		err = ev.Skip() // verifies the checksum of a streamed event
	}
	r.metrics.spooled.Set(float64(r.buf.spool.Used))
	return err
}

// splitRows logs the rows of an event over the row limit one by one.
func (r *Reader) splitRows(table *event.Table, t event.Type, body io.Reader, size int64) error {
	err := r.buf.splitter.Reset(table, t, body, uint64(size), uint64(r.opts.RowLimit))
	if err == nil {
		err = r.current.rows.AddSplit(table, &r.buf.splitter, r.opts.RowLimit)
	}
	return asCorrupt(err)
}

// convertRows puts the converted rows of an event into the log. body is nil if the event is in memory.
func (r *Reader) convertRows(c *rowbuf.Conversion, ev *wire.Event, body io.Reader, size int64) error {
	v := &r.watched.dialect.converter
	v.Begin(c, r.current.rows, r.opts.RowLimit)
	defer v.End()
	if body == nil {
		return asCorrupt(v.Add(ev.Type, ev.Body, nil))
	}
	err := r.buf.splitter.Reset(c.Logged, ev.Type, body, uint64(size), uint64(r.opts.RowLimit))
	if err == nil {
		err = v.AddSplit(&r.buf.splitter)
	}
	return asCorrupt(err)
}

func asCorrupt(err error) error {
	if errors.Is(err, event.ErrMalformed) {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	return err
}
