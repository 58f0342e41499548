package outboxread

import "testing"

func TestPathsAreThoseOfRulesOrOfEarlierReleases(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ field, document, want string }{
		{"c:$.data[0].id", `{"data": [{"id": "7"}]}`, "7"},
		{"c->>$[last].id", ` [{"id": 1}, {"id": 2}]`, "2"},
		{"c:$[2]", `[1, 2]`, ""},
		{"c:$[last]", `[]`, ""},
		{"c:$.data[0].id", `{"data": {"id": 7}}`, "7"},
		{"c:$[*].id", `[{"id": 1}, {"id": 2}]`, "[1, 2]"},
		{`c:$."a.b"[0]`, `{"a": {"b": [1]}, "a.b": [2]}`, "2"},
		{"c:$.body[0].id", `{"body": "[{\"id\": 7}]"}`, "7"},
		{"c:$.data[", `{"data": [1]}`, ""},

		{"c", `"text"`, "text"},
		{"c:$.", `"text"`, "text"},
		{"c->$.meta.event-id", `{"meta": {"event-id": 7}}`, "7"},
		{"c:$.event id.@1", `{"event id": {"@1": 7}}`, "7"},
		{"c:$.event[id]", `{"event[id]": 7}`, "7"},
		{"c:$.pk.id", `{"pk": 1, "pk.id": 7}`, "7"},
		{"c:$.id", `Struct{payload={"a":1},id=7,type=Made}`, "7"},
		{"c:$.id", `{"id": 1.50, "rate": NaN}`, "1.50"},
		{"c:$.id", `{"id": null}`, ""},
		{"c:$.id", `{"id": "null"}`, "null"},
		{"c:$.id", ``, ""},
	} {
		column, path := CutPath(c.field)
		if got := string(LookupPath([]byte(c.document), path)); column != "c" || got != c.want {
			t.Errorf("%s of %s: column %s and %q, want %q", c.field, c.document, column, got, c.want)
		}
	}
}
