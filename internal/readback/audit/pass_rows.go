package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog/value"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// This file reads the new rows of a pass from their tables, and adds rows from the tables and from the binlog to the
// comparison.

// addRow adds a row, from a table or from the binlog, to the comparison.
//
// Window.Add leaves the row out if it cannot build the row's expected record. It then returns ErrColumnMismatch if the
// row cannot be routed, and otherwise ErrNoSchema. The first of these cases applies to such a row:
//  1. The relay did not publish the row either, because the row is skipped or marked as failed. Nothing is reported.
//  2. The columns do not fit the rules in poll mode. The error is returned, and a later pass reads the row again.
//  3. The columns do not fit in binlog mode, or the list of skips is incomplete. The row is unknown.
//  4. The schema cannot be loaded, but the relay may have skipped the row. p.skipped cannot show that before readBinlog
//     has run, so runPass decides later.
//  5. The schema cannot be loaded for more rows than the relay has skipped. The error is returned.
func (p *pass) addRow(row *outboxread.Row) error {
	p.pacer.Step()

	// Leave out two kinds of rows that earlier passes have dealt with. The first was audited before a restart, and is only
	// read again as part of a wider id range. The second is marked as failed in a table that those passes could not read.
	// They have compared its INSERT instead.
	if p.wasAudited(row) || p.isFromResumedTable(row) && row.State == outboxread.Failed {
		return nil
	}

	// Without its INSERT, nothing shows what a row contained when it was published. The pass may have no INSERT in poll
	// mode, after switch-mode, and for a resumed table. Such a row may have been updated since, so a record with the same
	// id and key but another value is accepted. That is not safe in a table that is read from its start: the table may
	// reuse ids, so such a record may belong to an earlier row.
	name := p.reader.TableOf(row)
	mayHaveNoInsert := p.reader.Binlog == nil || p.previous.ModeSwitched || p.isFromResumedTable(row)
	maybeUpdated := mayHaveNoInsert && (len(p.readFromStart) == 0 || !p.readFromStart[router.TableName(name).String()])

	if p.reader.Binlog != nil {
		p.trackInsertPairing(row)
	}
	// matchInsert records the INSERT for the sample. isKeyOnly is set if its row is not also read from the table.
	isKeyOnly, err := p.matchInsert(row)
	if err != nil {
		return err
	}
	err = p.window.Add(p.withCompositeID(p.withoutFailedStatus(row)),
		verify.AddOptions{MaybeUpdated: maybeUpdated, InsertOnly: isKeyOnly})
	isColumnMismatch := errors.Is(err, verify.ErrColumnMismatch)
	if !isColumnMismatch && !errors.Is(err, verify.ErrNoSchema) {
		return err
	}

	// The row's expected record cannot be built, so apply the five cases above.
	var skips int
	var skipsIncomplete bool
	p.withLock(func() { skips, skipsIncomplete = len(p.skips.positions), !p.skips.incompleteAt.IsZero() })
	switch id := p.idOf(row); {
	case row.State == outboxread.Failed && p.reader.Binlog == nil: // an operator may set it back to pending
		p.failed[id.table] = addFailedID(p.failed[id.table], row.Serial)
	case p.skipped[id], row.State == outboxread.Failed: // no record is expected
	case isColumnMismatch && p.reader.Binlog == nil: // the poller also waits until the rule fits the table
		return err
	// A retry would not help: the row does not fit the rules, or nothing can show whether it was skipped.
	case isColumnMismatch, skipsIncomplete:
		p.sawColumnMismatch = p.sawColumnMismatch || isColumnMismatch
		p.unchecked.add(1, fmt.Sprintf("a row of %s: %v", name, err), blockCleanup)
	case len(p.schemaErrors) < skips: // the row may be one of the skipped rows; runPass checks that later
		p.schemaErrors[id] = err
	default:
		return err
	}
	return nil
}

// withoutFailedStatus returns a copy of a failed row with its status cleared, so that the row counts as missing if it
// has no record. Binlog mode publishes a row whatever its status, and the application may have written the failed
// status.
//
// The row is returned unchanged if the relay may have set the status: in poll mode, after switch-mode, or if the list
// of skipped rows is incomplete. In binlog mode, a row that keeps the status and has no record is unknown.
func (p *pass) withoutFailedStatus(row *outboxread.Row) *outboxread.Row {
	if row.State != outboxread.Failed || p.reader.Binlog == nil || p.previous.ModeSwitched {
		return row
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.skips.incompleteAt.IsZero() {
		row = new(*row)
		row.State = outboxread.Unmarked
	}
	return row
}

// readTables adds the new rows of each table to the comparison.
func (p *pass) readTables(ctx context.Context) error {
	ended := time.Now()
	// If every row is compared in the version of its INSERT, the SELECT does not need all columns.
	narrow := p.comparesInserts()
	return p.eachWalk(ctx, func(w *tableWalk) error {
		// A walk by time ends at the newest time in the table, but more rows may get that same time. Wait until that second
		// is over, and until the transactions with rows in the range have ended. A walk without conditions has no rows, and
		// need not wait.
		if !w.isAutoIncrement && len(w.rangeConditions()) > 0 {
			if err := backoff.Sleep(ctx, time.Second-time.Since(ended)); err != nil {
				return err
			}
			if err := p.awaitCommits(ctx, w); err != nil {
				return wrapTableError(w.table.Name, err)
			}
		}

		how := outboxread.Scan{ConnCache: &p.scanConn, OnlyNeededColumns: narrow, ExtraColumns: w.extraKeyColumns}
		return p.tolerateMalformed(w, p.readSampled(ctx, w, how))
	})
}

// addTableRow is addRow for a row that was read from a table. It wraps errors in comparisonError, so that a failure of
// the comparison is not blamed on the table. A column mismatch is the table's fault, so it is not wrapped.
func (p *pass) addTableRow(row *outboxread.Row) error {
	err := p.addRow(row)
	if err == nil || errors.Is(err, verify.ErrColumnMismatch) {
		return err
	}
	return comparisonError{err}
}

// tolerateMalformed filters the error from reading a table. A value that cannot be decoded would make every retry fail,
// so the table's new rows are reported as unknown and the pass continues. Any other error is returned.
func (p *pass) tolerateMalformed(w *tableWalk, err error) error {
	if !errors.Is(err, value.ErrMalformed) {
		return err
	}

	// The number of rows is not known, so count one. The ids that the walk did not reach must not become id gaps, or the
	// next pass would read them again.
	p.unchecked.add(1, "a table: "+err.Error(), blockCleanup)
	w.idGaps = idGapFinder{}
	return nil
}

// awaitCommits waits until no open transaction has rows in the range of a walk by time. An uncommitted row with an
// AUTO_INCREMENT id leaves an id gap that a later pass can read again. Times have no such gaps, so the cursor would
// move past the row for good.
func (p *pass) awaitCommits(ctx context.Context, w *tableWalk) (err error) {
	p.setWaiting("a transaction that is open in table " + w.table.Name.String())
	defer p.setWaiting("")

	ended := waitUntil(ctx, func() bool {
		var open bool
		open, err = w.hasUncommitted(ctx, p.conn)
		return !open || err != nil
	})
	return cmp.Or(ended, err)
}

// findLateRows checks which id gaps have a row by now, committed or not. Such a row belongs to a transaction that was
// still open when the table was read. Its id gap is kept, so that a later pass reads the row.
func (p *pass) findLateRows(ctx context.Context) error {
	return p.eachWalk(ctx, func(w *tableWalk) error {
		if !w.isAutoIncrement {
			return nil
		}
		return wrapTableError(w.table.Name, w.findRowsInIDGaps(ctx, p.reader.Login))
	})
}
