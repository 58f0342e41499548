package router

import (
	"slices"
	"strings"

	"outbox-relay/binlog/wildcard"
	"outbox-relay/internal/mysql/sqlname"
)

// TableName names a table of the source server, or as a pattern all those that match it: % in it, also in backquotes, is any run of characters, and _ is
// itself. Both parts are as the server writes them, without quotes.
type TableName struct {
	Schema string
	Name   string
}

// ParseTableName reads `schema.table`. A part that contains a dot or a quote must be in backquotes, with each
// backquote doubled: "`my.app`.`outbox events`".
func ParseTableName(text string) (TableName, error) {
	schema, name, err := sqlname.Parse(text)
	return TableName{Schema: schema, Name: name}, err
}

// String returns the name as [ParseTableName] reads it, with backquotes only where they are needed.
func (t TableName) String() string { return sqlname.Display(t.Schema) + "." + sqlname.Display(t.Name) }

// key is equal for names that mean the same table on the server.
func (t TableName) key(foldCase bool) TableName {
	if !foldCase {
		return t
	}
	return TableName{Schema: strings.ToLower(t.Schema), Name: strings.ToLower(t.Name)}
}

// IsPattern tells whether the name stands for all tables that match it.
func (t TableName) IsPattern() bool { return wildcard.Is(t.Schema) || wildcard.Is(t.Name) }

// Covers tells whether every table that other stands for is one of t's: other is a table that t matches, or a pattern that is nowhere wider.
func (t TableName) Covers(other TableName, fold bool) bool {
	return wildcard.Match(t.Schema, other.Schema, fold) && wildcard.Match(t.Name, other.Name, fold)
}

// Watches tells whether a table, or all that a pattern stands for, is among the tables and patterns of names, all as String gives them.
func Watches(names []string, table string) bool {
	t, err := ParseTableName(table)
	return slices.ContainsFunc(names, func(name string) bool {
		n, nerr := ParseTableName(name)
		return name == table || err == nil && nerr == nil && n.Covers(t, false)
	})
}
