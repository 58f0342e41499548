package verify

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/extsort"
)

// Consumers expect the rows of a key in the order in which they were written, so a repair publishes the oldest row
// first. A repair may read some rows from the binlog and others from the tables, and this file merges them into one
// order. Report.Repair and Report.EachRepairRecord use it through eachRowInRepairOrder.
//
// Rows whose INSERT is in the binlog are published in binlog order. Any other row follows the nearest preceding row of
// its table that is in the binlog, or comes first if there is none. For example, a table has the rows 1 to 4, and the
// binlog has the INSERT of 4 and then that of 2. The order is 1, 4, 2, 3.
//
// The comparison keeps no payloads, so a repair reads its rows a second time and recognizes them by a hash.

// rowsToRepair is a multiset of the rows that a repair publishes. Call add for each row, then sort, and then take.
type rowsToRepair struct {
	list  []rowToRepair      // sorted after the last add
	kinds map[entryKind]bool // whether there are rows from the tables, from the binlog, or both
	// needsSorting is set if reading the tables does not return the rows in binlog order.
	needsSorting bool
}

// rowToRepair is what a repair remembers about a row until it reads the row again.
type rowToRepair struct {
	version   uint64 // a hash of the row's table, id, content and kind; see entry.rowVersion
	insertSeq uint32 // numbers the row's INSERT in binlog order; 0 if the INSERT was not read
	taken     uint32 // in the first of several elements with the same version: how many of them were taken
}

// add adds the compared row e. Rows must be added in the order in which the comparison read them.
func (w *rowsToRepair) add(e *entry) {
	row := rowToRepair{version: e.rowVersion(), insertSeq: uint32(min(e.insertSeq, math.MaxUint32))}
	if e.kind == kindTableRow {
		// The order of reading is not enough if this row's INSERT precedes that of the previous row, or if the row has an
		// INSERT but its table is not read in the order of the INSERTs.
		overtakes := len(w.list) > 0 && row.insertSeq < w.list[len(w.list)-1].insertSeq
		w.needsSorting = w.needsSorting || overtakes || row.insertSeq > 0 && !e.timing.has(isInInsertOrder)
	}

	w.list = append(w.list, row)
	w.kinds[e.kind] = true
}

func (w *rowsToRepair) sort() {
	slices.SortFunc(w.list, func(a, b rowToRepair) int {
		return cmp.Or(cmp.Compare(a.version, b.version), cmp.Compare(a.insertSeq, b.insertSeq))
	})
}

// find returns the index of the first element with the given version, and whether there is one.
func (w *rowsToRepair) find(version uint64) (int, bool) {
	return slices.BinarySearchFunc(w.list, version, func(r rowToRepair, v uint64) int { return cmp.Compare(r.version, v) })
}

// take removes the oldest remaining row that has the same version as e, and returns that row's insertSeq. ok is false
// if there is no such row, which means that e needs no repair or has changed since the comparison.
func (w *rowsToRepair) take(e *entry) (insertSeq uint32, ok bool) {
	first, found := w.find(e.rowVersion())
	if !found {
		return 0, false
	}

	next := first + int(w.list[first].taken)
	if next == len(w.list) || w.list[next].version != w.list[first].version {
		return 0, false
	}

	w.list[first].taken++
	return w.list[next].insertSeq, true
}

// insertSeqOf returns the insertSeq of e, a row from a table, if the repair publishes that row from the binlog instead.
// Otherwise it returns 0.
func (w *rowsToRepair) insertSeqOf(e entry) uint32 {
	e.kind = kindBinlogRow
	if i, found := w.find(e.rowVersion()); found {
		return w.list[i].insertSeq
	}
	return 0
}

// eachRowInRepairOrder reads the rows again, and calls visit for each row that is in wanted, oldest first. d is a
// buffer that is refilled for each row. During each call, it holds the expected records of the visited row, and d.entry
// is the row's entry.
func (r *run) eachRowInRepairOrder(
	ctx context.Context, rows RowReaders, how outboxread.Scan, wanted *rowsToRepair, d *expectedSet,
	visit func(*outboxread.Row) error,
) error {
	// read calls next for every row, wanted or not, after it has filled d.
	read := func(next func(*outboxread.Row) error) (err error) {
		described := func(row *outboxread.Row) error {
			r.Progress.Count()
			if err := cmp.Or(ctx.Err(), r.builder.buildExpected(ctx, row, d)); err != nil {
				return err
			}
			return next(row)
		}

		if wanted.kinds[kindBinlogRow] {
			err = rows.Binlog(ctx, described)
		}
		if err == nil && wanted.kinds[kindTableRow] {
			err = rows.Tables(ctx, how, described)
		}
		return err
	}

	// If all rows come from one place and are already in order, they can be visited as they are read.
	if len(wanted.kinds) == 1 && !wanted.needsSorting {
		return read(func(row *outboxread.Row) error {
			if _, ok := wanted.take(&d.entry); !ok {
				return nil
			}
			return visit(row)
		})
	}

	// Otherwise sort the rows on disk, by insertSeq and then by the order of reading. A row without an insertSeq takes the
	// highest insertSeq that its table has had so far.
	sorted := newRowSorter(r.TempDir)
	defer sorted.Close()
	var count uint64
	latestSeq := map[catalog.TableName]uint32{} // the highest insertSeq of each table so far
	err := read(func(row *outboxread.Row) error {
		insertSeq, ok := wanted.take(&d.entry)
		// Only in a table that is read in the order of writing (Ordered) does the preceding row say anything about this one.
		// In any other table, a row without an INSERT keeps 0 and comes first. A row that is published from the binlog is not
		// taken here (ok is false), but insertSeqOf lets it advance latestSeq for the rows that follow it.
		if table := r.Rows.TableOf(row); !row.FromBinlog && row.Ordered {
			latestSeq[table] = max(latestSeq[table], cmp.Or(insertSeq, wanted.insertSeqOf(d.entry)))
			insertSeq = cmp.Or(insertSeq, latestSeq[table])
		}

		if !ok {
			return nil
		}
		count++
		return sorted.add(ctx, extsort.Key{Group: uint64(insertSeq), Rank: count}, row)
	})
	if err != nil {
		return err
	}

	r.Progress.Begin("publishing rows")
	return sorted.each(ctx, func(row *outboxread.Row) error {
		r.Progress.Count()
		if err := cmp.Or(ctx.Err(), r.builder.buildExpected(ctx, row, d)); err != nil {
			return err
		}
		return visit(row)
	})
}

// rowSorter sorts complete rows, including their payloads, in a temporary file.
type rowSorter struct {
	*extsort.Sorter

	// templates has one row for each column layout of a table. A template holds the fields that all rows with that layout
	// share, so that only the other fields are written to the file.
	templates     []outboxread.Row
	templateIndex map[*event.Table]int
	buf           []byte
}

func newRowSorter(dir string) *rowSorter {
	return &rowSorter{Sorter: extsort.New(dir, sortMemory), templateIndex: map[*event.Table]int{}}
}

// add encodes a copy of row, and stores it under the sort key.
func (s *rowSorter) add(ctx context.Context, key extsort.Key, row *outboxread.Row) error {
	template, known := s.templateIndex[row.Table]
	if !known {
		template = len(s.templates)
		s.templateIndex[row.Table] = template
		s.templates = append(s.templates, *row)
		s.templates[template].Cells = make([]event.Cell, len(row.Cells))
	}

	b := s.buf[:0]
	for _, n := range [...]int64{
		int64(template), int64(row.Number), int64(row.Size), row.Limit, row.Micros, int64(row.TimeMatch), int64(row.State),
	} {
		b = binary.AppendVarint(b, n)
	}
	appendBytes := func(value []byte) { b = append(binary.AppendVarint(b, int64(len(value))), value...) }
	appendBytes(row.Position)
	appendBytes(row.ID)
	for _, cell := range row.Cells {
		b = binary.AppendVarint(b, int64(cell.State))
		appendBytes(cell.Raw)
	}

	s.buf = b
	return s.Add(ctx, key, b)
}

// each visits the rows in the order of their sort keys. A row is valid only during the call of visit.
func (s *rowSorter) each(ctx context.Context, visit func(*outboxread.Row) error) error {
	return s.Each(ctx, func(_ extsort.Key, b []byte) error {
		next := func() int64 {
			n, size := binary.Varint(b)
			b = b[size:]
			return n
		}
		nextBytes := func() (value []byte) {
			size := next()
			value, b = b[:size:size], b[size:]
			return value
		}

		row := &s.templates[next()]
		row.Number, row.Size, row.Limit, row.Micros = int(next()), int(next()), next(), next()
		row.TimeMatch, row.State = outboxread.TimeMatch(next()), outboxread.State(next())
		row.Position, row.ID = nextBytes(), nextBytes()
		for i := range row.Cells {
			row.Cells[i].State = event.CellState(next())
			row.Cells[i].Raw = nextBytes()
		}
		return visit(row)
	})
}
