package rowlist

import (
	"strings"
	"testing"
	"time"
)

func TestATrailHasAllUnlistedRowsOrNone(t *testing.T) {
	for _, c := range []struct{ events, span, ids string }{
		{"9 4 7", "4..9", "4 7 9"},
		{"4 a 7", "", "4 7 a"},
		{"007", "", "007"},
		{"4 none 7", "", ""},
		{"4 rollback 7", "", ""},
		{"a dismissal 7", "7", "7"},
	} {
		list := List{}.WithAtMost(MaxRows, []Entry{{Table: "t", ID: "listed", Rows: 1}}, time.Now())
		for event := range strings.FieldsSeq(c.events) {
			switch event {
			case "rollback":
				list[0].Trail = UnlistedChecksum{}
			case "dismissal":
				seen := list[0].ID()
				list, _ = list.WithAtMost(MaxRows, []Entry{{Table: "t", ID: "later", Rows: 1}}, time.Now()).Without(seen)
			default:
				list = list.WithAtMost(0, []Entry{{Table: "t", ID: strings.TrimPrefix(event, "none"), Rows: 1}}, time.Now())
			}
		}

		trail, ids := list[0].Trail, strings.Fields(c.ids)
		if trail.Span().String() != c.span || trail.IsOf(ids) != (c.ids != "") || trail.IsOf(ids, []string{"7"}) {
			t.Errorf("%s: got %+v", c.events, trail)
		}
	}
}

func TestMergedFindingsKeepTheirTrail(t *testing.T) {
	for _, c := range []struct {
		key       []string
		ids, span string
	}{
		{nil, "9 4 7", "4..9"},
		{nil, "4 a", ""},
		{[]string{"seq"}, "4 7", ""},
		{[]string{"n", "tenant"}, "4/1 7/1", ""},
	} {
		ids := strings.Fields(c.ids)
		merged := Entry{Table: "t", Key: c.key, ID: ids[0], Rows: 1}
		for _, id := range ids[1:] {
			merged.Merge(&Entry{Table: "t", Key: c.key, ID: id, Rows: 1})
		}

		n := List{}.WithAtMost(MaxRows, []Entry{merged}, time.Now())[0]
		if n.Unlisted != int64(len(ids)) || !n.Trail.IsOf(ids) || n.Trail.Span().String() != c.span {
			t.Errorf("%s: got %+v", c.ids, n)
		}
	}
}
