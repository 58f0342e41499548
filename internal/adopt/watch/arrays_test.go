package watch

import (
	"fmt"
	"strings"
	"testing"
	"uuid"
)

func TestEachRowInCanalsRecordsIsAnEvent(t *testing.T) {
	t.Parallel()
	for _, id := range []string{"", "value:$.data[0].id", "value:$.data[*].id"} {
		s := newMemorySite(t)
		s.changes.columns = s.Table.Columns
		s.ID.Record, _ = ParseRecordField(id)
		send := func(kind, payload string, ids ...int) {
			var rows []string
			for _, n := range ids {
				rows = append(rows, fmt.Sprintf(`{"id":"%d","aggregate_id":"o%[1]d","payload":"%s%[1]d"}`, n, payload))
			}
			s.send(ids[0], fmt.Sprint("o", ids[0]), fmt.Sprintf(`{"data":[%s],"type":%q}`, strings.Join(rows, ","), kind))
		}

		for n := 1; n <= 60; n++ {
			s.insert(n, n, fmt.Sprint("o", n), fmt.Sprint("p", n))
			if n > 10 {
				send("INSERT", "p", n)
			}
		}
		send("INSERT", "p", 1, 2, 3, 4, 5, 6, 8, 9, 10)
		send("INSERT", "of another table ", 99, 6, 7)
		send("UPDATE", "p", 7, 8)
		send("DELETE", "p", 7)

		if !s.choose() {
			t.Fatalf("--id %q: nothing matches", id)
		}
		if r, found := s.round(); r.Counts.Delivered != 59 || len(found) != 1 || len(found[Missing]) != 1 {
			t.Errorf("--id %q: %+v, %+v", id, r.Counts, found)
		}
	}
}

func TestArraysDoNotMisleadTheChoice(t *testing.T) {
	t.Parallel()
	var wide string
	for n := range maxFields {
		wide += fmt.Sprintf(`"m%d":"x",`, n)
	}

	for name, c := range map[string]struct{ payload, value, given, want string }{
		"an item's id": {`{"items":[{"id":"UUID"}]}`, `{"items":[{"id":"UUID"}]}`, "", "value"},
		"a wide item":  {`{"eventId":"UUID"}`, `{"a":[{` + wide + `"z":0}],"e":"UUID"}`, "", "value:$.e"},
		"a tuple":      {`{"eventId":"UUID"}`, `["Placed",{"e":"UUID"}]`, "", "value:$[1].e"},
		"a deep flag":  {`{"eventId":"UUID"}`, `[{},[[["UUID"]]]]`, "value:$[last][0][0][0]", "value:$[last][0][0][0]"},
		"no quotes":    {`{"eventId":"UUID"}`, `{"e-id":"UUID"}`, "value:$.e-id", `value:$."e-id"`},
		"a dot":        {`{"eventId":"UUID"}`, `{"pk.id":"UUID"}`, "value:$.pk.id", "value:$.pk.id"},
	} {
		s := newMemorySite(t)
		s.ID.Record, _ = ParseRecordField(c.given)
		for n := 1; n <= 30; n++ {
			fill := strings.NewReplacer("UUID", uuid.New().String()).Replace
			s.insert(n, n, "o", fill(c.payload))
			s.send(n, "o", fill(c.value))
		}

		if !s.choose() || s.Matching.ID.Record.String() != c.want {
			t.Errorf("%s: %+v", name, s.Matching)
		} else if r, _ := s.round(); r.Counts.Delivered != 30 {
			t.Errorf("%s: %+v", name, r.Counts)
		}
	}
}
