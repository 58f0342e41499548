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
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// clockSlack is how far the binlog is read after a range, because commit times are not strictly ordered.
const clockSlack = time.Minute

// PollModeWarning says how the binlog's rows can differ from those that a polling relay has published.
const PollModeWarning = "the binlog has rows as they were inserted, but the relay polls: if the application updates, " +
	"delays or deletes rows before they are published, the binlog's rows are not those that polling sends"

// ReadBinlog visits the selected rows in commit order, up to the transactions that are committed now.
func (r *Reader) ReadBinlog(ctx context.Context, s Selection, visit func(*Row) error) error {
	r.announceBinlog(ctx, s)
	read := &checkpoint.Checkpoint{GTIDSet: new(gtid.Set)}
	start, err := r.Binlog.PositionAt(ctx, s.Since)
	if err == nil {
		read.GTIDSet, read.Columns = start, r.unchanged.at(start)
		err = r.readAndAdvance(ctx, read, s, followDDL, visit)
	}
	for _, find := range r.Binlog.ResumeAfterGaps {
		halt, halted := errors.AsType[*binlog.SourceError](err)
		if !halted || r.OnUnreadable == nil {
			break
		}
		if next, failed := find(ctx); failed == nil && !read.GTIDSet.ContainsSet(next) {
			r.OnUnreadable(loss.Loss{Reason: loss.Purged, Detail: HaltCause(halt)})
			read.GTIDSet.AddSet(next)
			read.Columns = nil
			err = r.readAndAdvance(ctx, read, s, followDDL, visit)
		}
	}
	return err
}

// ReadAfter is like ReadBinlog for the transactions that a checkpoint has not passed.
func (r *Reader) ReadAfter(ctx context.Context, c *checkpoint.Checkpoint, s Selection, visit func(*Row) error) error {
	own := *c
	return r.readAndAdvance(ctx, &own, s, followDDL, visit)
}

// openBinlog opens a source that also reads the tables under their former names.
func (r *Reader) openBinlog(start *gtid.Set, hooks relay.SourceHooks) (relay.Source, error) {
	hooks.Former, hooks.RenamedTo = r.Renames.FormerNames(), r.Renames.RenamedTo
	return r.Binlog.Open(start, hooks)
}

// readAndAdvance is ReadAfter, and replaces c.GTIDSet with the position that it has reached.
func (r *Reader) readAndAdvance(
	ctx context.Context, c *checkpoint.Checkpoint, s Selection, mode onDDL, visit func(*Row) error,
) error {
	end, err := r.Executed(ctx)
	if err != nil {
		return err
	}
	hooks := relay.SourceHooks{Columns: c.Columns, Servers: c.Servers, Lost: r.OnUnreadable}
	if !s.Table.IsPattern() && len(r.Renames.Tables) == 0 { // the rows of a dropped tenant may be unreadable
		hooks.Only = binlog.TableName(s.Table)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	afterRows := false
	if mode == stopAtDDL {
		hooks.SchemaChanged = func(change binlog.SchemaChange) {
			if r.changesTables(change.Effects, afterRows) {
				cancel(ErrReadAgain)
			}
		}
	}

	source, err := r.openBinlog(c.GTIDSet, hooks)
	if err != nil {
		return err
	}
	defer source.Close()
	go func() { cancel(awaitOutage(ctx, source)) }()

	row := Row{FromBinlog: true, Ordered: true}
	for c.GTIDSet = c.GTIDSet.Clone(); !c.GTIDSet.ContainsSet(end); {
		tx, err := source.Next(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}
		afterRows = afterRows || tx.HasRows
		r.Progress.setCommitTime(tx.CommitMicros)

		at := time.UnixMicro(tx.CommitMicros)
		begun := !at.Before(s.Since) || at.Equal(s.Since.Truncate(time.Second)) // some servers log whole seconds
		ended := !s.Until.IsZero() && !at.Before(s.Until)
		if tx.HasRows && begun && !ended {
			if err := r.visitRows(tx, &s, &row, visit); err != nil {
				return err
			}
		}
		// A prepared XA transaction stays out of the ranges, so they alone may never reach the end.
		if tx.CaughtUp || ended && at.Sub(s.Until) > clockSlack {
			break
		}
		for _, gtids := range tx.Ranges {
			c.GTIDSet.AddRange(gtids)
		}
	}
	return nil
}

func (r *Reader) visitRows(tx *binlog.Transaction, s *Selection, row *Row, visit func(*Row) error) error {
	row.Position, row.Micros = tx.GTIDText, tx.CommitMicros
	former := r.Renames.FormerNames()
	for {
		if ok, err := tx.NextRow(&row.Row); !ok {
			return err
		}
		table := r.currentTableName(row)
		if slices.Contains(former, table) && !r.hasRules(router.TableName(table)) {
			continue // another table has taken the name
		}
		if !s.Covers(table) || !s.matchesID(row) || !s.MatchesIDs(row) {
			continue
		}
		row.ID = row.AppendText(row.ID[:0], idColumn(row.Table.Columns, ""))
		if err := visit(row); err != nil {
			return err
		}
	}
}

// Executed returns the transactions that the server has committed.
func (r *Reader) Executed(ctx context.Context) (*gtid.Set, error) {
	if r.Conn != nil {
		executed, err := (*binlog.Conn)(r.Conn).Executed(ctx, mysqlconn.DefaultTimeout)
		if err == nil {
			return executed, nil
		}
		r.Conn.Close() // a proxy may have dropped it while it was idle
	}
	s, err := binlog.Inspect(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	return s.Executed, nil
}

// awaitOutage returns when ctx ends or the source, which would retry for ever, has failed for queryTimeout.
func awaitOutage(ctx context.Context, source relay.Source) error {
	for backoff.Sleep(ctx, time.Second) == nil {
		if s := source.Status(); s.LastError != nil && !s.Searching && time.Since(s.FailingSince) > queryTimeout {
			return fmt.Errorf("cannot read the binlog: %w", s.LastError)
		}
	}
	return ctx.Err()
}
