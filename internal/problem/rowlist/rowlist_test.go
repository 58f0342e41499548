package rowlist

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func with(l List, ids ...string) List {
	for _, id := range ids {
		l = l.WithAtMost(MaxRows, []Entry{{Table: "a.o", Reason: Placeholder, ID: id, Rows: 1}}, time.Now())
	}
	return l
}

func TestDismissalLeavesLaterUpdates(t *testing.T) {
	seen := with(nil, "1", "2")
	later := with(seen, "3", "1")
	rest, found := later.Without(seen[0].ID())
	if !found || !slices.Equal(rest[0].FirstIDs(), []string{"3", "1"}) || rest.Equal(later) || seen[0].Count() != 2 {
		t.Fatalf("%+v is left of %+v", rest, later)
	}
	for _, id := range []string{seen[0].ID(), "", "x", later[0].ID() + "0", later[0].ID() + "x"} {
		if _, found := rest.Without(id); found {
			t.Errorf("%q dismisses something", id)
		}
	}
}

func TestPublishingTheListedRowsLeavesTheOthers(t *testing.T) {
	l := with(nil, "1", "")
	l, _ = l.Without(l[0].ListedID())
	if len(l) != 1 || l[0].Count() != 1 || l[0].VerifyCommand() == "" {
		t.Fatalf("%+v is left", l)
	}
	if rest, _ := l.Without(l[0].ID()); len(rest) > 0 {
		t.Errorf("%+v is left", rest)
	}
}

func TestAListIsBoundedAndCountsEveryRow(t *testing.T) {
	const rows = 20_000
	for _, prefix := range []string{"", strings.Repeat("x", 3000)} {
		var found []Entry
		for i := range rows {
			found = append(found, Entry{Table: fmt.Sprint("a.o", i%500), Reason: NewKey, ID: fmt.Sprint(prefix, i), Rows: 1})
		}
		l := List{}.WithAtMost(MaxRows, found, time.Now())
		var count int64
		for _, n := range l {
			count += n.Count()
		}
		stored, err := json.Marshal(l)
		if err != nil || len(stored) > 80<<10 || count != rows || l.Of("a.o499").Unlisted == 0 {
			t.Errorf("%d bytes for %d rows: %v", len(stored), count, err)
		}
	}
}

func TestANoticeIsWithinOneThatListsAllItsRows(t *testing.T) {
	t.Parallel()
	one := map[string]int64{"1": 1}
	other := TableRows{Table: "t", IDs: map[string]int64{"1": 5, "2": 6}}
	for name, n := range map[string]TableRows{
		"within":        {Table: "t", IDs: one},
		"another row":   {Table: "t", IDs: map[string]int64{"1": 1, "3": 2}},
		"unlisted rows": {Table: "t", IDs: one, Unlisted: 1},
		"another table": {Table: "u", IDs: one},
		"another key":   {Table: "t", IDs: one, Key: []string{"seq"}},
	} {
		if got := n.Within(other); got != (name == "within") {
			t.Errorf("%s: %t", name, got)
		}
	}
}
