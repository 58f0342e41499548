package outbox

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

// IsString reports whether a column holds text or bytes.
func IsString(c *event.Column) bool {
	switch c.Type {
	case event.ColumnVarchar, event.ColumnVarString, event.ColumnString, event.ColumnBlob:
		return true
	}
	return false
}

// IsBinary reports whether a column holds bytes without a character set.
func IsBinary(c *event.Column) bool { return IsString(c) && c.Collation == event.CollationBinary }

// IsInteger reports whether a column is an integer or a BIT.
func IsInteger(c *event.Column) bool {
	switch c.Type {
	case event.ColumnDecimal, event.ColumnFloat, event.ColumnDouble, event.ColumnYear:
		return false
	}
	return c.Type == event.ColumnBit || c.Type.IsNumeric()
}

// IsInstant reports whether a column is a DATETIME or a TIMESTAMP.
func IsInstant(c *event.Column) bool {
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

// NameIndex returns the index of a name, ignoring case, or -1.
func NameIndex(names []string, name string) int {
	return slices.IndexFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
}

// TextCapacity returns a number of ASCII characters that surely fit into a column; 0 unless it is a string.
func TextCapacity(c *event.Column) int {
	if !IsString(c) {
		return 0
	}
	return capacity(c)
}
