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
	// From manyTables on, one statement finds the idle ones among tablesAtOnce.
	manyTables, tablesAtOnce = 20, 100
)

// idleWalks returns the finished walks of the tables that still end at their cursors. That spares each of them its own
// statements. A polled table needs those, to show that its ids have not begun again. A table that fails is left to
// them too, along with the others of its statement.
func (p *pass) idleWalks(ctx context.Context) map[binlog.TableName]*walk {
	if p.rows.Binlog == nil || len(p.rows.Tables) < manyTables {
		return nil
	}
	var walks []*walk
	for _, t := range p.rows.Tables {
		if w := p.walkIfIdle(t); w != nil {
			walks = append(walks, w)
		}
	}
	idle := map[binlog.TableName]*walk{}
	for some := range slices.Chunk(walks, tablesAtOnce) {
		ends := make([]string, len(some))
		for i, w := range some {
			ends[i] = w.selectFrom("CAST(MAX(" + sqlname.Quote(w.column) + ") AS CHAR)")
		}
		// A SELECT can have only 61 tables on some servers, and a UNION any number.
		rows, err := p.conn.Rows(ctx, statementTimeout, strings.Join(ends, " UNION ALL "))
		if err != nil || len(rows) != len(some) {
			continue
		}
		for i, w := range some {
			if rows[i][0] == w.last {
				idle[w.table.Name] = w
			}
		}
	}
	return idle
}

// walkIfIdle returns the walk that a table has if it has no new rows, or nil if it has to be read anyway.
func (p *pass) walkIfIdle(t outboxread.Table) *walk {
	key, c := p.keys[t.Name], p.last.Cursors[t.Name.String()]
	if c == nil || key.column != c.Column || len(c.holes) > 0 || !c.Away.IsZero() || p.failing.Has(t.Name) {
		return nil
	}
	return &walk{walkKey: key, table: t, from: c, last: c.After, kind: c.Type}
}
