package poll

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file looks in the binlog for rows that polling would miss. Some applications delete an outbox row right after
// inserting it, often in the same transaction. The binlog still has that INSERT, but a SELECT never sees the row.

const (
	// shortLife is the age up to which a deleted row has probably escaped polling. It allows for servers that log commit
	// times in whole seconds.
	shortLife = 2 * time.Second
	// maxInserts bounds each of the two generations of remembered inserts.
	maxInserts = 100_000
)

// Vanished describes rows that were deleted too soon for polling to see them.
type Vanished struct {
	Rows int
	// These fields describe the last such row.
	Table     catalog.TableName
	At        time.Time // when the row was deleted
	Committed bool      // the row was deleted by a later transaction than the one that inserted it
}

func (v *Vanished) String() string {
	what := fmt.Sprintf("the application deletes rows of %s in the transaction that inserts them", v.Table)
	if v.Committed {
		what = fmt.Sprintf("rows of %s were deleted within seconds of their insert", v.Table)
	}
	return fmt.Sprintf("%s, and polling never sees such rows (the binlog has at least %d, the last at %s)",
		what, v.Rows, quote.UTC(v.At))
}

// VanishedSearch finds vanished rows in the binlog. It matches each DELETE with an INSERT by primary key, so a
// transaction that inserts one row and deletes an older one is not reported.
type VanishedSearch struct {
	Router *router.Router // the rows that its rules ignore do not count
	// Lasting reports whether a table's rows normally stay for a while after they are published. Only then does a DELETE
	// in a later transaction count, because otherwise it could be the publisher's own cleanup.
	Lasting func(*event.Table) bool
	// AnyDelete makes every deleted row count, however old it is. Lasting is then not used.
	AnyDelete bool
	Found     Vanished

	seed                  maphash.Seed
	inserts, olderInserts map[uint64]commitPoint // by keyOf; see recordInsert
	bindings              map[*event.Table]*router.Binding
	rec                   router.Record
}

// commitPoint identifies a transaction by its number within one Read, and by its commit time.
type commitPoint struct{ transaction, micros int64 }

// Read adds to Found the vanished rows that were deleted at or after since. It stops at until, or at the end of the
// binlog. The reader must have been opened with binlog.Options.Deletes.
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

	// Only recent inserts matter. Two generations bound the memory, and never drop the latest inserts.
	if len(s.inserts) == maxInserts {
		s.inserts, s.olderInserts = map[uint64]commitPoint{}, s.inserts
	}
	s.inserts[key] = now
}

func (s *VanishedSearch) recordDelete(row *binlog.Row, now commitPoint) {
	key, ok := s.keyOf(row)
	born := cmp.Or(s.inserts[key], s.olderInserts[key])
	if !s.AnyDelete && (!ok || born == (commitPoint{})) {
		return
	}

	sameTransaction := born == now
	soonAfter := now.micros-born.micros <= shortLife.Microseconds()
	if s.AnyDelete || sameTransaction || soonAfter && s.Lasting(row.Table) {
		s.Found = Vanished{
			Rows: s.Found.Rows + 1, Table: catalog.TableName{Schema: row.Table.Schema, Name: row.Table.Name},
			At: time.UnixMicro(now.micros), Committed: !sameTransaction,
		}
	}
}

// keyOf returns a hash of the row's table and primary key. It reports false if the row's image lacks that key.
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

// ignores reports whether the rules ignore a row. It returns false if the row's columns do not fit the rules.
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
