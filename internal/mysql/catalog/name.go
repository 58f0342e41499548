package catalog

import (
	"cmp"

	"outbox-relay/binlog/wildcard"
)

// TableName names a table as MySQL does, without quotes. Checkpoints store its JSON form.
type TableName struct {
	Schema string `json:"Schema"`
	Name   string `json:"Name"`
}

func (t TableName) String() string { return t.Schema + "." + t.Name }

// IsPattern reports whether the name contains the wildcard %, which matches any run of characters.
func (t TableName) IsPattern() bool { return wildcard.Is(t.Schema) || wildcard.Is(t.Name) }

// Matches reports whether the pattern t matches a table. With fold, case is ignored.
func (t TableName) Matches(schema, table []byte, fold bool) bool {
	return wildcard.Match(t.Name, table, fold) && wildcard.Match(t.Schema, schema, fold)
}

// Compare orders tables by their database, and then by their name.
func (t TableName) Compare(other TableName) int {
	return cmp.Or(cmp.Compare(t.Schema, other.Schema), cmp.Compare(t.Name, other.Name))
}
