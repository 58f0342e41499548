package afterpublish

import (
	"maps"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
)

// This file protects new rows after a TRUNCATE or DROP TABLE during a delayed delete. Suppose that row 1 is inserted on
// Monday with a delay of one day, the table is truncated, and a new row gets id 1 and the same values. On Tuesday the
// follower reaches the old INSERT, and would delete the new row too early.
//
// The follower is a day behind, so it has not seen the TRUNCATE yet. The relay's own reader has, and reports it to the
// Marker. The Marker stores the position of the statement in the checkpoint, and the follower skips that table's
// earlier rows.

// emptiedTables maps the name of a table (see emptiedKey) to the transactions before its latest TRUNCATE or DROP.
type emptiedTables map[string]*gtid.Set

// emptiedKey returns the map key for a table. foldCase is set if the server ignores the case of table names.
func emptiedKey(table catalog.TableName, foldCase bool) string {
	if foldCase {
		return strings.ToLower(table.String())
	}
	return table.String()
}

// SchemaChanged records a DDL statement if it empties a table that has a delayed delete. The relay must call it for
// each DDL statement that it reads, before it saves a checkpoint that covers the statement.
func (m *Marker) SchemaChanged(change binlog.SchemaChange) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, e := range change.Effects {
		table := catalog.TableName(e.Table)
		emptiesTable := e.Kind == ddl.Truncate || e.Kind == ddl.Drop
		if !emptiesTable || m.o.policyOf(table, change.FoldCase).Delay == 0 {
			continue
		}

		if m.progress.Emptied == nil {
			m.progress.Emptied = emptiedTables{}
		}
		// change.Read has all transactions up to and including the statement. dirty requests a save of the checkpoint.
		m.progress.Emptied[emptiedKey(table, change.FoldCase)] = change.Read
		m.dirty = true
	}
}

// hasRemoved reports whether a row that transaction id inserted was removed by a later TRUNCATE or DROP.
func (e emptiedTables) hasRemoved(id gtid.GTID, row *binlog.Row) bool {
	if len(e) == 0 {
		return false
	}
	before := e[emptiedKey(tableNameOf(row.Table), row.Table.FoldCase)]
	return before != nil && before.Contains(id)
}

// forget removes transactions that the server has lost, for example in a failover. The server may give their GTIDs to
// new transactions, whose rows must not be skipped.
func (e emptiedTables) forget(lost *gtid.Set) {
	for table, before := range e {
		e[table] = gtid.Minus(before, lost)
	}
}

// dropFinished removes the entries that are no longer needed, because the follower has finished all transactions before
// the TRUNCATE or DROP. marked is the set of finished transactions.
func (e emptiedTables) dropFinished(marked *gtid.Set) {
	maps.DeleteFunc(e, func(_ string, before *gtid.Set) bool { return marked.ContainsSet(before) })
}
