// Package rowid names outbox rows in messages and commands.
package rowid

import (
	"encoding/hex"
	"slices"
	"strings"
	"uuid"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/problem/loss"
)

// IsBinary reports whether a column holds bytes.
func IsBinary(c *event.Column) bool {
	return c.Type.IsCharacter() && c.Collation == event.CollationBinary
}

// HoldsHexUUID reports whether a column is a text of 32 characters, in which Django and SQLAlchemy keep a UUID.
func HoldsHexUUID(c *event.Column) bool {
	const digits = 32
	width := 1
	switch value.Charset(c.Collation) {
	case "utf8mb4":
		width = 4
	case "utf8mb3", "utf8":
		width = 3
	}
	return c.Type.IsCharacter() && !IsBinary(c) && int(c.Meta) == digits*width
}

// AppendText appends a cell's value as text: 16 bytes as a UUID, and other bytes in hexadecimal. It appends nothing for
// a cell without a value.
func AppendText(dst []byte, c *event.Column, cell event.Cell) []byte {
	if cell.State != event.CellValue {
		return dst
	}
	text, err := value.Append(dst, c, cell.Raw)
	switch {
	case err != nil:
		return hex.AppendEncode(dst, cell.Raw)
	case !IsBinary(c):
		return text
	}
	return append(dst, BytesText(text[len(dst):])...)
}

// BytesText is AppendText for the value of a binary column.
func BytesText(raw []byte) string {
	if len(raw) == len(uuid.UUID{}) {
		return uuid.UUID(raw).String()
	}
	return hex.EncodeToString(raw)
}

// Of names a row of a table by its primary key, or without one by its column id. If the row's image lacks a part of the
// key, the rest will do provided that it includes id. It returns false if nothing identifies the row.
func Of(table string, columns []event.Column, cells []event.Cell) (loss.Rows, bool) {
	isID := func(name string) bool { return strings.EqualFold(name, "id") }
	keyed := slices.ContainsFunc(columns, func(c event.Column) bool { return c.PrimaryKey })
	whole := keyed
	var key, values []string
	for i := range columns {
		switch c := &columns[i]; {
		case keyed && !c.PrimaryKey, !keyed && !isID(c.Name):
		case cells[i].State != event.CellValue:
			whole = false
		default:
			key = append(key, c.Name)
			values = append(values, string(AppendText(nil, c, cells[i])))
		}
	}
	if !whole && !slices.ContainsFunc(key, isID) {
		return loss.Rows{}, false
	}
	if len(key) == 1 && isID(key[0]) {
		key = nil
	}
	return loss.Rows{Table: table, Key: key, IDs: loss.NewIDs(loss.ID(values...))}, true
}
