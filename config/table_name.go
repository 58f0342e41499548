package config

import (
	"errors"
	"strings"

	"outbox-relay/internal/mysql/sqlname"
)

// TableName is a table with its schema, as MySQL spells them, unquoted. With a %
// in one of them, which is any run of characters, it is a pattern and stands for
// all tables that match; _ is itself.
type TableName struct {
	Schema, Table string
}

// IsPattern tells whether the name stands for all tables that match it.
func (n TableName) IsPattern() bool { return strings.Contains(n.Schema+n.Table, "%") }

// UnmarshalText parses schema.table. A part in backquotes may hold any
// character, a backquote doubled; other parts may not hold dots, quotes or
// white space at their ends.
func (n *TableName) UnmarshalText(text []byte) error {
	schema, table, err := sqlname.Parse(string(text))
	if bad, ok := errors.AsType[*sqlname.Error](err); ok {
		return &valueError{bad.Message, bad.Hint}
	}
	if err == nil {
		*n = TableName{Schema: schema, Table: table}
	}
	return err
}

// String renders the name so that UnmarshalText reads it back.
func (n TableName) String() string { return sqlname.Display(n.Schema) + "." + sqlname.Display(n.Table) }

// MarshalText renders as String does.
func (n TableName) MarshalText() ([]byte, error) { return []byte(n.String()), nil }
