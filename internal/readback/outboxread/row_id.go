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
func (s *Selection) matchesID(row *Row) bool {
	if s.ID == "" {
		return true
	}

	names, values := s.idParts(row.Table.Columns)
	for i, name := range names {
		// A field is a column, or a JSON path within a column. A binary id matches in any spelling of its bytes.
		field := findIDField(row.Table.Columns, name)
		text := field.text(row)
		sameBytes := text != "" && field.isBinary(row.Table.Columns) && hexDigits(text) == hexDigits(values[i])
		if text != values[i] && !sameBytes && field.paddedText(row) != values[i] {
			return false
		}
	}
	return true
}

// idParts splits s.IDColumn and s.ID into column names and their values. An id of several columns is written with
// slashes: the IDColumn region/seq and the ID eu/17 mean that region is eu and seq is 17. Nothing is split if
// s.IDColumn as a whole refers to a column, or if the numbers of names and values differ.
func (s *Selection) idParts(columns []event.Column) (names, values []string) {
	if strings.Contains(s.IDColumn, "/") && findIDField(columns, s.IDColumn).column < 0 {
		if names, values = loss.SplitID(s.IDColumn), loss.SplitID(s.ID); len(names) == len(values) {
			return names, values
		}
	}
	return []string{s.IDColumn}, []string{s.ID}
}

// idCondition returns an SQL condition with which the server can find an id by index. The condition may match more rows
// than matchesID does, for example if the column's collation ignores case. The value is written in hexadecimal, so it
// needs no escaping.
func idCondition(c *event.Column, id string) string {
	name := sqlname.Quote(c.Name)
	if raw, err := hex.DecodeString(hexDigits(id)); err == nil && rowid.IsBinary(c) {
		return fmt.Sprintf("%s = x'%x'", name, raw)
	}
	return fmt.Sprintf("%s = _utf8mb4 x'%x'", name, id)
}
