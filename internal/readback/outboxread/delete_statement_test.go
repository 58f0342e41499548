package outboxread

import (
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
)

func TestDeleteStatementMatchesOnlyTheNamedRows(t *testing.T) {
	const begin = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; DELETE FROM `a`.`b` WHERE `id` IN "
	number := event.Column{Name: "id", Type: event.ColumnLongLong, PrimaryKey: true}
	text := event.Column{Name: "id", Type: event.ColumnVarchar, PrimaryKey: true}
	raw := event.Column{Name: "id", Type: event.ColumnString, Collation: event.CollationBinary, PrimaryKey: true}
	tenant := event.Column{Name: "tenant", Type: event.ColumnLong, PrimaryKey: true}
	for name, c := range map[string]struct {
		columns []event.Column
		ids     []string
		want    string
	}{
		"numbers":          {[]event.Column{number}, []string{"1", "20"}, begin + "(1, 20);"},
		"texts":            {[]event.Column{text}, []string{"a-1", "';\n"}, begin + "('a-1', _utf8mb4 x'273b0a');"},
		"bytes":            {[]event.Column{raw}, []string{"00ff-10"}, begin + "(x'00ff10');"},
		"a part of a key":  {[]event.Column{tenant, number}, []string{"1"}, ""},
		"outside of a key": {[]event.Column{tenant, {Name: "id", Type: event.ColumnLong}}, []string{"1"}, ""},
	} {
		if got := DeleteStatement(catalog.TableName{Schema: "a", Name: "b"}, c.columns, c.ids); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
