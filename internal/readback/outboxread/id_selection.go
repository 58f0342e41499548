package outboxread

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// Commands often need particular rows: those that the user has listed with --ids, or those whose ids are stored with a
// problem. This file selects such rows, in two steps. For a table, conditions builds SQL that lets the server find the
// rows by index, but that may match too many. MatchesIDs then tests each row exactly, and is the only test for a row
// from the binlog.

// IDSelection selects rows by their ids, and has one entry for each table. When a table is read, the rows with these
// ids are selected even if they are outside the Selection's time range. The range still applies to an entry without
// ids.
type IDSelection struct {
	tables []tableIDs
}

// tableIDs has the selected ids of one table, and is called the table's entry. An entry without ids selects by time
// instead: it stands for all rows since the problem began.
type tableIDs struct {
	loss.Rows

	// hexIDs has the text ids as normalized by hexDigits. A binary id can be spelled in several ways, such as a UUID with
	// or without dashes, and all spellings must match.
	hexIDs map[string]bool
}

// NewIDSelection returns a selection of the given rows. An entry with an empty table name applies to every table.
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

// Count returns a lower bound for the number of selected rows. n may be nil.
func (n *IDSelection) Count() (count int64) {
	if n == nil {
		return 0
	}
	for _, t := range n.tables {
		if t.Wide { // the exact ids were not kept, so only one row is certain
			count++
		} else {
			count += t.IDs.Count()
		}
	}
	return count
}

// forTable returns the selected ids of a table, or nil if the selection has no entry for the table. It prefers an exact
// match of the name. Failing that, it ignores case, because a row from the binlog spells its table's name as the rule
// does, which may differ from the server's spelling.
func (n *IDSelection) forTable(table catalog.TableName) (found *tableIDs) {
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

// MatchesIDs reports whether s.IDs selects the row. It returns true for every row if s.IDs is nil.
//
// An entry without ids selects all rows since s.Since. It also selects the rows that have no time if its field Undated
// is set, which means that at least one of the wanted rows had no known time.
func (s *Selection) MatchesIDs(row *Row) bool {
	if s.IDs == nil {
		return true
	}

	table := catalog.TableName{Schema: row.Table.Schema, Name: row.Table.Name}
	// Covers is false for a table that s.Table excludes or that has no entry, so t is not nil in the later cases.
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

// has reports whether the row's id is one of the selected ids.
func (t *tableIDs) has(row *Row) bool {
	var values []string
	binary := true
	for _, name := range t.keyColumns() {
		field := findIDField(row.Table.Columns, name)
		values = append(values, field.text(row))
		binary = binary && field.isBinary(row.Table.Columns)
	}

	id := loss.ID(values...)
	// Other spellings match only if every part of the id is binary. In a text, case and dashes can distinguish two ids.
	if t.IDs.Has(id) || binary && t.hexIDs[hexDigits(id)] {
		return true
	}

	// The user may have copied the id from a record, which has the zeros of ZEROFILL.
	if row.Table.HasPaddedColumn() {
		for i, name := range t.keyColumns() {
			values[i] = findIDField(row.Table.Columns, name).paddedText(row)
		}
		if t.IDs.Has(loss.ID(values...)) {
			return true
		}
	}

	// A row without an id is listed by its position in the binlog, as GTID#N, where N is the row's number in its
	// transaction.
	return row.FromBinlog && t.IDs.Has(loss.ID(row.FullPosition()))
}

// keyColumns returns the names of the columns that make up an id. The name "" stands for the default: the column named
// id, or else a primary key of one column.
func (t *tableIDs) keyColumns() []string {
	if len(t.Key) == 0 {
		return []string{""}
	}
	return t.Key
}

// conditions returns SQL conditions that all selected rows meet, at most one for each column of the id. Other rows may
// meet the conditions too: for the ids eu/17 and us/18, the row eu/18 does. An empty result means that every row must
// be read. The table scan does not call conditions for an entry without ids.
func (t *tableIDs) conditions(columns []event.Column) (all []string, err error) {
	isPosition := func(id string) bool { return strings.Contains(id, "#") }
	for n, name := range t.keyColumns() {
		field := findIDField(columns, name)
		if field.column < 0 && slices.ContainsFunc(t.IDs.Texts, isPosition) {
			// The rows are listed by their positions in the binlog, which cannot be looked up in a table.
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

// columnConditions returns a condition for each selected value or range of the id's nth column, which field describes.
// A selected row meets at least one of the conditions. The result is nil if the server cannot filter by this column,
// and the rows are then tested only by MatchesIDs.
func (t *tableIDs) columnConditions(columns []event.Column, field idField, n int) (terms []string) {
	// An id inside a JSON document needs one LIKE per value. With more values than this, reading every row is cheaper.
	const maxSearches = 20

	c := &columns[field.column]
	integer := c.Type == event.ColumnLong || c.Type == event.ColumnLongLong
	switch {
	// The id is a member of a JSON document. LIKE cannot search for a range, and is too slow for many values.
	case field.path != "" && (len(t.IDs.Spans) > 0 || len(t.IDs.Texts) > maxSearches):
		return nil
	// The id is a whole column. An integer column can be filtered by values and ranges, and a character column only by
	// values.
	case field.path == "" && !integer && (!c.Type.IsCharacter() || len(t.IDs.Spans) > 0):
		// The server might not compare these values as it would their texts, so a condition could miss a selected row.
		return nil
	}

	// After the switch, there are ranges only if the id is a single integer column.
	for _, idRange := range t.IDs.Spans {
		terms = append(terms, fmt.Sprintf("%s BETWEEN %d AND %d", sqlname.Quote(c.Name), idRange.First, idRange.Last))
	}
	for _, value := range t.IDs.Column(n) {
		terms = append(terms, field.condition(columns, value))
	}
	return terms
}
