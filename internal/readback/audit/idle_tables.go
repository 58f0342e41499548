package audit

import (
	"context"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/outboxread"
)

// Each pass of the audit asks every table for its greatest id or time, to find the rows that are new since the table's
// stored cursor. With hundreds of mostly idle tables, that would take hundreds of statements. This file asks many
// tables in one statement, so that pass.findCurrentEnds queries individually only the tables that have changed.

const (
	// minTablesToBatch is the number of tables from which they are batched. One statement covers up to tablesPerStatement
	// tables.
	minTablesToBatch, tablesPerStatement = 20, 100
)

// findIdleWalks returns an empty walk for each table whose greatest value still equals its cursor. The caller queries
// all other tables individually. If a statement fails, none of its tables is returned, and the individual queries then
// show which table caused the error.
//
// It returns nothing in poll mode (p.reader.Binlog is nil), where every table needs further queries to show that it is
// not reusing ids.
func (p *pass) findIdleWalks(ctx context.Context) map[catalog.TableName]*tableWalk {
	if p.reader.Binlog == nil || len(p.reader.Tables) < minTablesToBatch {
		return nil
	}

	var walks []*tableWalk
	for _, t := range p.reader.Tables {
		if w := p.walkIfIdle(t); w != nil {
			walks = append(walks, w)
		}
	}

	idle := map[catalog.TableName]*tableWalk{}
	for batch := range slices.Chunk(walks, tablesPerStatement) {
		ends := make([]string, len(batch))
		for i, w := range batch {
			ends[i] = w.selectFrom("CAST(MAX(" + sqlname.Quote(w.column) + ") AS CHAR)")
		}

		// Some servers allow only 61 tables in one SELECT, but a UNION can have any number.
		rows, err := p.conn.Rows(ctx, statementTimeout, strings.Join(ends, " UNION ALL "))
		if err != nil || len(rows) != len(batch) {
			continue
		}

		for i, w := range batch {
			if rows[i][0] == w.last {
				idle[w.table.Name] = w
			}
		}
	}
	return idle
}

// walkIfIdle returns the walk that a table would have if it had no new rows: one that starts and ends at the table's
// cursor. It returns nil if the table must be queried individually anyway. That is the case if it has no cursor for the
// column by which it is now read, or if it has id gaps. It is also the case if the last pass did not read the table,
// which a suspended cursor or a recorded error shows.
func (p *pass) walkIfIdle(t outboxread.Table) *tableWalk {
	key, c := p.walkKeys[t.Name], p.previous.Cursors[t.Name.String()]
	if c == nil || key.column != c.Column || len(c.idGaps) > 0 || !c.SuspendedAt.IsZero() || p.failingTables.Has(t.Name) {
		return nil
	}
	return &tableWalk{walkKey: key, table: t, from: c, last: c.After, columnType: c.Type}
}
