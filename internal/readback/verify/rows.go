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
	*runParams
	caveats *caveats
	tables  *tableSet
	builder *recordBuilder
	store   *entryStore

	readCoverage
	partitionChecked map[*outboxread.Table]bool // see warnIfPartitionOpen
	sharedContents   map[uint64]bool            // contents of named rows; see withEqualRows
	repairReaders    RowReaders                 // reads the rows for a repair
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
	if err != nil || !src.readsBinlog() || src.request.ID != "" && !src.traceNeedsBinlog() {
		return err
	}
	return src.eachBinlogRow(ctx, visit)
}

// eachTableRow visits the selected rows of the tables.
func (src *rowSource) eachTableRow(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) error {
	q := &src.request
	how.AllowNoTimeColumn = q.From != FromTable || src.selectsByID || len(src.losses) > 0
	how.IncludeBackdated, how.AnyZone = len(src.losses) > 0, src.isForLossWithoutIDs()
	how.Partition = q.Partition
	how.IncludeUnpublished = src.pollingCheckpoint != nil && src.readsBinlog() // only its table shows that a row of the binlog still waits
	for i := range src.Rows.Tables {
		t := &src.Rows.Tables[i]
		if !q.Covers(t.Name) || q.From == FromBinlog {
			continue
		}
		if err := src.warnIfPartitionOpen(ctx, t); err != nil {
			return err
		}
		src.Progress.Begin("reading table " + t.Name.String())
		how.Bounds = src.floors[t.Name].Bounds()
		dating, err := src.Rows.ReadTable(ctx, t, src.tableSelection(), how, visit)
		if src.selectsByID && errors.Is(err, outboxread.ErrNoKey) && (src.readsBinlog() || q.IDs == nil) {
			continue
		}
		if err != nil {
			return err
		}
		known := src.tables.list[src.tables.numberOf(t.Name)]
		known.wasRead = true
		known.ruleSetsTime = t.Timestamp != ""
		known.mayBeBackdated = dating.Backdated
		known.usesCommitOrder = t.Policy.Deletes() || q.From == FromBoth || q.ID != ""
		if !src.selectsByID || q.IDs != nil { // otherwise it was only searched for equal rows
			src.addTable(known.name, dating, src.floors[t.Name])
		}
		src.warnAboutDeletedRows(t)
	}
	return nil
}

// eachBinlogRow visits the selected INSERTs, as far as the binlog has them.
func (src *rowSource) eachBinlogRow(ctx context.Context, visit func(*outboxread.Row) error) (err error) {
	src.Progress.Begin("reading rows from the binlog")
	src.Rows.OnUnreadable = func(l loss.Loss) {
		if until := src.request.Until; !src.hasUnreadableBinlog && (until.IsZero() || l.From.Before(until)) {
			src.warnBinlogUnreadable(l.Detail)
		}
	}
	defer func() { src.Rows.OnUnreadable = nil }()
	s, read := src.request.Selection, src.Rows.ReadBinlog
	if src.readsBinlogOnce {
		read = src.Rows.ReadBinlogOnce
	}

	if src.binlogOldest, err = src.Rows.OldestBinlogTime(ctx); err == nil {
		src.binlogReadFrom = src.binlogOldest
		if s.Since.After(src.binlogReadFrom) {
			src.binlogReadFrom = s.Since
		}
		err = read(ctx, s, visit)
	}
	if errors.Is(err, outboxread.ErrPurged) {
		src.warnBinlogTooShort()
		s.Since = time.Time{}
		err = read(ctx, s, visit)
	}
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok {
		src.warnBinlogUnreadable(outboxread.HaltCause(halt))
		return nil
	}
	return err
}

// traceNeedsBinlog reports whether a trace goes on from the tables to the binlog. An id needs that only if no table has
// it, but the value of another column may be that of deleted rows too.
func (src *rowSource) traceNeedsBinlog() bool {
	q := &src.request
	if src.store.rowCount == 0 || q.IDColumn == "" {
		return src.store.rowCount == 0
	}
	deletes := func(t outboxread.Table) bool { return q.Covers(t.Name) && t.Policy.Deletes() }
	if q.Since.IsZero() && !slices.ContainsFunc(src.Rows.Tables, deletes) {
		src.caveats.addNote("rows that were deleted are not shown; to search the binlog for them too, add --since")
		return false
	}
	return true
}

// dueBefore returns the time before which a row with a policy is due.
func (src *rowSource) dueBefore(p outbox.Policy) time.Time {
	if due := src.began.Add(-p.Delay); due.Before(src.leftovers.Before) {
		return due
	}
	return src.leftovers.Before
}

func (src *rowSource) eachLeftover(ctx context.Context, visit func(*outboxread.Row) error) error {
	skipped := outboxread.Selection{IDs: src.leftovers.skippedRows}
	visitUnlessSkipped := func(row *outboxread.Row) error {
		if skipped.MatchesIDs(row) {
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
		if t.Policy.Action != outbox.Delete || !src.request.Covers(t.Name) || src.isPolling() {
			continue
		}
		known := src.tables.list[src.tables.numberOf(t.Name)]
		known.wasRead, known.dueBeforeMillis = true, src.dueBefore(t.Policy).UnixMilli()
		src.Progress.Begin("reading table " + t.Name.String())
		before := src.dueBefore(t.Policy).Add(-src.leftovers.TimeSkew)
		limit, how := cmp.Or(src.leftovers.Limit, maxRepairRows), outboxread.Scan{After: src.leftovers.AfterKey}
		next, err := src.Rows.ReadLeftovers(ctx, t, before, limit, how, visitUnlessSkipped)
		if err != nil {
			return err
		}
		src.leftovers.nextKey = next
	}
	return nil
}

// rememberSharedContent notes a named row whose record may equal that of another row.
func (src *rowSource) rememberSharedContent(d *expectedSet) {
	needsOwn := d.positionHash != 0 && src.needsOwnPosition(&d.entry)
	if src.request.IDs == nil || d.ids.has(hasUniqueID) || d.routing.has(matchesNoRule) || needsOwn {
		return
	}
	if src.mayEqualOtherRow(&d.entry) {
		src.sharedContents[d.content] = true
	}
}

// rowReader visits the rows of the request.
type rowReader func(context.Context, func(*outboxread.Row) error) error

// withEqualRows extends read to the rows in the time range whose records equal those of named rows. Only their number
// shows that a record is missing.
func (src *rowSource) withEqualRows(read rowReader) rowReader {
	return func(ctx context.Context, visit func(*outboxread.Row) error) error {
		if err := read(ctx, visit); err != nil || len(src.sharedContents) == 0 {
			return err
		}
		named := src.request.Selection
		defer func() { src.request.Selection = named }()
		src.request.Selection = outboxread.Selection{Since: named.Since, Until: named.Until}
		var d expectedSet
		return read(ctx, func(row *outboxread.Row) error {
			if named.MatchesIDs(row) {
				return nil
			}
			err := src.builder.buildExpected(ctx, row, &d)
			if err != nil || !src.sharedContents[d.content] || d.historyCoverage == rulehistory.BeforeStart {
				return err
			}
			return visit(row)
		})
	}
}

// newRowReaders returns the rows of the request.
func (src *rowSource) newRowReaders() RowReaders {
	tables := func(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) error {
		read := func(ctx context.Context, visit func(*outboxread.Row) error) error {
			return src.eachTableRow(ctx, how, visit)
		}
		return src.withEqualRows(read)(ctx, visit)
	}
	return RowReaders{Binlog: src.withEqualRows(src.eachBinlogRow), Tables: tables}
}
