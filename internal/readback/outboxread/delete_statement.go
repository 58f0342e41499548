package outboxread

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/rowid"
)

// The sweeper does not delete a leftover row unless it finds the row's record in Kafka. An operator may decide to
// delete such rows by hand. This file builds the DELETE statement that is printed for the operator. The relay never
// runs it.

// DeleteStatement returns SQL that deletes the rows with the given ids, which are values of Row.ID. It returns "" if
// ids is empty. It also returns "" unless the id column is the whole primary key, because the statement could otherwise
// delete other rows with the same id.
func DeleteStatement(table catalog.TableName, columns []event.Column, ids []string) string {
	// The empty name selects the default id column: the one named "id", or else a primary key of one column.
	i := idColumn(columns, "")
	if i < 0 || !columns[i].PrimaryKey || len(ids) == 0 {
		return ""
	}
	id := &columns[i]
	if slices.ContainsFunc(columns, func(c event.Column) bool { return c.PrimaryKey && c.Name != id.Name }) {
		return ""
	}

	literals := make([]string, len(ids))
	for n, text := range ids {
		literals[n] = idLiteral(id, text)
	}
	return sqlname.ForOperator(fmt.Sprintf("DELETE FROM %s WHERE %s IN (%s)",
		sqlname.QuoteTable(table), sqlname.Quote(id.Name), strings.Join(literals, ", ")))
}

// idLiteral returns an id of column c as an SQL literal. Backslash escapes depend on the session's sql_mode, so text
// that would need escaping is written in hexadecimal. Other text is simply quoted, so that the operator can read it.
func idLiteral(c *event.Column, id string) string {
	// The id of a binary column arrives in hexadecimal. hexDigits removes any dashes and a leading 0x.
	switch raw, err := hex.DecodeString(hexDigits(id)); {
	case err == nil && rowid.IsBinary(c):
		return fmt.Sprintf("x'%x'", raw)
	case c.Type.IsNumeric():
		return id
	case !sqlname.Plain(id):
		return fmt.Sprintf("_utf8mb4 x'%x'", id)
	}
	return "'" + id + "'"
}
