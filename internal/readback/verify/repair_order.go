package verify

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/extsort"
)

// A repair publishes the oldest row of a key first. The binlog has the order of the rows that it logs. Any other row
// follows the logged row that precedes it in its table, so the rows that are older than the binlog come first.

// rowsToRepair is the multiset of the rows that a repair publishes.
type rowsToRepair struct {
	list  []rowToRepair // sorted after the last add
	kinds map[entryKind]bool
	// needsSorting is set if the tables do not yield their rows in the order of the binlog.
	needsSorting bool
}

type rowToRepair struct {
	version   uint64
	insertSeq uint32 // as in entry
	taken     uint32 // in the first of equal versions: how many of them were taken
}

// add takes the rows in the order in which the comparison has read them.
func (w *rowsToRepair) add(e *entry) {
	row := rowToRepair{version: e.rowVersion(), insertSeq: uint32(min(e.insertSeq, math.MaxUint32))}
	if e.kind == kindTableRow {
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

// find returns the first row with a version.
func (w *rowsToRepair) find(version uint64) (int, bool) {
	return slices.BinarySearchFunc(w.list, version, func(r rowToRepair, v uint64) int { return cmp.Compare(r.version, v) })
}

// take removes the oldest row that is like e, and returns its place in the binlog, or 0.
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

// insertSeqOf returns the place of a table's row that is wanted from the binlog, or 0.
func (w *rowsToRepair) insertSeqOf(e entry) uint32 {
	e.kind = kindBinlogRow
	if i, found := w.find(e.rowVersion()); found {
		return w.list[i].insertSeq
	}
	return 0
}

// eachRowInRepairOrder visits the wanted rows, oldest first. d describes the row that is visited.
func (r *run) eachRowInRepairOrder(
	ctx context.Context, rows RowReaders, how outboxread.Scan, wanted *rowsToRepair, d *expectedSet,
	visit func(*outboxread.Row) error,
) error {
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
	if len(wanted.kinds) == 1 && !wanted.needsSorting {
		return read(func(row *outboxread.Row) error {
			if _, ok := wanted.take(&d.entry); !ok {
				return nil
			}
			return visit(row)
		})
	}

	sorted := newRowSorter(r.TempDir)
	defer sorted.Close()
	var count uint64
	latestSeq := map[binlog.TableName]uint32{} // the latest place that each table has had so far
	err := read(func(row *outboxread.Row) error {
		insertSeq, ok := wanted.take(&d.entry)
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

// rowSorter sorts whole rows on disk.
type rowSorter struct {
	*extsort.Sorter

	// templates have what the rows of one version of a table share.
	templates     []outboxread.Row
	templateIndex map[*event.Table]int
	buf           []byte
}

func newRowSorter(dir string) *rowSorter {
	return &rowSorter{Sorter: extsort.New(dir, sortMemory), templateIndex: map[*event.Table]int{}}
}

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

// each visits the rows in the order of their keys. A row is valid while it is visited.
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
