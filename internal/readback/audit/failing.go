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

// lockWait is how long a pass waits for one of several tables.
const lockWait = 2 * time.Second

// rowError is an error of the comparison, which passes through the reading of a table.
type rowError struct{ error }

func (e rowError) Unwrap() error { return e.error }

// leaveOut returns nil if the pass goes on without a table, and otherwise err, which names the table.
func (p *pass) leaveOut(ctx context.Context, table binlog.TableName, err error) error {
	err = p.o.Grants.Advise(p.conn, err, table)
	switch {
	case !trouble.OfTable(err), errors.As(err, new(rowError)), len(p.leftOut)+1 >= len(p.rows.Tables):
		return err
	case metMigration(err) && p.failures < quietFailures && !p.failing.Has(table): // the next attempt will do
		return err
	}
	if _, down := p.conn.Rows(ctx, statementTimeout, "SELECT 1"); down != nil {
		return err
	}
	p.leftOut[table] = true
	if p.failing.Failed(table, err) && !p.silent {
		p.o.Logger.Warn("the audit cannot read a table; retrying, and auditing the others", trouble.LogAttrs(table, err)...)
	}
	return nil
}

// eachWalk calls step for each walk, and drops those whose tables fail.
func (p *pass) eachWalk(ctx context.Context, step func(*walk) error) error {
	for _, w := range p.walks {
		if err := step(w); err != nil {
			if err := p.leaveOut(ctx, w.table.Name, err); err != nil {
				return err
			}
		}
	}
	p.walks = slices.DeleteFunc(p.walks, func(w *walk) bool { return p.leftOut[w.table.Name] })
	return nil
}

func ofTable(table binlog.TableName, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("table %s: %w", table, err)
}

// keepLeftOut adds the cursors of the tables that the pass has not read, and forgets the errors of the others.
func (p *pass) keepLeftOut(cursors map[string]*cursor) {
	p.failing.Keep(func(table binlog.TableName) bool { return p.leftOut[table] })
	for table := range p.leftOut {
		if p.last.Cursors[table.String()] != nil {
			cursors[table.String()] = p.awayCursor(table)
		}
	}
}

// awayCursor returns the next cursor of a table that has one, and that the pass has not read.
func (p *pass) awayCursor(table binlog.TableName) *cursor {
	c := *p.last.Cursors[table.String()]
	if c.Away.IsZero() {
		c.Away, c.AwayFrom = p.last.Through, p.last.Position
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

// noteReturned prepares for the tables that earlier passes have left out. Those passes have read their INSERTs.
func (p *pass) noteReturned() {
	p.returned = map[binlog.TableName]bool{}
	for name, c := range p.last.Cursors {
		table, err := router.ParseTableName(name)
		if c.Away.IsZero() || err != nil {
			continue
		}
		for _, id := range c.Skipped {
			p.skipped[rowID{table.String(), id}] = true
		}
	}
	for _, w := range p.walks {
		if w.from != nil && w.from.AwayFrom != nil && p.position != nil {
			p.returned[w.table.Name] = true
			p.early.AddSet(gtid.Minus(p.last.Position, w.from.AwayFrom))
		}
	}
}

// isReturned reports whether a row of a table may have had its INSERT in an earlier pass.
func (p *pass) isReturned(row *outboxread.Row) bool {
	return !row.FromBinlog && len(p.returned) > 0 && p.returned[p.rows.TableOf(row)]
}

// firstLook returns the records that are read up to ends. They reach back to when a returned table was last read.
func (p *pass) firstLook(ends verify.Offsets) verify.Look {
	since := p.recordsSince()
	return verify.Look{From: p.offsets, Since: since.Add(-firstMargin), To: ends, Wide: since.Before(p.last.Through)}
}

// auditedThrough returns the time through which all tables are audited, including those that fail. The caller holds mu.
func (a *Auditor) auditedThrough() time.Time {
	through := a.state.Through
	if a.failing.Len() == 0 {
		return through
	}
	for name, c := range a.state.Cursors {
		if table, err := router.ParseTableName(name); err == nil && a.failing.Has(binlog.TableName(table)) {
			through = earliest(through, c.Away)
		}
	}
	return through
}
