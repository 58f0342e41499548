package catalog

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
)

// Table is the definition of a table. It is valid until the table is altered. Its methods do no I/O.
type Table struct {
	Name    TableName
	Columns []Column // those on which the user has a privilege, in the table's order
	Indexes []Index  // the primary key first, then by name as the server sorts
	MySQL57 bool     // the table is on MySQL 5.7
}

// Column adds to a column the facts that the binlog lacks.
type Column struct {
	event.Column

	DataType      string // such as "decimal"
	FullType      string // such as "decimal(6,2) unsigned"
	CollationName string // empty unless the column holds text
	Default       string // without quotes; empty if there is none
	Expression    string // of a generated column

	AutoIncrement bool
	OnUpdate      bool // it has ON UPDATE CURRENT_TIMESTAMP
	Generated     bool
	Indexed       bool // it begins an index, or is part of the primary key
}

// Index is an index of a table.
type Index struct {
	Name string
	// Columns are in index order, with "" for an expression. MySQL also lists those on which the user has no
	// privilege. MariaDB leaves out the whole index then.
	Columns []string
	Unique  bool
	Visible bool // neither INVISIBLE nor, on MariaDB, IGNORED
	BTree   bool
	// Irregular is set if a column is descending or only a prefix, so that the index lacks the order of its columns.
	Irregular bool
	// Descending are those of Columns that the index has in descending order.
	Descending []string
}

// Column returns the named column, or nil. Case is ignored.
func (t *Table) Column(name string) *Column {
	i := slices.IndexFunc(t.Columns, func(c Column) bool { return strings.EqualFold(c.Name, name) })
	if i < 0 {
		return nil
	}
	return &t.Columns[i]
}

// EventColumns returns a copy of the columns, as a TABLE_MAP with full metadata would have them.
func (t *Table) EventColumns() []event.Column {
	columns := make([]event.Column, len(t.Columns))
	for i := range t.Columns {
		columns[i] = t.Columns[i].Column
	}
	return columns
}

// PrimaryKey returns the columns of the primary key in index order, or nil.
func (t *Table) PrimaryKey() []string {
	if len(t.Indexes) == 0 || t.Indexes[0].Name != "PRIMARY" {
		return nil
	}
	return t.Indexes[0].Columns
}

// BeginsIndex reports whether a column is the first of an index.
func (t *Table) BeginsIndex(column string) bool {
	return slices.ContainsFunc(t.Indexes, func(x Index) bool { return strings.EqualFold(x.Columns[0], column) })
}
