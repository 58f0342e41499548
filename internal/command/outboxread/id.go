package outboxread

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/mark"
)

// idColumn returns the named column, by default id or else a primary key of one column; -1 if there is none.
func idColumn(columns []event.Column, name string) int {
	if name != "" {
		return mark.ColumnIndex(columns, name)
	}
	if i := mark.ColumnIndex(columns, "id"); i >= 0 {
		return i
	}
	primary := func(c event.Column) bool { return c.PrimaryKey }
	if i := slices.IndexFunc(columns, primary); !slices.ContainsFunc(columns[i+1:], primary) {
		return i
	}
	return -1
}

func isBinary(c *event.Column) bool {
	return c.Type.IsCharacter() && c.Collation == event.CollationBinary
}

// Column returns the index of the named column, or -1.
func (r *Row) Column(name string) int { return mark.ColumnIndex(r.Table.Columns, name) }

// AppendText appends a column's value as text: 16 bytes as a UUID, and other bytes in hexadecimal. It appends
// nothing for column -1 or a cell without a value.
func (r *Row) AppendText(dst []byte, column int) []byte {
	if column < 0 || r.Cells[column].State != event.CellValue {
		return dst
	}
	c, raw := &r.Table.Columns[column], r.Cells[column].Raw
	text, err := value.Append(dst, c, raw)
	switch {
	case err != nil:
		return hex.AppendEncode(dst, raw)
	case !isBinary(c):
		return text
	case len(text)-len(dst) == len(uuid.UUID{}):
		return append(dst, uuid.UUID(text[len(dst):]).String()...)
	}
	return append(dst, hex.EncodeToString(text[len(dst):])...)
}

func hexDigits(id string) string {
	return strings.TrimPrefix(strings.ToLower(strings.ReplaceAll(id, "-", "")), "0x")
}

func (s *Selection) matchesID(row *Row) bool {
	if s.ID == "" {
		return true
	}
	i := idColumn(row.Table.Columns, s.IDColumn)
	text := string(row.AppendText(nil, i))
	return text == s.ID || text != "" && isBinary(&row.Table.Columns[i]) && hexDigits(text) == hexDigits(s.ID)
}

// idCondition lets the server find an id by index. It may match more than matchesID does.
func idCondition(c *event.Column, id string) string {
	name := sqlname.Quote(c.Name)
	if raw, err := hex.DecodeString(hexDigits(id)); err == nil && isBinary(c) {
		return fmt.Sprintf("%s = x'%x'", name, raw)
	}
	return fmt.Sprintf("%s = _utf8mb4 x'%x'", name, id)
}
