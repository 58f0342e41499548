package outboxread

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowid"
)

// Users refer to a row by the text of its id, as in the trace command. This file finds a table's id column, and selects
// the rows that have the one id in Selection.ID. For a table, idCondition lets the server narrow the search. matchesID
// then tests each row exactly, whether the row comes from a table or from the binlog.

// idColumn returns the index of the named column, or -1 if there is none. If name is empty, it returns the default id
// column: the column named id, or else the primary key if that has only one column.
func idColumn(columns []event.Column, name string) int {
	if name != "" {
		return outbox.ColumnIndex(columns, name)
	}
	if i := outbox.ColumnIndex(columns, "id"); i >= 0 {
		return i
	}

	// Find the first column of the primary key, and check that no second one follows. Without a primary key, i is -1.
	primary := func(c event.Column) bool { return c.PrimaryKey }
	if i := slices.IndexFunc(columns, primary); !slices.ContainsFunc(columns[i+1:], primary) {
		return i
	}
	return -1
}

// Column returns the index of the named column, or -1.
func (r *Row) Column(name string) int { return outbox.ColumnIndex(r.Table.Columns, name) }

// AppendText appends the value of a column to dst as text. A binary value of 16 bytes is written as a UUID, and any
// other binary value in hexadecimal. Nothing is appended if column is -1 or the column has no value.
func (r *Row) AppendText(dst []byte, column int) []byte {
	if column < 0 {
		return dst
	}
	return rowid.AppendText(dst, &r.Table.Columns[column], r.Cells[column])
}

// hexDigits normalizes the spelling of a binary id, so that ids can be compared. For example, 0xAB12 and ab-12 both
// become ab12.
func hexDigits(id string) string {
	return strings.TrimPrefix(strings.ToLower(strings.ReplaceAll(id, "-", "")), "0x")
}

// matchesID reports whether the row has the id s.ID. It returns true for every row if s.ID is empty.
func (s *Selection) matchesID(row *Row) bool { return s.ID == "" || s.MatchingColumn(row) >= 0 }

// IDColumns returns IDColumn, followed by OtherIDColumns.
func (s *Selection) IDColumns() []string { return append([]string{s.IDColumn}, s.OtherIDColumns...) }

// MatchingColumn returns the index of the first of IDColumns in which the row has s.ID, or -1.
func (s *Selection) MatchingColumn(row *Row) int {
	return slices.IndexFunc(s.IDColumns(), func(column string) bool {
		names, values := idParts(row.Table.Columns, column, s.ID)
		for i, name := range names {
			if !findIDField(row.Table.Columns, name).equals(row, values[i]) {
				return false
			}
		}
		return true
	})
}

// equals reports whether the field has the value id in a row. A binary column matches in any hexadecimal spelling of
// its bytes, and also as text, which is how an idempotency key appears in a header.
func (f idField) equals(row *Row, id string) bool {
	text := f.text(row)
	if text != "" && f.isBinary(row.Table.Columns) {
		return hexDigits(text) == hexDigits(id) || text == rowid.BytesText([]byte(id))
	}
	return text == id || f.paddedText(row) == id
}

// idParts splits a column and an id into column names and their values. An id of several columns is written with
// slashes: the column region/seq and the id eu/17 mean that region is eu and seq is 17. Nothing is split if the column
// as a whole exists, or if the numbers of names and values differ.
func idParts(columns []event.Column, column, id string) (names, values []string) {
	if strings.Contains(column, "/") && findIDField(columns, column).column < 0 {
		if names, values = loss.SplitID(column), loss.SplitID(id); len(names) == len(values) {
			return names, values
		}
	}
	return []string{column}, []string{id}
}

// idCondition returns an SQL condition with which the server can find an id by index. The condition may match more rows
// than matchesID does, for example if the column's collation ignores case. The value is written in hexadecimal, so it
// needs no escaping.
func idCondition(c *event.Column, id string) string {
	name := sqlname.Quote(c.Name)
	if raw, err := hex.DecodeString(hexDigits(id)); err == nil && rowid.IsBinary(c) {
		return fmt.Sprintf("%s IN (x'%x', x'%x')", name, raw, id)
	}
	return fmt.Sprintf("%s = _utf8mb4 x'%x'", name, id)
}
