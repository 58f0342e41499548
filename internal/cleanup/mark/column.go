package mark

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
)

// ColumnIndex returns the index of a column, or -1.
func ColumnIndex(columns []event.Column, name string) int {
	return slices.IndexFunc(columns, func(c event.Column) bool { return strings.EqualFold(c.Name, name) })
}

func isString(c *event.Column) bool {
	switch c.Type {
	case event.ColumnVarchar, event.ColumnVarString, event.ColumnString, event.ColumnBlob:
		return true
	}
	return false
}

func isBinary(c *event.Column) bool { return isString(c) && c.Collation == event.CollationBinary }

func isInteger(c *event.Column) bool {
	switch c.Type {
	case event.ColumnDecimal, event.ColumnFloat, event.ColumnDouble, event.ColumnYear:
		return false
	}
	return c.Type == event.ColumnBit || c.Type.IsNumeric()
}

func isInstant(c *event.Column) bool {
	return c.Type == event.ColumnDatetime || c.Type == event.ColumnTimestamp
}

// capacity returns a number of ASCII characters that surely fit into a string column.
func capacity(c *event.Column) int {
	size := int(c.Meta)
	if c.Type == event.ColumnBlob {
		size = 1<<(8*min(c.Meta, 2)) - 1
	}
	switch value.Charset(c.Collation) {
	case "utf8mb4", "utf16", "utf16le", "utf32", "gb18030":
		return size / 4
	case "utf8mb3", "utf8", "ujis", "eucjpms":
		return size / 3
	case "ucs2", "big5", "sjis", "cp932", "euckr", "gb2312", "gbk":
		return size / 2
	}
	return size
}
