package verify

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
)

// rowSource reads the selected rows from the tables and the binlog, and knows which were out of its reach.
type rowSource struct {
	*question
	caveats *caveats
	tables  *tableSet
	builder *formBuilder
	ledger  *ledger

	coverage
	inspected  map[*outboxread.Table]bool // see inspectPartition
	repeatable map[uint64]bool            // contents of named rows; see withEquals
	again      Rows                       // reads the rows for a repair
}

// eachRow visits the selected rows of the tables, and then those of the binlog.
func (src *rowSource) eachRow(ctx context.Context, visit func(*outboxread.Row) error) error {
	if src.leftovers != nil {
		return src.eachLeftover(ctx, visit)
	}
	if src.mayNarrowTables() {
		src.Progress.Begin("finding the first id of the range in the binlog")
		src.floors = src.Rows.FindMinIDs(ctx, src.request.Selection)
	}

	err := src.eachTableRow(ctx, outboxread.Scan{}, visit)
	if err != nil || !src.readsBinlog() || src.request.ID != "" && !src.tracesDeleted() {
		return err
	}
	return src.eachBinlogRow(ctx, visit)
}

// eachTableRow visits the selected rows of the tables.
func (src *rowSource) eachTableRow(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) error {
	q := &src.request
	how.AllowNoTimeColumn = q.From != FromTable || src.named || len(src.losses) > 0
	how.IncludeBackdated, how.AnyZone = len(src.losses) > 0, src.scopesLoss()
	how.Partition = q.Partition
	how.IncludeUnpublished = src.polled != nil && src.readsBinlog() // only its table shows that a row of the binlog still waits
	for i := range src.Rows.Tables {
		t := &src.Rows.Tables[i]
		if !q.Covers(t.Name) || q.From == FromBinlog {
			continue
		}
		if err := src.inspectPartition(ctx, t); err != nil {
			return err
		}
		src.Progress.Begin("reading table " + t.Name.String())
		how.Bounds = src.floors[t.Name].Bounds()
		dating, err := src.Rows.ReadTable(ctx, t, src.tableRange(), how, visit)
		if src.named && errors.Is(err, outboxread.ErrNoKey) && (src.readsBinlog() || q.IDs == nil) {
			continue
		}
		if err != nil {
			return err
		}
		known := src.tables.list[src.tables.numberOf(t.Name)]
		known.read = true
		known.ruleSetsTime = t.Timestamp != ""
		known.backdated = dating.Backdated
		known.commitOrder = t.Policy.Deletes() || q.From == FromBoth || q.ID != ""
		if !src.named || q.IDs != nil { // otherwise it was only searched for equal rows
			src.addTable(known.name, dating, src.floors[t.Name])
		}
		src.checkDeletes(t)
	}
	return nil
}

// eachBinlogRow visits the selected INSERTs, as far as the binlog has them.
func (src *rowSource) eachBinlogRow(ctx context.Context, visit func(*outboxread.Row) error) (err error) {
	src.Progress.Begin("reading rows from the binlog")
	src.Rows.OnUnreadable = func(l loss.Loss) {
		if until := src.request.Until; !src.unreadable && (until.IsZero() || l.From.Before(until)) {
			src.binlogUnreadable(l.Detail)
		}
	}
	defer func() { src.Rows.OnUnreadable = nil }()
	s, read := src.request.Selection, src.Rows.ReadBinlog
	if src.readsOnce {
		read = src.Rows.ReadBinlogOnce
	}

	if src.binlogBegin, err = src.Rows.OldestBinlogTime(ctx); err == nil {
		src.binlogFrom = src.binlogBegin
		if s.Since.After(src.binlogFrom) {
			src.binlogFrom = s.Since
		}
		err = read(ctx, s, visit)
	}
	if errors.Is(err, outboxread.ErrPurged) {
		src.binlogTooShort()
		s.Since = time.Time{}
		err = read(ctx, s, visit)
	}
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok {
		src.binlogUnreadable(outboxread.HaltCause(halt))
		return nil
	}
	return err
}

// tracesDeleted reports whether a trace goes on from the tables to the binlog. An id needs that only if no table has
// it, but the value of another column may be that of deleted rows too.
func (src *rowSource) tracesDeleted() bool {
	q := &src.request
	if src.ledger.rows == 0 || q.IDColumn == "" {
		return src.ledger.rows == 0
	}
	deletes := func(t outboxread.Table) bool { return q.Covers(t.Name) && t.Policy.Deletes() }
	if q.Since.IsZero() && !slices.ContainsFunc(src.Rows.Tables, deletes) {
		src.caveats.note("rows that were deleted are not shown; to search the binlog for them too, add --since")
		return false
	}
	return true
}

// before returns the time before which a row with a policy is due.
func (src *rowSource) before(p outbox.Policy) time.Time {
	if due := src.began.Add(-p.Delay); due.Before(src.leftovers.Before) {
		return due
	}
	return src.leftovers.Before
}

func (src *rowSource) eachLeftover(ctx context.Context, visit func(*outboxread.Row) error) error {
	listed := outboxread.Selection{IDs: src.leftovers.listed}
	unlisted := func(row *outboxread.Row) error {
		if listed.MatchesIDs(row) {
			return nil
		}
		if src.leftovers.columns == nil {
			src.leftovers.columns = slices.Clone(row.Table.Columns)
		}
		if skip := src.leftovers.Skip; skip != nil && skip(row) {
			return nil
		}
		return visit(row)
	}
	for i := range src.Rows.Tables {
		t := &src.Rows.Tables[i]
		if t.Policy.Action != outbox.Delete || !src.request.Covers(t.Name) || src.polls() {
			continue
		}
		known := src.tables.list[src.tables.numberOf(t.Name)]
		known.read, known.due = true, src.before(t.Policy).UnixMilli()
		src.Progress.Begin("reading table " + t.Name.String())
		before := src.before(t.Policy).Add(-src.leftovers.Lead)
		limit, how := cmp.Or(src.leftovers.Limit, maxRepair), outboxread.Scan{After: src.leftovers.After}
		next, err := src.Rows.ReadLeftovers(ctx, t, before, limit, how, unlisted)
		if err != nil {
			return err
		}
		src.leftovers.next = next
	}
	return nil
}

// noteNamed notes a named row whose record may equal that of another row.
func (src *rowSource) noteNamed(d *description) {
	needsOwn := d.position != 0 && src.onlyOwnRecord(&d.entry)
	if src.request.IDs == nil || d.ids.has(uniqueID) || d.shape.has(ignored) || needsOwn {
		return
	}
	if src.mayRepeat(&d.entry) {
		src.repeatable[d.content] = true
	}
}

// rowReader visits the rows of the request.
type rowReader func(context.Context, func(*outboxread.Row) error) error

// withEquals extends read to the rows in the time range whose records equal those of named rows. Only their number
// shows that a record is missing.
func (src *rowSource) withEquals(read rowReader) rowReader {
	return func(ctx context.Context, visit func(*outboxread.Row) error) error {
		if err := read(ctx, visit); err != nil || len(src.repeatable) == 0 {
			return err
		}
		named := src.request.Selection
		defer func() { src.request.Selection = named }()
		src.request.Selection = outboxread.Selection{Since: named.Since, Until: named.Until}
		var d description
		return read(ctx, func(row *outboxread.Row) error {
			if named.MatchesIDs(row) {
				return nil
			}
			err := src.builder.describe(ctx, row, &d)
			if err != nil || !src.repeatable[d.content] || d.era == rulehistory.BeforeStart {
				return err
			}
			return visit(row)
		})
	}
}

// ownRows returns the rows of the request.
func (src *rowSource) ownRows() Rows {
	tables := func(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) error {
		read := func(ctx context.Context, visit func(*outboxread.Row) error) error {
			return src.eachTableRow(ctx, how, visit)
		}
		return src.withEquals(read)(ctx, visit)
	}
	return Rows{Binlog: src.withEquals(src.eachBinlogRow), Tables: tables}
}
