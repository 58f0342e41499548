package loss_test

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
)

func TestAPartOfALossIsDismissed(t *testing.T) {
	rows := func(table, list string) loss.Rows {
		ids, err := loss.ParseIDs(list)
		if err != nil {
			t.Fatal(err)
		}
		return loss.Rows{Table: table, IDs: ids}
	}
	nine, wide := rows("a.o", "1..9"), rows("a.o", "1..9")
	wide.Wide = true

	for name, c := range map[string]struct {
		named []loss.Rows
		part  loss.Rows
		left  string // empty if nothing changes
	}{
		"numbers":           {[]loss.Rows{nine}, rows("a.o", "1,4..5,20"), "2..3,6..9"},
		"texts":             {[]loss.Rows{rows("a.b c", "x%20y,z")}, rows("a.b c", "x%20y"), "z"},
		"one of two tables": {[]loss.Rows{nine, rows("a.p", "2")}, nine, "2"},
		"all rows":          {[]loss.Rows{nine}, nine, ""},
		"another table":     {[]loss.Rows{nine}, rows("a.p", "1"), ""},
		"widened rows":      {[]loss.Rows{wide}, rows("a.o", "1"), ""},
		"unnamed rows":      {nil, rows("a.o", "1"), ""},
	} {
		before := loss.List{}.Add(loss.Loss{Reason: loss.Audit, Rows: c.named}, time.Now())
		if _, ok := loss.WithoutPart(before, loss.PartID("stale", c.part)); ok {
			t.Errorf("%s: the id of another loss was accepted", name)
		}

		after, ok := loss.WithoutPart(before, loss.PartID(before[0].ID, c.part))
		if ok != (c.left != "") || after.Equal(before) == ok || !after.Has(before[0].ID) {
			t.Errorf("%s: got %+v, %t", name, after, ok)
		}
		if command := after[0].VerifyCommand(); ok && !strings.HasSuffix(command, "--ids "+c.left) {
			t.Errorf("%s: the command is %s", name, command)
		}
	}
}
