package checkpoint_test

import (
	"fmt"
	"testing"

	"outbox-relay/checkpoint"
)

func TestAnIDGoesBackOnlyAtTheStartOfAFile(t *testing.T) {
	t.Parallel()
	ids := checkpoint.HighestIDs{}
	for _, c := range []struct {
		why     string
		row     checkpoint.HighestID
		highest uint64 // 0 unless it went back
	}{
		{"the first row", checkpoint.HighestID{ID: 100, File: "1", CommitMicros: 1}, 0},
		{"a late commit", checkpoint.HighestID{ID: 98, File: "1", CommitMicros: 2}, 0},
		{"a restart", checkpoint.HighestID{ID: 99, File: "2", CommitMicros: 3}, 100},
		{"an earlier file is read again", checkpoint.HighestID{ID: 98, File: "1", CommitMicros: 2}, 0},
		{"the restart is read again", checkpoint.HighestID{ID: 99, File: "2", CommitMicros: 3}, 0},
		{"a TRUNCATE", checkpoint.HighestID{ID: 1, File: "2", CommitMicros: 4}, 0},
		{"a restart that keeps the counter", checkpoint.HighestID{ID: 2, File: "3", CommitMicros: 5}, 0},
	} {
		if before, wentBack := ids.Add("t", c.row); wentBack != (c.highest > 0) || wentBack && before.ID != c.highest {
			t.Errorf("%s: got %+v, %v", c.why, before, wentBack)
		}
	}
	for i := range 100 {
		ids.Add(fmt.Sprint("t", i), checkpoint.HighestID{ID: 1, File: "3", CommitMicros: int64(10 + i)})
	}
	if _, newest := ids["t99"]; len(ids) != 32 || !newest {
		t.Errorf("it keeps %v", ids)
	}
}
