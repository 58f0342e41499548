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
		if got := tr.lasts(step.generation); got != step.want {
			t.Errorf("interval %d: got %t", i, got)
		}
	}
}
