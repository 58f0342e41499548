package outboxread

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// This file reads past outbox rows from the binlog, which has each row as it was inserted, even if the row has since
// been changed or deleted. The main callers are verify and replay.
//
// It uses the relay's own binlog reader (a binlog.TransactionReader), which is built to run forever. To make the read
// finite, readAndAdvance first notes which transactions the server has committed, and stops when it has read them. It
// also stops at the end of the selected time range, or if the server stays unreachable.

// clockSlack is how far a read continues past the end of a time range. Commit times are not strictly increasing in the
// binlog, so a transaction in the range can follow a transaction that is after the range.
const clockSlack = time.Minute

// PollModeWarning warns the user that the rows in the binlog can differ from the rows that a relay in poll mode has
// published.
const PollModeWarning = "the binlog has rows as they were inserted, but the relay polls: if the application updates, " +
	"delays or deletes rows before they are published, the binlog's rows are not those that polling sends"

// ReadBinlog calls visit for each selected row in the binlog, in commit order. It reads up to the last transaction that
// is committed when the read starts. The row is valid only during the call, and an error from visit ends the read.
func (r *Reader) ReadBinlog(ctx context.Context, s Selection, visit func(*Row) error) error {
	r.announceBinlog(ctx, s)

	// read tracks how far the binlog has been read. r.unchanged supplies the tables' columns at the start, if an earlier
	// read has found them. If PositionAt fails, read stays empty, and the loop below may still find a start.
	read := &checkpoint.Checkpoint{GTIDSet: new(gtid.Set)}
	start, err := r.Binlog.PositionAt(ctx, s.Since)
	if err == nil {
		read.GTIDSet, read.Columns = start, r.unchanged.at(start)
		err = r.readAndAdvance(ctx, read, s, followDDL, visit)
	}

	// A missing file in source.binlog_dir makes the read fail with a SourceError. If the caller accepts reports of
	// unreadable transactions, report the gap and continue after it. A position is used only if it is ahead of read.
	for _, find := range r.Binlog.ResumeAfterGaps {
		halt, halted := errors.AsType[*binlog.SourceError](err)
		if !halted || r.OnUnreadable == nil {
			break
		}
		if next, failed := find(ctx); failed == nil && !read.GTIDSet.ContainsSet(next) {
			r.OnUnreadable(loss.Loss{Reason: loss.Purged, Detail: HaltCause(halt)})
			read.GTIDSet.AddSet(next)
			read.Columns = nil // the tables may have been altered during the gap
			err = r.readAndAdvance(ctx, read, s, followDDL, visit)
		}
	}
	return err
}

// ReadAfter is like ReadBinlog, but starts at the position of the checkpoint c, and does not continue after a missing
// binlog file. It does not change c. A shallow copy is enough, because readAndAdvance clones the GTID set.
func (r *Reader) ReadAfter(ctx context.Context, c *checkpoint.Checkpoint, s Selection, visit func(*Row) error) error {
	own := *c
	return r.readAndAdvance(ctx, &own, s, followDDL, visit)
}

// TableChoice changes which tables a binlog reader watches, which are normally those of the rules.
type TableChoice struct {
	Former []catalog.TableName // the former names of renamed tables, which are watched too
	Only   catalog.TableName   // if it is set and has a rule, it is watched instead of all others
}

// openBinlog opens the binlog at start. The source also returns the rows that a renamed table received under its former
// name.
func (r *Reader) openBinlog(
	start *gtid.Set, hooks binlog.Hooks, only catalog.TableName,
) (binlog.TransactionReader, error) {
	hooks.RenamedTo, hooks.OtherOutboxes = r.Renames.RenamedTo, r.OtherOutboxes
	return r.Binlog.Open(start, hooks, TableChoice{Former: r.Renames.FormerNames(), Only: only})
}

// readAndAdvance calls visit for each selected row after the position c.GTIDSet. Even if it fails, it replaces
// c.GTIDSet with a copy that includes the transactions that it has finished, so that the caller can continue after an
// error. The transaction at which the loop breaks is not included, although its rows may have been visited.
//
// c is only a cursor, and is never saved. c.Columns has the tables' columns at the start of the read, or is nil if the
// binlog reader is to work them out. It is not advanced, so a caller that continues must reset it.
func (r *Reader) readAndAdvance(
	ctx context.Context, c *checkpoint.Checkpoint, s Selection, mode onDDL, visit func(*Row) error,
) error {
	end, err := r.Executed(ctx)
	if err != nil {
		return err
	}

	hooks := binlog.Hooks{Columns: c.Columns, Servers: c.Servers, Lost: r.OnUnreadable}
	// If one table is selected, do not decode the others. Their rows could fail the read: for example, the rows of a
	// tenant whose tables were dropped may be unreadable. After a rename, the selected table's rows may be under another
	// name, so all tables are decoded.
	var only catalog.TableName
	if !s.Table.IsPattern() && len(r.Renames.Tables) == 0 {
		only = catalog.TableName(s.Table)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// afterRows is set once a transaction has had rows. From then on, CREATE TABLE counts as a change, because the new
	// table may replace the table of those rows. Before that it is harmless, because the statement lists the columns.
	afterRows := false
	if mode == stopAtDDL {
		hooks.SchemaChanged = func(change binlog.SchemaChange) {
			if r.changesTables(change.Effects, afterRows) {
				cancel(ErrReadAgain)
			}
		}
	}

	source, err := r.openBinlog(c.GTIDSet, hooks, only)
	if err != nil {
		return err
	}
	defer source.Close()
	go func() { cancel(awaitOutage(ctx, source)) }()

	row := Row{FromBinlog: true, Ordered: true}
	for c.GTIDSet = c.GTIDSet.Clone(); !c.GTIDSet.ContainsSet(end); {
		tx, err := source.Next(ctx)
		// The cause of a cancellation, such as ErrReadAgain or an outage, takes precedence over the result of Next.
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}

		afterRows = afterRows || tx.HasRows
		r.Progress.setCommitTime(tx.CommitMicros)

		at := time.UnixMicro(tx.CommitMicros)
		// Some servers log commit times in whole seconds. On those, a commit at 10:00:00.7 is logged as 10:00:00, and must
		// still count for a range that begins at 10:00:00.5.
		begun := !at.Before(s.Since) || at.Equal(s.Since.Truncate(time.Second))
		ended := !s.Until.IsZero() && !at.Before(s.Until)
		if tx.HasRows && begun && !ended {
			if err := r.visitRows(tx, &s, &row, visit); err != nil {
				return err
			}
		}

		// The loop's own condition is not enough. tx.Ranges has the GTIDs by which tx advances the position. A prepared XA
		// transaction is part of end, but is left out of tx.Ranges until it commits, so the position may never reach end.
		// Therefore also stop when the server has nothing more to send (CaughtUp).
		if tx.CaughtUp || ended && at.Sub(s.Until) > clockSlack {
			break
		}
		for _, gtids := range tx.Ranges {
			c.GTIDSet.AddRange(gtids)
		}
	}
	return nil
}

// visitRows calls visit for each row of tx that is in a selected table and has a selected id. It reuses row for each
// call.
func (r *Reader) visitRows(tx *binlog.Transaction, s *Selection, row *Row, visit func(*Row) error) error {
	row.Position, row.Micros, row.Alone = tx.GTIDText, tx.CommitMicros, tx.Alone
	former := r.Renames.FormerNames()
	for {
		if ok, err := tx.NextRow(&row.Row); !ok {
			return err
		}

		// If the table was renamed after this commit, and a rule covers the new name, table is the new name. So a row of a
		// renamed outbox table has rules, and passes the next test.
		table := r.currentTableName(row)
		if slices.Contains(former, table) && !r.hasRules(router.TableName(table)) {
			continue // the row belongs to an unrelated table that has taken the former name of an outbox table
		}
		// matchesID tests the single id s.ID, and MatchesIDs the list s.IDs. Each accepts every row if its field is not set.
		if !s.Covers(table) || !s.matchesID(row) || !s.MatchesIDs(row) {
			continue
		}

		// The empty name selects the table's default id column.
		row.ID = row.AppendText(row.ID[:0], idColumn(row.Table.Columns, ""))
		if err := visit(row); err != nil {
			return err
		}
	}
}

// Executed returns the transactions that the server has committed. It uses r.Conn if that connection is set and works,
// and otherwise opens a connection for this one call.
func (r *Reader) Executed(ctx context.Context) (*gtid.Set, error) {
	if r.Conn != nil {
		executed, err := (&binlog.Conn{Conn: r.Conn}).Executed(ctx, mysqlconn.DefaultTimeout)
		if err == nil {
			return executed, nil
		}
		r.Conn.Close() // a proxy may have dropped the idle connection, so log in again below
	}

	s, err := binlog.Inspect(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	return s.Executed, nil
}

// awaitOutage blocks until the source has been failing for queryTimeout, or until ctx ends, and returns the error. The
// source itself would retry forever, so the caller cancels the read with this error.
func awaitOutage(ctx context.Context, source binlog.TransactionReader) error {
	for backoff.Sleep(ctx, time.Second) == nil {
		// Searching means that the source has connected again, and the server has not sent anything new yet. That is not an
		// outage, even though the last error is still set.
		if s := source.Status(); s.LastError != nil && !s.Searching && time.Since(s.FailingSince) > queryTimeout {
			return fmt.Errorf("cannot read the binlog: %w", s.LastError)
		}
	}
	return ctx.Err()
}
