package outboxread

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// IDSelection selects rows by their ids. In a table, they are selected whatever their times.
type IDSelection struct {
	tables []tableIDs
}

type tableIDs struct {
	loss.Rows

	hexIDs map[string]bool // hexDigits of the ids, since bytes have several spellings
}

// NewIDSelection returns the selection of some rows. An entry without a table applies to all.
func NewIDSelection(rows ...loss.Rows) *IDSelection {
	n := new(IDSelection)
	for _, r := range rows {
		digits := map[string]bool{}
		for _, id := range r.IDs.Texts {
			digits[hexDigits(id)] = true
		}
		n.tables = append(n.tables, tableIDs{r, digits})
	}
	return n
}

// Count returns how many rows are named, at least. n may be nil.
func (n *IDSelection) Count() (count int64) {
	if n == nil {
		return 0
	}
	for _, t := range n.tables {
		if t.Wide {
			count++
		} else {
			count += t.IDs.Count()
		}
	}
	return count
}

// forTable returns the named rows of a table, or nil. A row of the binlog has its rule's spelling of the table.
func (n *IDSelection) forTable(table binlog.TableName) (found *tableIDs) {
	if n == nil {
		return nil
	}
	name := router.TableName(table).String()
	for i := range n.tables {
		t := &n.tables[i]
		if t.Table == "" || t.Table == name {
			return t
		}
		if strings.EqualFold(t.Table, name) {
			found = t
		}
	}
	return found
}

// MatchesIDs reports whether a row is one of s.Named. It is true of all rows if that is nil.
func (s *Selection) MatchesIDs(row *Row) bool {
	if s.IDs == nil {
		return true
	}
	table := binlog.TableName{Schema: row.Table.Schema, Name: row.Table.Name}
	switch t := s.IDs.forTable(table); {
	case !s.Covers(table):
		return false
	case !t.IDs.IsZero():
		return t.has(row)
	case row.Micros == 0:
		return t.Undated
	}
	return row.Micros >= s.Since.UnixMicro()
}

func (t *tableIDs) has(row *Row) bool {
	var values []string
	binary := true
	for _, name := range t.keyColumns() {
		field := findIDField(row.Table.Columns, name)
		values = append(values, field.text(row))
		binary = binary && field.isBinary(row.Table.Columns)
	}
	id := loss.ID(values...)
	if t.IDs.Has(id) || binary && t.hexIDs[hexDigits(id)] {
		return true
	}
	return row.FromBinlog && t.IDs.Has(loss.ID(string(row.Position)+"#"+strconv.Itoa(row.Number)))
}

// keyColumns returns the arguments for findIDField.
func (t *tableIDs) keyColumns() []string {
	if len(t.Key) == 0 {
		return []string{""}
	}
	return t.Key
}

// conditions let the server find the rows by index. They may match more than has does.
func (t *tableIDs) conditions(columns []event.Column) (all []string, err error) {
	isPosition := func(id string) bool { return strings.Contains(id, "#") }
	for n, name := range t.keyColumns() {
		field := findIDField(columns, name)
		if field.column < 0 && slices.ContainsFunc(t.IDs.Texts, isPosition) {
			return []string{"FALSE"}, nil
		}
		if field.column < 0 {
			return nil, fmt.Errorf("the table has no column %q; use --key or --table", cmp.Or(name, "id"))
		}
		if terms := t.columnConditions(columns, field, n); len(terms) > 0 {
			all = append(all, "("+strings.Join(terms, " OR ")+")")
		}
	}
	return all, nil
}

// columnConditions returns a condition for each value of the nth column of the key, or none if the server might compare the
// values otherwise than their texts.
func (t *tableIDs) columnConditions(columns []event.Column, field idField, n int) (terms []string) {
	const maxSearches = 20 // of a document's text, beyond which it is cheaper to read every row
	c := &columns[field.column]
	integer := c.Type == event.ColumnLong || c.Type == event.ColumnLongLong
	switch {
	case field.path != "" && (len(t.IDs.Spans) > 0 || len(t.IDs.Texts) > maxSearches):
		return nil
	case field.path == "" && !integer && (!c.Type.IsCharacter() || len(t.IDs.Spans) > 0):
		return nil
	}
	for _, idRange := range t.IDs.Spans {
		terms = append(terms, fmt.Sprintf("%s BETWEEN %d AND %d", sqlname.Quote(c.Name), idRange.First, idRange.Last))
	}
	for _, value := range t.IDs.Column(n) {
		terms = append(terms, field.condition(columns, value))
	}
	return terms
}
