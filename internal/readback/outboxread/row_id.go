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

// idColumn returns the named column, by default id or else a primary key of one column; -1 if there is none.
func idColumn(columns []event.Column, name string) int {
	if name != "" {
		return outbox.ColumnIndex(columns, name)
	}
	if i := outbox.ColumnIndex(columns, "id"); i >= 0 {
		return i
	}
	primary := func(c event.Column) bool { return c.PrimaryKey }
	if i := slices.IndexFunc(columns, primary); !slices.ContainsFunc(columns[i+1:], primary) {
		return i
	}
	return -1
}

// Column returns the index of the named column, or -1.
func (r *Row) Column(name string) int { return outbox.ColumnIndex(r.Table.Columns, name) }

// AppendText is rowid.AppendText for a column of r. It appends nothing for column -1.
func (r *Row) AppendText(dst []byte, column int) []byte {
	if column < 0 {
		return dst
	}
	return rowid.AppendText(dst, &r.Table.Columns[column], r.Cells[column])
}

func hexDigits(id string) string {
	return strings.TrimPrefix(strings.ToLower(strings.ReplaceAll(id, "-", "")), "0x")
}

func (s *Selection) matchesID(row *Row) bool {
	if s.ID == "" {
		return true
	}
	names, values := s.idParts(row.Table.Columns)
	for i, name := range names {
		field := findIDField(row.Table.Columns, name)
		text := field.text(row)
		sameBytes := text != "" && field.isBinary(row.Table.Columns) && hexDigits(text) == hexDigits(values[i])
		if text != values[i] && !sameBytes {
			return false
		}
	}
	return true
}

// idParts returns the columns of IDColumn and their values. Several are written as for Named, such as region/seq.
func (s *Selection) idParts(columns []event.Column) (names, values []string) {
	if strings.Contains(s.IDColumn, "/") && findIDField(columns, s.IDColumn).column < 0 {
		if names, values = loss.SplitID(s.IDColumn), loss.SplitID(s.ID); len(names) == len(values) {
			return names, values
		}
	}
	return []string{s.IDColumn}, []string{s.ID}
}

// idCondition lets the server find an id by index. It may match more than matchesID does.
func idCondition(c *event.Column, id string) string {
	name := sqlname.Quote(c.Name)
	if raw, err := hex.DecodeString(hexDigits(id)); err == nil && rowid.IsBinary(c) {
		return fmt.Sprintf("%s = x'%x'", name, raw)
	}
	return fmt.Sprintf("%s = _utf8mb4 x'%x'", name, id)
}
