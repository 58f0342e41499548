package audit

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// A pass of the audit reads a row both from its table and from the binlog, and needs an id that is the same for both
// and unique in the table. An AUTO_INCREMENT column named "id" is enough. In other tables that column may be absent or
// have duplicates, so the audit builds a composite id by appending the other columns of the table's key
// (extraKeyColumns).
//
// For example, with PRIMARY KEY (id, tenant, region), the row (7, "acme", "eu") gets the id "7\x00acme\x1feu". Without
// an id column, it would get "acme\x1feu". This file builds composite ids, and takes them apart again for reports.

// idSeparator follows the value of the id column in a composite id, and valueSeparator separates the other values.
const idSeparator, valueSeparator = "\x00", "\x1f"

// rowID identifies a row within a pass. Its fields equal the Table and ID of the row's verify.Finding.
type rowID struct{ table, id string }

// withCompositeID returns a copy of row with its composite id, or row itself if its table needs none. The id contains
// only key columns, so a row still has the id of its INSERT after its other columns were updated.
func (p *pass) withCompositeID(row *outboxread.Row) *outboxread.Row {
	names := p.walkKeys[p.reader.TableOf(row)].extraKeyColumns
	if len(names) == 0 {
		return row
	}

	// If the table has no id column, the reader has put the row's key into ID and set KeyAsID. Replace that too, because a
	// row from the binlog has no such ID.
	copied := *row
	copied.ID, copied.KeyAsID = nil, false
	if row.Column("id") >= 0 {
		copied.ID = slices.Concat(row.ID, []byte(idSeparator))
	}
	for _, name := range names {
		copied.ID = append(row.AppendText(copied.ID, row.Column(name)), valueSeparator...)
	}
	copied.ID = copied.ID[:len(copied.ID)-1] // drop the last separator
	return &copied
}

// splitCompositeID returns the names and values of the columns in an id from withCompositeID. If there are no
// extraColumns, the id is not composite: columns is nil, and the id is the only value.
func splitCompositeID(id string, extraColumns []string) (columns, values []string) {
	if len(extraColumns) == 0 {
		return nil, []string{id}
	}

	if first, remaining, hasID := strings.Cut(id, idSeparator); hasID {
		columns, values = []string{"id"}, []string{first}
		id = remaining
	}
	return append(columns, extraColumns...), append(values, strings.SplitN(id, valueSeparator, len(extraColumns))...)
}

// extraKeyColumnsOf returns the columns that withCompositeID appends to the ids of a table.
func extraKeyColumnsOf(table string, keys map[catalog.TableName]walkKey) (columns []string) {
	for name, key := range keys {
		if router.TableName(name).String() == table {
			columns = key.extraKeyColumns
		}
	}
	return columns
}

// displayID returns a row's id for a message, cut to 64 characters. That is the value of the id column, or the key's
// values separated by commas if the table has no id column.
func displayID(f verify.Finding) string {
	id, _, _ := strings.Cut(f.ID, idSeparator)
	return fmt.Sprintf("%.64s", strings.ReplaceAll(id, valueSeparator, ","))
}

// idOf returns the rowID of a row. An INSERT that has no id at all is identified by its position in the binlog.
func (p *pass) idOf(row *outboxread.Row) rowID {
	row = p.withCompositeID(row)
	table := router.TableName(p.reader.TableOf(row))
	if len(row.ID) == 0 {
		return rowID{table.String(), row.FullPosition()}
	}
	return rowID{table.String(), string(row.ID)}
}
