package audit

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

// This file plans a pass: it finds the current ends of the binlog and of the tables, and the new rows of each table.

const (
	// walkKeyLifetime is how long a table's walk column is cached before its indexes are looked up again.
	walkKeyLifetime = 10 * time.Minute
	// rowVisibilityDelay is the time allowed for a transaction in the binlog to become visible to SELECT.
	rowVisibilityDelay = 100 * time.Millisecond
	// coverageUnreadable is the coverage that the status shows for a table that cannot be read.
	coverageUnreadable = "its new rows wait until it can be read"
)

// findCurrentEnds makes the present the end of the pass, and plans the walk of each table. It reads the end of the
// binlog before the ends of the tables, so that the pass never reads an INSERT whose row it is too early to see.
func (p *pass) findCurrentEnds(ctx context.Context) (err error) {
	p.began = time.Now()
	if p.reader.Binlog != nil {
		if p.position, err = p.reader.Executed(ctx); err != nil {
			return err
		}
		// A replica that is behind the audited position would move the progress backwards.
		if p.reader.Replica && p.previous.Position != nil && !p.position.ContainsSet(p.previous.Position) {
			return fmt.Errorf("the replica at %s lacks transactions that were audited", p.reader.Login.At())
		}
		if !p.previous.Through.IsZero() { // the binlog can have a transaction a moment before SELECT shows its rows
			if err := backoff.Sleep(ctx, rowVisibilityDelay); err != nil {
				return err
			}
		}
	}

	// Keep the cached walk columns only for the tables that are still listed.
	known := p.walkKeys
	p.walkKeys = map[catalog.TableName]walkKey{}
	for _, t := range p.reader.Tables {
		p.walkKeys[t.Name] = known[t.Name]
	}

	p.readFromStart, p.excludedTables = map[string]bool{}, map[catalog.TableName]bool{}
	// Tables without new rows are found in bulk. A table that fails here is left to a later pass, if possible.
	idle := p.findIdleWalks(ctx)
	for _, t := range p.reader.Tables {
		w := idle[t.Name]
		if w == nil {
			if w, err = p.planWalk(ctx, t); err != nil {
				if err := p.tryExcludeTable(ctx, t.Name, wrapTableError(t.Name, err)); err != nil {
					return err
				}
				p.coverage = append(p.coverage,
					status.AuditTable{Table: t.Name.String(), Covered: true, Coverage: coverageUnreadable})
				continue
			}
		}
		p.coverage = append(p.coverage, w.coverage(t.Name, p.reader))
		if w.column != "" {
			p.walks = append(p.walks, w)
		}
	}

	// In poll mode, nothing shows the rows of a table that was created after the tables were listed, so the pass is
	// complete only up to that time. The first pass is exempt, because it only sets the starting point. A replica does not
	// have the rows that it has not applied yet.
	p.through = p.began
	if p.position == nil && !p.previous.Through.IsZero() {
		p.through = p.tablesListedAt
	}
	if p.reader.Replica {
		p.through = p.through.Add(-p.relay.ReplicaDelay())
	}

	if p.position != nil {
		if p.executed, err = p.reader.Executed(ctx); err != nil {
			return err
		}
	}
	p.withLock(func() { p.tables, p.foldCase = p.coverage, p.reader.FoldCase })
	return nil
}

// planWalk chooses the column by which a table is read, and finds the range of rows that are new since the last pass.
// If the table has no suitable column, the walk's column is empty.
func (p *pass) planWalk(ctx context.Context, t outboxread.Table) (w *tableWalk, err error) {
	w = &tableWalk{table: t, walkKey: p.walkKeys[t.Name]}
	// Look the column up again if none is cached, if the cached one is old, or if the table failed in the last pass.
	if w.column == "" || time.Since(w.lookedUpAt) > walkKeyLifetime || p.failingTables.Has(t.Name) {
		if w.walkKey, err = findWalkKey(ctx, p.conn, &t, p.reader.Binlog == nil, len(p.walks)); err != nil {
			return nil, err
		}
		w.lookedUpAt = time.Now()
		p.walkKeys[t.Name] = w.walkKey
	}

	if w.column != "" {
		err = w.findEnd(ctx, p.conn)
	}
	if err == nil && w.column != "" { // findEnd can clear the column
		err = p.findWalkStart(ctx, w)
	}
	return w, err
}
