package audit

import (
	"context"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/outboxread"
)

const (
	// From minTablesToBatch on, one statement finds the idle ones among tablesPerStatement.
	minTablesToBatch, tablesPerStatement = 20, 100
)

// findIdleWalks returns the finished walks of the tables that still end at their cursors. That spares each of them its own
// statements. A polled table needs those, to show that its ids have not begun again. A table that fails is left to
// them too, along with the others of its statement.
func (p *pass) findIdleWalks(ctx context.Context) map[binlog.TableName]*tableWalk {
	if p.reader.Binlog == nil || len(p.reader.Tables) < minTablesToBatch {
		return nil
	}
	var walks []*tableWalk
	for _, t := range p.reader.Tables {
		if w := p.walkIfIdle(t); w != nil {
			walks = append(walks, w)
		}
	}
	idle := map[binlog.TableName]*tableWalk{}
	for batch := range slices.Chunk(walks, tablesPerStatement) {
		ends := make([]string, len(batch))
		for i, w := range batch {
			ends[i] = w.selectFrom("CAST(MAX(" + sqlname.Quote(w.column) + ") AS CHAR)")
		}
		// A SELECT can have only 61 tables on some servers, and a UNION any number.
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

// walkIfIdle returns the walk that a table has if it has no new rows, or nil if it has to be read anyway.
func (p *pass) walkIfIdle(t outboxread.Table) *tableWalk {
	key, c := p.walkKeys[t.Name], p.previous.Cursors[t.Name.String()]
	if c == nil || key.column != c.Column || len(c.idGaps) > 0 || !c.SuspendedAt.IsZero() || p.failingTables.Has(t.Name) {
		return nil
	}
	return &tableWalk{walkKey: key, table: t, from: c, last: c.After, columnType: c.Type}
}
