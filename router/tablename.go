package router

import (
	"slices"
	"strings"

	"outbox-relay/binlog/wildcard"
	"outbox-relay/internal/mysql/sqlname"
)

// TableName names a table of the source, or is a pattern for all tables that match it. In a pattern, % matches any run
// of characters, even inside backquotes, and _ matches only itself. Both parts are unquoted. Checkpoints store the
// JSON form.
type TableName struct {
	Schema string `json:"Schema"`
	Name   string `json:"Name"`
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

// IsPattern reports whether the name is a pattern.
func (t TableName) IsPattern() bool { return wildcard.Is(t.Schema) || wildcard.Is(t.Name) }

// Covers reports whether t matches every table that other matches. Either may be a pattern.
func (t TableName) Covers(other TableName, fold bool) bool {
	return wildcard.Match(t.Schema, other.Schema, fold) && wildcard.Match(t.Name, other.Name, fold)
}

// Watches reports whether one of names covers table. All are tables or patterns in the form of [TableName.String].
func Watches(names []string, table string) bool {
	t, err := ParseTableName(table)
	return slices.ContainsFunc(names, func(name string) bool {
		n, nerr := ParseTableName(name)
		return name == table || err == nil && nerr == nil && n.Covers(t, false)
	})
}
