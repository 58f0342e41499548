package binlog

import (
	"encoding/json"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/layouts"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
)

// A table can get its rule after the relay has already read past its first rows, for example after a rename. The relay
// then reads those transactions again, which is called a catch-up. The other tables' rows and DDL in them were handled
// the first time and must not be handled twice, so each table has its own start position until the catch-up ends.

// CatchUp describes transactions that are read again for one table, which had no rule when they were first read.
type CatchUp struct {
	Table catalog.TableName
	// Passed are the transactions that are read again. The Reader skips the rows and the DDL of other tables in them.
	Passed *gtid.Set
	// Unread is the part of Passed in which the Reader reads the rows and the DDL of Table.
	Unread *gtid.Set
}

// ColumnsForCatchUp changes a result of Reader.Columns at a position, for a table that is read again from its rename.
// layout is from SchemaChange.Renamed. Without it the table's columns are looked up.
func ColumnsForCatchUp(
	columns json.RawMessage, position *gtid.Set, table catalog.TableName, layout json.RawMessage,
) json.RawMessage {
	var m layouts.Memory
	if m.Load(columns, func(catalog.TableName) *gtid.Set { return position }) != nil {
		return columns // the Reader reports that
	}
	m.Forget(table)
	var then ddl.Layout
	if json.Unmarshal(layout, &then) == nil {
		m.Refine(table, then, fromLookup)
	}
	changed, _ := m.Encode() // it holds only plain values
	return changed
}

// startFor returns the position after which the Reader follows the DDL of a table.
func (r *Reader) startFor(table catalog.TableName) *gtid.Set {
	if len(r.catchUps) == 0 {
		return r.opts.Start
	}
	var skipped gtid.Set
	for _, c := range r.catchUps {
		skipped.AddSet(c.Passed)
	}
	for _, c := range r.catchUps {
		if c.Table == table {
			skipped.Subtract(c.Unread)
		}
	}
	start := r.opts.Start.Clone()
	start.AddSet(&skipped)
	return start
}

// afterCatchUps returns the position from which the Reader follows the DDL of all tables, and removes from tables those
// that it follows sooner.
func (r *Reader) afterCatchUps(tables []catalog.TableName) ([]catalog.TableName, *gtid.Set) {
	position := r.gtids.seen
	for _, c := range r.catchUps {
		if !r.gtids.seen.ContainsSet(c.Passed) {
			position = position.Clone()
			position.AddSet(c.Passed)
			tables = slices.DeleteFunc(tables, func(t catalog.TableName) bool { return t == c.Table })
		}
	}
	return tables, position
}

// readBefore reports whether an earlier Reader has dealt with a table's part of the open transaction.
func (r *Reader) readBefore(table catalog.TableName) (passed bool) {
	for _, c := range r.catchUps {
		if c.Table == table && c.Unread.Contains(r.current.gtid) {
			return false
		}
		passed = passed || c.Passed.Contains(r.current.gtid)
	}
	return passed
}
