package afterpublish

import (
	"maps"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/ddl"
)

// After a TRUNCATE or a DROP, new rows get the ids of those that wait for the delay, and can equal them in every
// column. The follower would read that statement only afterwards, so the relay's own reader reports it.

// emptiedTables has, by table, the transactions before the table was last emptied. The follower passes their rows.
type emptiedTables map[string]*gtid.Set

func emptiedKey(table binlog.TableName, foldCase bool) string {
	if foldCase {
		return strings.ToLower(table.String())
	}
	return table.String()
}

// SchemaChanged reports a DDL statement that the relay has read, before a checkpoint can pass it.
func (m *Marker) SchemaChanged(change binlog.SchemaChange) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range change.Effects {
		table := binlog.TableName(e.Table)
		emptiesTable := e.Kind == ddl.Truncate || e.Kind == ddl.Drop
		if !emptiesTable || m.o.policyOf(table, change.FoldCase).Delay == 0 {
			continue
		}
		if m.progress.Emptied == nil {
			m.progress.Emptied = emptiedTables{}
		}
		m.progress.Emptied[emptiedKey(table, change.FoldCase)] = change.Read
		m.dirty = true
	}
}

// hasRemoved reports whether a row of a transaction has left its table with all others.
func (e emptiedTables) hasRemoved(id gtid.GTID, row *binlog.Row) bool {
	if len(e) == 0 {
		return false
	}
	before := e[emptiedKey(tableNameOf(row.Table), row.Table.FoldCase)]
	return before != nil && before.Contains(id)
}

// forget removes transactions whose GTIDs may come again.
func (e emptiedTables) forget(lost *gtid.Set) {
	for table, before := range e {
		e[table] = gtid.Minus(before, lost)
	}
}

// dropFinished removes the tables for which the follower has nothing left to pass.
func (e emptiedTables) dropFinished(marked *gtid.Set) {
	maps.DeleteFunc(e, func(_ string, before *gtid.Set) bool { return marked.ContainsSet(before) })
}
