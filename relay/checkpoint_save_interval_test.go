package relay

import "testing"

func TestATrickleEndsWithManyRecordsOrAStillPosition(t *testing.T) {
	var tr trickle
	for i, step := range []struct {
		generation uint64
		unsaved    int64
		want       bool
	}{
		{1, 1, true},
		{2, 19, true},
		{3, 20, false},
		{4, 0, true},
		{4, 0, true},
		{4, 0, true},
		{4, 0, false},
		{5, 500, false},
	} {
		tr.unsaved.Store(step.unsaved)
		if got := tr.continues(step.generation); got != step.want {
			t.Errorf("interval %d: got %t", i, got)
		}
	}
}

func TestALargeCheckpointWaitsForMoreRecords(t *testing.T) {
	tr := trickle{bytes: 50_000}
	for unsaved, want := range map[int64]bool{199: true, 200: false} {
		tr.unsaved.Store(unsaved)
		if got := tr.continues(uint64(unsaved)); got != want {
			t.Errorf("%d records: got %t", unsaved, got)
		}
	}
}
