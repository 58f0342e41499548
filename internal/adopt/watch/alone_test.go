package watch

import (
	"errors"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRowsThatWereCommittedAloneAreCountedByType(t *testing.T) {
	s := newMemorySite(t)
	s.Table.TypeColumn, s.Follow = "aggregate_id", true
	s.Matching = Matching{ID: Pair{Column: Field{Part: "id"}, Record: Field{Part: partKey}}}
	insert := func(second int, eventType string, alone, fromBinlog bool) {
		s.insert(second, len(s.rowList)+1, eventType, "{}")
		row := s.rowList[len(s.rowList)-1]
		row.Alone, row.FromBinlog = alone, fromBinlog
	}
	insert(-60, "Cancelled", true, true) // before the period
	insert(1, "Cancelled", false, false) // from the table
	insert(2, "Placed", false, true)
	insert(3, "Audited", false, true)
	insert(4, "Audited", true, true)
	for range 4 {
		insert(5, "Cancelled", true, true)
	}

	want := []TypeCount{{"Cancelled", 4, 4, []string{"6", "7", "8"}}, {"Audited", 2, 1, []string{"5"}}}
	for round := range 2 {
		r, _ := s.round()
		if diff := cmp.Diff(want, r.AloneByType); diff != "" || r.Counts.InsertsRead != 7 || r.Counts.CommittedAlone != 5 {
			t.Errorf("round %d has %+v; -want +got:\n%s", round, r.Counts, diff)
		}
	}
}

func TestAColumnWithManyValuesDoesNotGrowTheTallyOrLoseRows(t *testing.T) {
	tally := aloneTally{}
	for i := range 3 * maxTypes {
		tally.add(fmt.Append(nil, i), "id", true)
	}
	tally.add([]byte("0"), "id", true)

	var r Report
	tally.addTo(&r)
	if len(tally) != maxTypes+1 || tally["0"].Alone != 2 || r.Counts.CommittedAlone != 3*maxTypes+1 {
		t.Errorf("%d types, of which the first has %+v; the totals are %+v", len(tally), tally["0"], r.Counts)
	}
}

func TestRowsOfAFailedReadAreNotCountedTwice(t *testing.T) {
	tally := aloneTally{}
	for i, err := range []error{nil, errors.New("connection lost"), nil} {
		got := tally.undoIfFails(func() error {
			tally.add([]byte("Cancelled"), fmt.Sprint(i), true)
			return err
		})
		if !errors.Is(got, err) {
			t.Errorf("read %d returns %v", i, got)
		}
	}
	if diff := cmp.Diff(aloneTally{"Cancelled": {"Cancelled", 2, 2, []string{"0", "2"}}}, tally); diff != "" {
		t.Error(diff)
	}
}
