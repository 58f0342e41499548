package rowscan

import (
	"encoding/json"
	"testing"

	"outbox-relay/binlog/event"
)

// A checkpoint stores the key at which a snapshot continues.
func TestPinnedKey(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		column          event.Column
		selected        []byte
		stored, literal string
	}{
		{event.Column{Type: event.ColumnLong}, []byte("-42"), `"-42"`, "-42"},
		{event.Column{Type: event.ColumnLong}, nil, `null`, ""},
		{event.Column{Type: event.ColumnDouble}, []byte("1.5"), `"1.5"`, "1.5e0"},
		{event.Column{Type: event.ColumnEnum}, []byte("2"), `"2"`, "2"},
		{event.Column{Type: event.ColumnBit}, []byte{1, 2}, `"258"`, "258"},
		{event.Column{Type: event.ColumnDate}, []byte("2026-01-02"), `"2026-01-02"`, "'2026-01-02'"},
		{event.Column{Type: event.ColumnVarchar, Collation: 255}, []byte("é<"), `"xc3a93c"`, "_utf8mb4 x'c3a93c'"},
		{event.Column{Type: event.ColumnString, Collation: event.CollationBinary}, []byte{}, `"x"`, "x''"},
	} {
		key := []keyColumn{{Column: &c.column}, {Column: &c.column}}
		want := "[" + c.stored + "," + c.stored + "]"
		if got := appendKey(nil, key, func(int) []byte { return c.selected }); string(got) != want {
			t.Errorf("the stored key is %s, want %s", got, want)
		}
		if got, err := bounds(key, json.RawMessage(want)); err != nil || got[0].literal != c.literal {
			t.Errorf("%s was read as %+v, %v; want the literal %s", want, got, err, c.literal)
		}
	}
}
