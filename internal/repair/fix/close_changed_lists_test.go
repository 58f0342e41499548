package fix

import (
	"context"
	"testing"

	"outbox-relay/internal/readback/verify"
)

// Looking for the lists can take as long as backlogTimeout, which a run that has corrected nothing must not spend.
func TestListsOfCorrectedRowsAreReadOnlyAfterPublishing(t *testing.T) {
	for published, want := range map[int64]bool{0: false, 1: true} {
		given{filledIDs(""), deliveredRow}.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			in.result.Published = published
			in.closeListsOfCorrected(ctx)
			if (len(w.calls) > 0) != want || w.hasEnded() != want {
				t.Errorf("after publishing %d rows, it called %v and did %q", published, w.calls, w.did)
			}
		})
	}
}

func TestWhichChangedRowsCountAsRepairedAndDeleted(t *testing.T) {
	deleted := func(id string) func(*trial) { return inBinlog(row(id, verify.Delivered)) }
	// The row's current values are missing from Kafka. The cleanup deletes the row after the first comparison.
	differs := func(w *trial) {
		hasRow("7", verify.Different)(w)
		w.after["Compare"] = func() { w.rows = nil; deleted("7")(w) }
	}

	for name, c := range map[string]struct {
		given given
		want  bool
	}{
		"both are deleted":                {given{deleted("7"), deleted("8")}, true},
		"one is deleted":                  {given{deliveredRow, deleted("8")}, true},
		"none is deleted":                 {given{deliveredRow, hasRow("8", verify.Delivered)}, false},
		"the remaining row differs":       {given{differs, deleted("8")}, false},
		"the relay published one of them": {given{deleted("7"), inBinlog(relayed("8"))}, false},
	} {
		append(given{filledIDs("7", "8"), dueRows}, c.given...).onIncident(t,
			func(ctx context.Context, in *problemRun, w *trial) {
				if got := in.wasRepairedAndDeleted(ctx, &w.stored.Filled[0]); got != c.want {
					t.Errorf("%s: got %t", name, got)
				}
			})
	}
}
