package audit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// A table that cannot be read is left out of a pass. It keeps its cursor, from which a later pass reads it.

// tableLockWait is how long a pass waits for one of several tables.
const tableLockWait = 2 * time.Second

// comparisonError is an error of the comparison, which passes through the reading of a table.
type comparisonError struct{ error }

func (e comparisonError) Unwrap() error { return e.error }

// tryExcludeTable returns nil if the pass goes on without a table, and otherwise err, which names the table.
func (p *pass) tryExcludeTable(ctx context.Context, table binlog.TableName, err error) error {
	err = p.opts.Grants.Advise(p.conn, err, table)
	switch {
	case !trouble.OfTable(err), errors.As(err, new(comparisonError)), len(p.excludedTables)+1 >= len(p.reader.Tables):
		return err
	case mayBeSchemaChange(err) && p.failures < maxQuietFailures && !p.failingTables.Has(table): // the next attempt will do
		return err
	}
	if _, down := p.conn.Rows(ctx, statementTimeout, "SELECT 1"); down != nil {
		return err
	}
	p.excludedTables[table] = true
	if p.failingTables.Failed(table, err) && !p.omitsTableWarnings {
		p.opts.Logger.Warn("the audit cannot read a table; retrying, and auditing the others", trouble.LogAttrs(table, err)...)
	}
	return nil
}

// eachWalk calls step for each walk, and drops those whose tables fail.
func (p *pass) eachWalk(ctx context.Context, step func(*tableWalk) error) error {
	for _, w := range p.walks {
		if err := step(w); err != nil {
			if err := p.tryExcludeTable(ctx, w.table.Name, err); err != nil {
				return err
			}
		}
	}
	p.walks = slices.DeleteFunc(p.walks, func(w *tableWalk) bool { return p.excludedTables[w.table.Name] })
	return nil
}

func wrapTableError(table binlog.TableName, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("table %s: %w", table, err)
}

// keepExcludedCursors adds the cursors of the tables that the pass has not read, and forgets the errors of the others.
func (p *pass) keepExcludedCursors(cursors map[string]*cursor) {
	p.failingTables.Keep(func(table binlog.TableName) bool { return p.excludedTables[table] })
	for table := range p.excludedTables {
		if p.previous.Cursors[table.String()] != nil {
			cursors[table.String()] = p.suspendedCursor(table)
		}
	}
}

// suspendedCursor returns the next cursor of a table that has one, and that the pass has not read.
func (p *pass) suspendedCursor(table binlog.TableName) *cursor {
	c := *p.previous.Cursors[table.String()]
	if c.SuspendedAt.IsZero() {
		c.SuspendedAt, c.SuspendedPosition = p.previous.Through, p.previous.Position
	}
	skipped := map[string]bool{}
	for id := range p.skipped {
		if id.table == router.TableName(table).String() && len(skipped) < maxStoredSkips {
			skipped[id.id] = true
		}
	}
	c.Skipped = slices.Sorted(maps.Keys(skipped))
	return &c
}

// prepareResumedTables prepares for the tables that earlier passes have left out. Those passes have read their INSERTs.
func (p *pass) prepareResumedTables() {
	p.resumedTables = map[binlog.TableName]bool{}
	for name, c := range p.previous.Cursors {
		table, err := router.ParseTableName(name)
		if c.SuspendedAt.IsZero() || err != nil {
			continue
		}
		for _, id := range c.Skipped {
			p.skipped[rowID{table.String(), id}] = true
		}
	}
	for _, w := range p.walks {
		if w.from != nil && w.from.SuspendedPosition != nil && p.position != nil {
			p.resumedTables[w.table.Name] = true
			p.earlierTransactions.AddSet(gtid.Minus(p.previous.Position, w.from.SuspendedPosition))
		}
	}
}

// isFromResumedTable reports whether a row of a table may have had its INSERT in an earlier pass.
func (p *pass) isFromResumedTable(row *outboxread.Row) bool {
	return !row.FromBinlog && len(p.resumedTables) > 0 && p.resumedTables[p.reader.TableOf(row)]
}

// firstSearch returns the records that are read up to ends. They reach back to when a returned table was last read.
func (p *pass) firstSearch(ends verify.Offsets) verify.ReadBounds {
	since := p.earliestPublishTime()
	return verify.ReadBounds{From: p.startOffsets, Since: since.Add(-narrowSearchMargin), To: ends, Wide: since.Before(p.previous.Through)}
}

// auditedThrough returns the time through which all tables are audited, including those that fail. The caller holds mu.
func (a *Auditor) auditedThrough() time.Time {
	through := a.state.Through
	if a.failingTables.Len() == 0 {
		return through
	}
	for name, c := range a.state.Cursors {
		if table, err := router.ParseTableName(name); err == nil && a.failingTables.Has(binlog.TableName(table)) {
			through = earliest(through, c.SuspendedAt)
		}
	}
	return through
}
