package outbox

import (
	"fmt"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/quote"
)

// Never is the condition that no row meets.
const Never = "FALSE"

// TextLiteral is a string that adopts the collation of the column it meets, in any sql_mode.
func TextLiteral(s string) string { return fmt.Sprintf("_utf8mb4 x'%x'", s) }

// Quoted returns a column's name as an SQL identifier.
func Quoted(c *event.Column) string { return sqlname.Quote(c.Name) }

// Printed returns the SQL for a column's text, as package value has it.
func Printed(c *event.Column) string {
	switch {
	case c.Type == event.ColumnBit:
		return Quoted(c) + " + 0"
	case IsBinary(c):
		return Quoted(c)
	}
	return "CONVERT(" + Quoted(c) + " USING utf8mb4)"
}

// List returns the SQL for each item, separated by commas.
func List[T any](items []T, sql func(T) string) string { return quote.Join(items, ", ", sql) }
