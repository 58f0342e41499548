package stored

import (
	"reflect"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
)

func withEveryList() *checkpoint.Checkpoint {
	list := func(table string) rowlist.List {
		return rowlist.List{}.WithAtMost(rowlist.MaxRows, []rowlist.Entry{{Table: table, ID: "7", Rows: 1}}, time.Now())
	}
	return &checkpoint.Checkpoint{
		Losses:  loss.List{}.Add(loss.Loss{Reason: loss.Purged}, time.Now()),
		Updated: list("app.updated"), Skipped: list("app.skipped"), Filled: list("app.filled"),
		Incidents: problem.Stored{{ID: "0badc0de", Code: problem.ServerRestored}},
	}
}

// A field of one of these types that the table lacks would be dropped by checkpoint set.
func TestCarryCopiesEveryList(t *testing.T) {
	to := new(checkpoint.Checkpoint)
	CopyProblems(withEveryList(), to)
	for field, value := range reflect.ValueOf(*to).Fields() {
		switch value.Interface().(type) {
		case loss.List, rowlist.List, problem.Stored:
			if value.Len() != 1 {
				t.Errorf("%s has %d entries", field.Name, value.Len())
			}
		}
	}
}

func TestEachProblemIsDismissedAlone(t *testing.T) {
	original := withEveryList()
	all := Problems(original)
	if len(all) != 5 {
		t.Fatalf("five lists have the problems %+v", all)
	}
	for _, p := range all {
		c := new(*original)
		if !Has(c, p.ID) || !Dismiss(c, p.ID) || Has(c, p.ID) || len(Problems(c)) != len(all)-1 {
			t.Errorf("the dismissal of %s leaves %+v", p.Code, Problems(c))
		}
	}
	if Dismiss(original, "") || !reflect.DeepEqual(Problems(original), all) {
		t.Errorf("the original has changed to %+v", Problems(original))
	}
}

func TestASessionAsksForASaveAfterEachChange(t *testing.T) {
	last := withEveryList()
	s := NewSession(last, func(string) bool { return false })
	changes := []func(){
		func() { s.RecordSkipped(rowlist.Entry{Table: "app.skipped", ID: "8"}) },
		func() { s.RecordUpdated(rowlist.Entry{Table: "app.other", ID: "8", Reason: rowlist.NewKey}) },
		func() { s.RecordUpdated(rowlist.Entry{Table: "app.other", ID: "8", Reason: rowlist.FilledLater}) },
	}
	for _, p := range SessionProblems(last) {
		changes = append(changes, func() { s.Dismiss(p.ID) })
	}
	for i, change := range changes {
		if _, changed := s.NextCheckpoint(last); changed {
			t.Fatalf("a save is asked for before change %d", i)
		}
		change()
		next, changed := s.NextCheckpoint(last)
		if !changed {
			t.Fatalf("change %d asks for no save", i)
		}
		last = next
	}
	if left := SessionProblems(last); len(left) != 3 {
		t.Errorf("three rows were noted after the others, and there are %+v", left)
	}
}
