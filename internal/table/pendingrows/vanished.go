package pendingrows

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/router"
)

const (
	// shortLife is the age up to which a deleted row has probably escaped polling. Some servers log whole seconds.
	shortLife = 2 * time.Second
	// maxInserts bounds each generation of remembered rows.
	maxInserts = 100_000
)

// Vanished describes rows that were deleted too soon for polling to see them.
type Vanished struct {
	Rows int
	// Of the last one:
	Table     binlog.TableName
	At        time.Time
	Committed bool // it was deleted by a later transaction
}

func (v *Vanished) String() string {
	what := fmt.Sprintf("the application deletes rows of %s in the transaction that inserts them", v.Table)
	if v.Committed {
		what = fmt.Sprintf("rows of %s were deleted within seconds of their insert", v.Table)
	}
	return fmt.Sprintf("%s, and polling never sees such rows (the binlog has at least %d, the last at %s)",
		what, v.Rows, v.At.UTC().Format(time.RFC3339))
}

// VanishedSearch finds vanished rows in the binlog. It matches keys, so a transaction may delete older rows.
type VanishedSearch struct {
	Router *router.Router // rows that it ignores do not count
	// Lasting reports whether no publisher deletes a table's rows at once. Only then do later transactions count.
	Lasting func(*event.Table) bool
	Found   Vanished

	seed                  maphash.Seed
	inserts, olderInserts map[uint64]commitPoint // by the hash of table and key
	bindings              map[*event.Table]*router.Binding
	rec                   router.Record
}

type commitPoint struct{ transaction, micros int64 }

// Read adds to Found the rows that were deleted from since on. It stops at until, or at the end of the binlog. The
// reader needs binlog.Options.Deletes.
func (s *VanishedSearch) Read(ctx context.Context, reader *binlog.Reader, since, until time.Time) error {
	s.reset()
	var row binlog.Row
	for n := int64(0); ctx.Err() == nil; n++ {
		tx, err := reader.Next(ctx)
		if err != nil {
			return err
		}
		now := commitPoint{n, tx.CommitMicros}
		for more := tx.HasRows; more && ctx.Err() == nil; {
			if more, err = tx.NextRow(&row); err != nil {
				return err
			} else if more && !tx.RowDeleted() {
				s.recordInsert(&row, now)
			} else if more && now.micros >= since.UnixMicro() {
				s.recordDelete(&row, now)
			}
		}
		if tx.CaughtUp || now.micros > until.UnixMicro() {
			break
		}
	}
	return ctx.Err()
}

func (s *VanishedSearch) reset() {
	s.seed = maphash.MakeSeed()
	s.inserts = map[uint64]commitPoint{}
	s.olderInserts = nil
}

func (s *VanishedSearch) recordInsert(row *binlog.Row, now commitPoint) {
	key, ok := s.keyOf(row)
	if !ok || s.ignores(row) {
		return
	}
	if len(s.inserts) == maxInserts {
		s.inserts, s.olderInserts = map[uint64]commitPoint{}, s.inserts
	}
	s.inserts[key] = now
}

func (s *VanishedSearch) recordDelete(row *binlog.Row, now commitPoint) {
	key, ok := s.keyOf(row)
	born := cmp.Or(s.inserts[key], s.olderInserts[key])
	if !ok || born == (commitPoint{}) {
		return
	}
	if born == now || now.micros-born.micros <= shortLife.Microseconds() && s.Lasting(row.Table) {
		s.Found = Vanished{
			Rows: s.Found.Rows + 1, Table: binlog.TableName{Schema: row.Table.Schema, Name: row.Table.Name},
			At: time.UnixMicro(now.micros), Committed: born != now,
		}
	}
}

// keyOf reports false if the row does not show a primary key.
func (s *VanishedSearch) keyOf(row *binlog.Row) (key uint64, ok bool) {
	var h maphash.Hash
	h.SetSeed(s.seed)
	maphash.WriteComparable(&h, [2]string{row.Table.Schema, row.Table.Name})
	for i, cell := range row.Cells {
		if !row.Table.Columns[i].PrimaryKey {
			continue
		}
		if ok = cell.State == event.CellValue; !ok {
			break
		}
		maphash.WriteComparable(&h, string(cell.Raw))
		maphash.WriteComparable(&h, len(cell.Raw))
	}
	return h.Sum64(), ok
}

func (s *VanishedSearch) ignores(row *binlog.Row) bool {
	const maxBindings = 1000
	b, known := s.bindings[row.Table]
	if !known {
		if s.bindings == nil || len(s.bindings) == maxBindings {
			s.bindings = map[*event.Table]*router.Binding{}
		}
		b, _ = s.Router.Bind(row.Table) // nil for columns that do not fit the rules
		s.bindings[row.Table] = b
	}
	if b == nil {
		return false
	}
	outcome, _ := s.Router.Route(b, row.Cells, router.Meta{}, 0, &s.rec)
	return outcome == router.Ignored
}
