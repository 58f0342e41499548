package outboxread

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/rowid"
)

// DeleteStatement returns the SQL with which an operator deletes the rows that have some values of Row.ID. It is empty
// unless the id is the whole primary key, since it could otherwise match other rows too.
func DeleteStatement(table binlog.TableName, columns []event.Column, ids []string) string {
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

// idLiteral returns an id as SQL that means the same in every sql_mode, and is readable if it needs no escapes.
func idLiteral(c *event.Column, id string) string {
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
