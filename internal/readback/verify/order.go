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

// wantedRows is the multiset of the rows that a repair publishes.
type wantedRows struct {
	list  []wantedRow // sorted after the last add
	kinds map[kind]bool
	// misplaced is set if the tables do not yield their rows in the order of the binlog.
	misplaced bool
}

type wantedRow struct {
	version  uint64
	inserted uint32 // as in entry
	taken    uint32 // in the first of equal versions: how many of them were taken
}

// add takes the rows in the order in which the comparison has read them.
func (w *wantedRows) add(e *entry) {
	row := wantedRow{version: e.rowVersion(), inserted: uint32(min(e.inserted, math.MaxUint32))}
	if e.kind == kindTableRow {
		overtakes := len(w.list) > 0 && row.inserted < w.list[len(w.list)-1].inserted
		w.misplaced = w.misplaced || overtakes || row.inserted > 0 && !e.timing.has(ordered)
	}
	w.list = append(w.list, row)
	w.kinds[e.kind] = true
}

func (w *wantedRows) sort() {
	slices.SortFunc(w.list, func(a, b wantedRow) int {
		return cmp.Or(cmp.Compare(a.version, b.version), cmp.Compare(a.inserted, b.inserted))
	})
}

// find returns the first row with a version.
func (w *wantedRows) find(version uint64) (int, bool) {
	return slices.BinarySearchFunc(w.list, version, func(r wantedRow, v uint64) int { return cmp.Compare(r.version, v) })
}

// take removes the oldest row that is like e, and returns its place in the binlog, or 0.
func (w *wantedRows) take(e *entry) (inserted uint32, ok bool) {
	first, found := w.find(e.rowVersion())
	if !found {
		return 0, false
	}
	next := first + int(w.list[first].taken)
	if next == len(w.list) || w.list[next].version != w.list[first].version {
		return 0, false
	}
	w.list[first].taken++
	return w.list[next].inserted, true
}

// placeOfInsert returns the place of a table's row that is wanted from the binlog, or 0.
func (w *wantedRows) placeOfInsert(e entry) uint32 {
	e.kind = kindBinlogRow
	if i, found := w.find(e.rowVersion()); found {
		return w.list[i].inserted
	}
	return 0
}

// eachWanted visits the wanted rows, oldest first. d describes the row that is visited.
func (r *run) eachWanted(
	ctx context.Context, rows Rows, how outboxread.Scan, wanted *wantedRows, d *description,
	visit func(*outboxread.Row) error,
) error {
	read := func(next func(*outboxread.Row) error) (err error) {
		described := func(row *outboxread.Row) error {
			r.Progress.Count()
			if err := cmp.Or(ctx.Err(), r.builder.describe(ctx, row, d)); err != nil {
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
	if len(wanted.kinds) == 1 && !wanted.misplaced {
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
	passed := map[binlog.TableName]uint32{} // the latest place that each table has had so far
	err := read(func(row *outboxread.Row) error {
		inserted, ok := wanted.take(&d.entry)
		if table := r.Rows.TableOf(row); !row.FromBinlog && row.Ordered {
			passed[table] = max(passed[table], cmp.Or(inserted, wanted.placeOfInsert(d.entry)))
			inserted = cmp.Or(inserted, passed[table])
		}
		if !ok {
			return nil
		}
		count++
		return sorted.add(ctx, extsort.Key{Group: uint64(inserted), Rank: count}, row)
	})
	if err != nil {
		return err
	}
	r.Progress.Begin("publishing rows")
	return sorted.each(ctx, func(row *outboxread.Row) error {
		r.Progress.Count()
		if err := cmp.Or(ctx.Err(), r.builder.describe(ctx, row, d)); err != nil {
			return err
		}
		return visit(row)
	})
}

// rowSorter sorts whole rows on disk.
type rowSorter struct {
	*extsort.Sorter

	// shapes have what the rows of one version of a table share.
	shapes  []outboxread.Row
	shapeOf map[*event.Table]int
	buf     []byte
}

func newRowSorter(dir string) *rowSorter {
	return &rowSorter{Sorter: extsort.New(dir, sortMemory), shapeOf: map[*event.Table]int{}}
}

func (s *rowSorter) add(ctx context.Context, key extsort.Key, row *outboxread.Row) error {
	shape, known := s.shapeOf[row.Table]
	if !known {
		shape = len(s.shapes)
		s.shapeOf[row.Table] = shape
		s.shapes = append(s.shapes, *row)
		s.shapes[shape].Cells = make([]event.Cell, len(row.Cells))
	}
	b := s.buf[:0]
	for _, n := range [...]int64{
		int64(shape), int64(row.Number), int64(row.Size), row.Limit, row.Micros, int64(row.TimeMatch), int64(row.State),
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
		row := &s.shapes[next()]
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
