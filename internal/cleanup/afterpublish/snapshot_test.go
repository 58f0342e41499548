package afterpublish

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/table/outbox"
)

func TestSnapshotOutlastsMarkingOutageInBoundedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := &event.Table{Schema: "a", Name: "b", Columns: make([]event.Column, 100)}
		o := options(outbox.Rule{Table: tableNameOf(table), Policy: outbox.Policy{Action: outbox.Delete}})
		m := must(New(o, &checkpoint.Checkpoint{GTIDSet: set("1")}))
		publish := func() {
			m.StageSnapshotRow(1, nil,
				&binlog.Row{Table: table, Cells: slices.Repeat([]event.Cell{{State: event.CellNull}}, 100)})
			m.SnapshotRowEnqueued()
		}
		for !m.SnapshotFull() {
			publish()
		}
		size := m.snapshot.storedSize()
		time.Sleep(time.Hour)
		if m.snapshotTask.recordFailure(errors.New("denied")); !m.SnapshotFull() {
			t.Fatal("the snapshot gives up at the first error")
		}
		if time.Sleep(maxSnapshotWait); m.SnapshotFull() {
			t.Fatal("the outage stops the snapshot")
		}
		if publish(); m.snapshot.storedSize() != size {
			t.Error("memory grows in the outage")
		}
		if m.snapshotTask.recordSuccess(); !m.SnapshotFull() {
			t.Error("the snapshot does not wait for a marker that works again")
		}
	})
}

func TestWhichSnapshotRowsACheckpointHolds(t *testing.T) {
	for name, c := range map[string]struct{ swept, enqueued, failed, want bool }{
		"delivered":                   {enqueued: true, want: true},
		"swept and delivered":         {swept: true, enqueued: true},
		"swept and rejected by Kafka": {swept: true, enqueued: true, failed: true, want: true},
		"swept and not routed":        {swept: true, failed: true, want: true},
	} {
		table := &event.Table{Schema: "a", Name: "b"}
		o := options(outbox.Rule{Table: tableNameOf(table), Policy: outbox.Policy{Action: outbox.Delete, Swept: c.swept}})
		m := must(New(o, &checkpoint.Checkpoint{GTIDSet: set("1")}))

		m.StageSnapshotRow(1, []byte("snapshot:a.b:1"), &binlog.Row{Table: table})
		if c.enqueued {
			m.SnapshotRowEnqueued()
		}
		m.ForgetDelivered(func(uint64) bool { return false })
		if c.failed {
			m.RecordFailure("snapshot:a.b:1#0", "too_large", "it is too large")
		}

		acked := func(uint64) bool { return true }
		unsaved := snapshotRows{inFlight: slices.Clone(m.snapshot.inFlight)}
		m.ForgetDelivered(acked)
		if kept := len(m.snapshot.inFlight) > 0; kept != c.want {
			t.Errorf("%s: kept is %t", name, kept)
		}
		stored := unsaved.batchesForCheckpoint(acked)
		if got := len(stored) > 0; got != c.want || len(unsaved.inFlight) > 0 {
			t.Errorf("%s: stored is %t, with %d rows in flight", name, got, len(unsaved.inFlight))
		}
	}
}
