package audit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// One table that cannot be read, for example because of a lock or a missing privilege, must not stop the audit of the
// other tables. A pass of the audit therefore excludes such a table and continues. In binlog mode it still compares the
// table's INSERTs with Kafka.
//
// For a table that fails, the steps are:
//  1. tryExcludeTable adds the table to p.excludedTables, which lasts for this pass. It also records the error in
//     p.failingTables, which lasts from one pass to the next.
//  2. At the end of the pass, keepExcludedCursors leaves the cursor where it was and suspends it. The cleanup treats
//     rows that were published after SuspendedAt as unaudited.
//  3. Each later pass tries the table again, after prepareResumedTables has run. The pass reads from the suspended
//     cursor, and searches Kafka from SuspendedAt (firstSearch).

// tableLockWait is how long a statement waits for a lock on a table, if the audit has other tables to read.
const tableLockWait = 2 * time.Second

// comparisonError wraps an error that occurred while a table was being read, but that came from the comparison, such as
// a full disk. It fails the whole pass instead of excluding the table.
type comparisonError struct{ error }

func (e comparisonError) Unwrap() error { return e.error }

// tryExcludeTable handles an error from reading a table. It returns nil if it has excluded the table, so that the pass
// can continue. Otherwise it returns the error, and the pass fails. err must already name the table.
func (p *pass) tryExcludeTable(ctx context.Context, table catalog.TableName, err error) error {
	// If access was denied, attach the GRANT statements that would allow it.
	err = p.opts.Grants.Advise(p.conn, err, table)
	switch {
	// The error comes from the connection, the server or the comparison, or no other table is left to audit.
	case !trouble.OfTable(err), errors.As(err, new(comparisonError)), len(p.excludedTables)+1 >= len(p.reader.Tables):
		return err
	// A migration is probably under way. Let the pass fail and be retried a few times before the table is reported, unless
	// an earlier pass has already excluded the table.
	case mayBeSchemaChange(err) && p.failures < maxQuietFailures && !p.failingTables.Has(table):
		return err
	}

	// Do not blame the table if the connection itself no longer works.
	if _, down := p.conn.Rows(ctx, statementTimeout, "SELECT 1"); down != nil {
		return err
	}

	p.excludedTables[table] = true
	// Failed records the error, and returns true only once, when the table becomes a problem.
	if p.failingTables.Failed(table, err) && !p.omitsTableWarnings {
		p.opts.Logger.Warn("the audit cannot read a table; retrying, and auditing the others",
			trouble.LogAttrs(table, err)...)
	}
	return nil
}

// eachWalk calls step for each walk. If step fails and the table can be excluded, the walk is removed from p.walks.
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

func wrapTableError(table catalog.TableName, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("table %s: %w", table, err)
}

// keepExcludedCursors adds the suspended cursors of the excluded tables to cursors, which the next pass will start
// from. It also clears the recorded errors of all other tables.
func (p *pass) keepExcludedCursors(cursors map[string]*cursor) {
	p.failingTables.Keep(func(table catalog.TableName) bool { return p.excludedTables[table] })
	for table := range p.excludedTables {
		if p.previous.Cursors[table.String()] != nil {
			cursors[table.String()] = p.suspendedCursor(table)
		}
	}
}

// suspendedCursor returns the next cursor for a table that this pass has not read. The table must have a previous
// cursor.
func (p *pass) suspendedCursor(table catalog.TableName) *cursor {
	c := *p.previous.Cursors[table.String()]
	if c.SuspendedAt.IsZero() {
		c.SuspendedAt, c.SuspendedPosition = p.previous.Through, p.previous.Position
	}

	// Only the binlog shows which rows the relay deliberately skipped, and the pass that resumes the table will not read
	// this part of the binlog again. Store their ids, so that it does not report those rows as missing. p.skipped includes
	// the ids that the cursor had before, because prepareResumedTables has added them.
	skipped := map[string]bool{}
	for id := range p.skipped {
		if id.table == router.TableName(table).String() && len(skipped) < maxStoredSkips {
			skipped[id.id] = true
		}
	}
	c.Skipped = slices.Sorted(maps.Keys(skipped))
	return &c
}

// prepareResumedTables prepares the pass to read the tables that earlier passes excluded. Those passes have already
// read the INSERTs of the tables' rows, so this pass takes over what they learned: which rows were skipped, and which
// transactions the rows can belong to.
func (p *pass) prepareResumedTables() {
	p.resumedTables = map[catalog.TableName]bool{}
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
		// The table is read from a suspended cursor, and the audit was in binlog mode both then and now. A record without an
		// id could belong to an equal row of another pass, so it counts only if it is from a transaction of this pass or from
		// p.earlierTransactions. Add the transactions since the suspension, because this table's rows belong to them.
		if w.from != nil && w.from.SuspendedPosition != nil && p.position != nil {
			p.resumedTables[w.table.Name] = true
			p.earlierTransactions.AddSet(gtid.Minus(p.previous.Position, w.from.SuspendedPosition))
		}
	}
}

// isFromResumedTable reports whether a row was read from a table that earlier passes excluded. One of those passes may
// have read the row's INSERT.
func (p *pass) isFromResumedTable(row *outboxread.Row) bool {
	return !row.FromBinlog && len(p.resumedTables) > 0 && p.resumedTables[p.reader.TableOf(row)]
}

// firstSearch returns the bounds of the normal search in Kafka: from the offsets that the previous pass recorded, up to
// ends. If the pass resumes a table, the search reaches back to when that table was last read. Wide makes that earlier
// time override the recorded offsets.
func (p *pass) firstSearch(ends verify.Offsets) verify.ReadBounds {
	since := p.earliestPublishTime()
	return verify.ReadBounds{From: p.startOffsets, Since: since.Add(-narrowSearchMargin), To: ends,
		Wide: since.Before(p.previous.Through)}
}

// auditedThrough returns the time through which all tables have been audited, including the tables that cannot be read.
// The caller holds mu.
func (a *Auditor) auditedThrough() time.Time {
	through := a.state.Through
	if a.failingTables.Len() == 0 {
		return through
	}

	for name, c := range a.state.Cursors {
		if table, err := router.ParseTableName(name); err == nil && a.failingTables.Has(catalog.TableName(table)) {
			through = earliest(through, c.SuspendedAt)
		}
	}
	return through
}
