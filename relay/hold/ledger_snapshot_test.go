package hold

import (
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

func TestAStallKeepsTheCheckpointInASnapshotOnlyForTheSnapshotsOwnRows(t *testing.T) {
	t.Parallel()
	for _, holdsSnapshotRow := range []bool{false, true} {
		tracker, now := checkpoint.NewTracker(new(gtid.Set)), time.Now()
		tracker.Snapshot(checkpoint.NewSnapshot([]string{"app.o"}, now))
		l := NewLedger(tracker, "", nil)
		expect := func(when string, reading bool) {
			t.Helper()
			if p := l.Progress("").Position; p.Snapshot.Reading() != reading || !p.Set.Equal(new(gtid.Set)) {
				t.Errorf("%s: the position is %s with the snapshot %+v", when, p.Set, p.Snapshot)
			}
		}

		// The snapshot's only row is still in flight when the first row from the binlog is held.
		selected := tracker.BeginRows(1)
		tracker.Published(selected, 1)
		tracker.Read(selected, &checkpoint.Snapshot{Ended: new(gtid.Set)})
		l.SetSnapshotEnd(selected)
		inserted := tracker.Begin(checkpoint.Transaction{Ranges: []gtid.Range{{First: 1, Last: 1}}})
		tracker.Published(inserted, 1)
		tracker.Close(inserted)
		l.add("oder", inserted, now)
		tracker.Acked([]uint64{inserted})
		expect("the snapshot's row is in flight", true)

		before := l.Progress("").Position.Generation
		if holdsSnapshotRow {
			held, _ := l.add("late", selected, now.Add(pointInterval))
			tracker.Acked([]uint64{selected})
			expect("the snapshot's row is held", true)
			l.Acked([]uint64{held})
		} else {
			tracker.Acked([]uint64{selected})
		}
		expect("the snapshot's row is acknowledged", false)
		if l.Progress("").Position.Generation <= before {
			t.Error("the new position would not be saved")
		}
	}
}
