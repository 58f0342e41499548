package naming

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
)

// tableOf returns a table whose columns each have a name, a type, and any of the words key, auto, null and touched.
func tableOf(columns string) *catalog.Table {
	types := map[string]event.ColumnType{
		"int": event.ColumnLongLong, "text": event.ColumnVarchar, "time": event.ColumnDatetime,
	}
	t := &catalog.Table{Indexes: []catalog.Index{{Name: "PRIMARY"}}}
	for definition := range strings.SplitSeq(columns, ",") {
		words := strings.Fields(definition)
		has := func(word string) bool { return slices.Contains(words[2:], word) }
		t.Columns = append(t.Columns, catalog.Column{
			Column:        event.Column{Name: words[0], Type: types[words[1]], PrimaryKey: has("key"), Nullable: has("null")},
			AutoIncrement: has("auto"), OnUpdate: has("touched"),
		})
		if has("key") {
			t.Indexes[0].Columns = append(t.Indexes[0].Columns, words[0])
		}
	}
	return t
}

func TestInsertOrder(t *testing.T) {
	for _, c := range []struct{ columns, createdAt, want string }{
		{"id int key auto, created_at time", "", ""},
		{"id text key, seq int auto, created_at time", "", "seq"},
		{"tenant int key, id int key auto", "", "id"},
		{"id int key, created_at time", "", ""},
		{"id int key, created_at time key", "", ""},
		{"id text key", "", ""},
		{"id text key, created_at time null", "", "created_at"},
		{"tenant int key, id text key, created_at time", "", "created_at"},
		{"id text key, updated_at time, occurredOn time", "", "occurredOn"},
		{"id text key, occurredOn time", "created_at", "occurredOn"},
		{"id text key, created_by int, created_ms int", "", "created_ms"},
		{"id text key, created_at time, born time", "BORN", "born"},
		{"id text key, created_at time", "none", ""},

		// A snapshot could miss a row whose value changes, so such columns are never chosen.
		{"id text key, created_at time touched", "", ""},
		{"id text key, created_at time touched", "created_at", ""},
		{"id text key, publication_date time null", "", ""},
		{"id text key, published_at time, available_at time", "", ""},
	} {
		if got := InsertOrder(tableOf(c.columns), c.createdAt); got != c.want {
			t.Errorf("%s, with created_at %q: got %q, want %q", c.columns, c.createdAt, got, c.want)
		}
	}
}
