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
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/internal/table/rulehistory"
)

// This file reads the MySQL side of a comparison. Rows that still exist are read from their tables, and the binlog
// supplies the INSERTs of rows that may since have been deleted. The request decides which of the two are read.
//
// The rows are read once for the comparison, and again for a repair, for marking or for deleting, because a Report does
// not keep them. If some rows cannot be read, for example because the binlog was purged, the reason is added to the
// caveats, so that the report does not claim to have checked those rows.

// rowSource reads the selected rows from the tables and the binlog, and keeps track of what it could not read.
type rowSource struct {
	*runParams
	caveats *caveats // the warnings for the report
	tables  *tableSet
	builder *recordBuilder // builds the expected records of a row
	store   *entryStore    // holds the rows that have been added to the comparison

	readCoverage                                // which tables and which part of the binlog were read
	partitionChecked map[*outboxread.Table]bool // the tables in which Request.Partition was checked for open writes
	sharedContents   map[uint64]bool            // the content hashes that withEqualRows looks for
	repairReaders    RowReaders                 // reads the same rows again for a repair
	search           columnSearch               // where a trace has looked for its id
}

// eachRow visits the selected rows of the tables, and then the selected INSERTs in the binlog. A row that is in both is
// visited twice, and a later step pairs the row with its INSERT. For CompareLeftovers, it visits only the leftover
// rows.
func (src *rowSource) eachRow(ctx context.Context, visit func(*outboxread.Row) error) error {
	if src.leftovers != nil {
		return src.eachLeftover(ctx, visit)
	}

	// To avoid scanning whole tables for a time range, find out from the binlog at which id each table's range begins.
	if src.mayNarrowTables() {
		src.Progress.Begin("finding the first id of the range in the binlog")
		src.floors = src.Rows.FindMinIDs(ctx, src.request.Selection)
	}

	// The empty Scan asks for no particular order. A trace may not need the binlog once it has searched the tables.
	err := src.eachTableRow(ctx, outboxread.Scan{PreferAutoIncrement: true}, visit)
	if err != nil || !src.readsBinlog() || src.isTrace() && !src.traceNeedsBinlog() {
		return err
	}
	return src.eachBinlogRow(ctx, visit)
}

// eachTableRow visits the selected rows of the tables, and records for the report how each table was read. It reads
// nothing with FromBinlog. A repair calls it again, and passes the order that it needs in how.
func (src *rowSource) eachTableRow(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) error {
	request := &src.request
	// A table without a time column cannot be limited to a time range, so all of its rows are read. That is an error only
	// for a plain --from table: one that lists no ids, while no possible loss is open.
	how.AllowNoTimeColumn = request.From != FromTable || src.selectsByID || len(src.losses) > 0
	// A lost row may have a time that is earlier than its INSERT. During a possible loss, IncludeBackdated therefore also
	// reads earlier rows that may have been written within the range. If the request checks a loss that lists no ids,
	// AnyZone extends this to the rows that another time zone would put into the range, even if a zone is configured.
	how.IncludeBackdated, how.AnyZone = len(src.losses) > 0, src.isForLossWithoutIDs()
	how.Partition = request.Partition

	// For a relay that polls, only the table shows whether a row from the binlog is still pending. So pending rows are
	// read even if their time is outside the range.
	how.IncludeUnpublished = src.pollingCheckpoint != nil && src.readsBinlog()

	for i := range src.Rows.Tables {
		t := &src.Rows.Tables[i]
		if !request.Covers(t.Name) || request.From == FromBinlog {
			continue
		}
		if err := src.warnIfPartitionOpen(ctx, t); err != nil {
			return err
		}

		src.Progress.Begin("reading table " + t.Name.String())
		// floors has the first ids that eachRow has found, if it looked for them. Otherwise there are no bounds.
		how.Bounds = src.floors[t.Name].Bounds()
		dating, err := src.readTable(ctx, t, how, visit)
		// A table without a key cannot be searched by id. That is no error if the binlog can supply its rows, or during the
		// search for equal rows, for which withEqualRows clears request.IDs.
		if src.selectsByID && errors.Is(err, rowscan.ErrNoKey) && (src.readsBinlog() || request.IDs == nil) {
			continue
		}
		if err != nil {
			return err
		}

		// known points to what the comparison knows about the table. Later steps use these fields to date and order rows.
		known := src.tables.list[src.tables.numberOf(t.Name)]
		known.wasRead = true
		known.ruleSetsTime = t.Timestamp != ""
		known.mayBeBackdated = dating.Backdated
		// Rows take the order of their INSERTs where they are likely to be listed among deleted rows: if after_publish
		// deletes rows, with --from both, and in a trace.
		known.usesCommitOrder = t.Policy.Deletes() || request.From == FromBoth || src.isTrace()
		// The report does not list the search for equal rows as coverage.
		if !src.selectsByID || request.IDs != nil {
			src.addTable(known.name, dating, src.floors[t.Name])
		}
		src.warnAboutDeletedRows(t)
	}
	return nil
}

// eachBinlogRow visits the selected INSERTs. If a part of the binlog is purged or unreadable, it makes the report
// incomplete instead of returning an error.
func (src *rowSource) eachBinlogRow(ctx context.Context, visit func(*outboxread.Row) error) (err error) {
	src.Progress.Begin("reading rows from the binlog")

	// The reader calls OnUnreadable for a part of the binlog whose rows it cannot read. Warn only once, and not about a
	// part that begins after the selected range.
	src.Rows.OnUnreadable = func(l loss.Loss) {
		// A month of binlog often has a statement-format write, such as a checksum, which may concern any table. It is no
		// reason to doubt a snapshot, because a snapshot finds such a statement's rows unless they were deleted too.
		if src.isForSnapshotLoss() && l.Reason == loss.Skipped {
			return
		}
		if until := src.request.Until; !src.hasUnreadableBinlog && (until.IsZero() || l.From.Before(until)) {
			src.warnBinlogUnreadable(l.Detail)
		}
	}
	defer func() { src.Rows.OnUnreadable = nil }()

	// A trace first tries the faster ReadBinlogOnce. If that returns ErrReadAgain, the whole comparison is repeated with
	// ReadBinlog.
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

	// ErrPurged comes from looking up the start position, so no row has been visited yet.
	if errors.Is(err, outboxread.ErrPurged) { // the binlog begins after Since, so read all of it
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

// traceNeedsBinlog reports whether a trace must search the binlog after it has searched the tables. A trace by id needs
// the binlog only if no table has the row, or if --since asks for the commit time. A trace by another column can match
// many rows, some of which may be deleted. It also searches the binlog if after_publish deletes rows, or if the column
// is a guess: the search by id has then just read as much.
func (src *rowSource) traceNeedsBinlog() bool {
	request := &src.request
	switch {
	case src.search.foundNoColumn():
		return false
	case src.store.rowCount == 0, !request.Since.IsZero():
		return true
	case request.IDColumn == "" || request.GuessesColumn:
		return request.IDColumn != ""
	}

	deletes := func(t outboxread.Table) bool { return request.Covers(t.Name) && t.Policy.Deletes() }
	if !slices.ContainsFunc(src.Rows.Tables, deletes) {
		src.caveats.addNote("rows that were deleted are not shown; to search the binlog for them too, add --since")
		return false
	}
	return true
}

// dueBefore returns the time before which a row must have been written to count as a leftover row under the cleanup
// policy p. That is the time in the request, or an earlier time if the policy's delay requires it.
func (src *rowSource) dueBefore(p outbox.Policy) time.Time {
	if due := src.began.Add(-p.Delay); due.Before(src.leftovers.Before) {
		return due
	}
	return src.leftovers.Before
}

// eachLeftover visits the leftover rows of the selected tables with action: delete. It leaves out the rows that the
// checkpoint lists as skipped, and those for which the caller's Skip function returns true. In poll mode, it visits
// only the rows that are marked as failed, because the poller deletes the other rows itself.
func (src *rowSource) eachLeftover(ctx context.Context, visit func(*outboxread.Row) error) error {
	skipped := outboxread.Selection{IDs: src.leftovers.skippedRows}
	visitUnlessSkipped := func(row *outboxread.Row) error {
		if skipped.MatchesIDs(row) || src.isPolling() && row.State != outboxread.Failed {
			return nil
		}
		// The columns of the first row are kept for building the DELETE statement.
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
		if t.Policy.Action != outbox.Delete || !src.request.Covers(t.Name) {
			continue
		}

		known := src.tables.list[src.tables.numberOf(t.Name)]
		known.wasRead, known.dueBeforeMillis = true, src.dueBefore(t.Policy).UnixMilli()

		src.Progress.Begin("reading table " + t.Name.String())
		// Subtracting TimeSkew leaves out the rows that merely look due.
		before := src.dueBefore(t.Policy).Add(-src.leftovers.TimeSkew)
		limit, how := cmp.Or(src.leftovers.Limit, maxRepairRows), outboxread.Scan{After: src.leftovers.AfterKey}
		next, err := src.Rows.ReadLeftovers(ctx, t, before, limit, how, visitUnlessSkipped)
		if err != nil {
			return err
		}
		// next is the key at which the next round continues, or nil if the limit was not reached. One key is enough, because
		// AfterKey may be used only if the request selects a single table.
		src.leftovers.nextKey = next
	}
	return nil
}

// rememberSharedContent is called with the expected records of each row. If the request lists rows by id and another
// row could have an equal record, it remembers the record's content hash for withEqualRows.
func (src *rowSource) rememberSharedContent(expected *expectedSet) {
	// needsOwn means that the record has a position header, and counts for this row only if that header has the row's
	// primary key. An equal row's record cannot then be mistaken for it. This applies to --ids --strict --from table.
	needsOwn := expected.positionHash != 0 && src.needsOwnPosition(&expected.entry)
	// There is also nothing to look for if the request lists no ids, the record's id is unique, or the row has no record.
	if src.request.IDs == nil || expected.ids.has(hasUniqueID) || expected.routing.has(matchesNoRule) || needsOwn {
		return
	}

	// Another row can have an equal record if the record lacks the row's own id, or if other tables or sources may use the
	// same id.
	if src.mayEqualOtherRow(&expected.entry) {
		src.sharedContents[expected.content] = true
	}
}

// rowReader is a function that visits the rows which the request selects.
type rowReader func(context.Context, func(*outboxread.Row) error) error

// withEqualRows returns a reader that calls read, and then also visits the other rows in the time range whose records
// equal that of a row listed by id. The comparison fills sharedContents during the first call of read, through
// rememberSharedContent. If it stays empty, as in every comparison that is not by id, there is no second read.
//
// Records without an id can only be counted. For example, the rows 7 and 8 are equal, the request lists only row 7, and
// Kafka has one record. Row 7 alone would seem delivered. Only comparing both rows shows that a record is missing.
func (src *rowSource) withEqualRows(read rowReader) rowReader {
	return func(ctx context.Context, visit func(*outboxread.Row) error) error {
		if err := read(ctx, visit); err != nil || len(src.sharedContents) == 0 {
			return err
		}

		// Read a second time, with the selection temporarily widened to the whole time range.
		named := src.request.Selection
		defer func() { src.request.Selection = named }()
		src.request.Selection = outboxread.Selection{Since: named.Since, Until: named.Until}

		var expected expectedSet
		return read(ctx, func(row *outboxread.Row) error {
			if named.MatchesIDs(row) {
				return nil
			}
			err := src.builder.buildExpected(ctx, row, &expected)
			// Visit only equal rows. Leave out a row from before the relay began to publish its table, because the relay has
			// published no record for it.
			if err != nil || !src.sharedContents[expected.content] || expected.historyCoverage == rulehistory.BeforeStart {
				return err
			}
			return visit(row)
		})
	}
}

// newRowReaders returns the readers with which a repair reads the same rows as the comparison did.
func (src *rowSource) newRowReaders() RowReaders {
	tables := func(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) error {
		read := func(ctx context.Context, visit func(*outboxread.Row) error) error {
			return src.eachTableRow(ctx, how, visit)
		}
		return src.withEqualRows(read)(ctx, visit)
	}
	return RowReaders{Binlog: src.withEqualRows(src.eachBinlogRow), Tables: tables}
}
