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
		o := options(outbox.Rule{Table: nameOf(table), Policy: outbox.Policy{Action: outbox.Delete}})
		m := must(New(o, &checkpoint.Checkpoint{GTIDSet: set("1")}))
		publish := func() {
			m.Select(1, nil, &binlog.Row{Table: table, Cells: slices.Repeat([]event.Cell{{State: event.CellNull}}, 100)})
			m.Enqueued()
		}
		for !m.SnapshotFull() {
			publish()
		}
		size := m.selected.storedSize()
		time.Sleep(time.Hour)
		if m.selecting.failed(errors.New("denied")); !m.SnapshotFull() {
			t.Fatal("the snapshot gives up at the first error")
		}
		if time.Sleep(snapshotPatience); m.SnapshotFull() {
			t.Fatal("the outage stops the snapshot")
		}
		if publish(); m.selected.storedSize() != size {
			t.Error("memory grows in the outage")
		}
		if m.selecting.succeeded(); !m.SnapshotFull() {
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
		o := options(outbox.Rule{Table: nameOf(table), Policy: outbox.Policy{Action: outbox.Delete, Swept: c.swept}})
		m := must(New(o, &checkpoint.Checkpoint{GTIDSet: set("1")}))

		m.Select(1, []byte("snapshot:a.b:1"), &binlog.Row{Table: table})
		if c.enqueued {
			m.Enqueued()
		}
		m.ForgetDelivered(func(uint64) bool { return false })
		if c.failed {
			m.Fail("snapshot:a.b:1#0", "too_large", "it is too large")
		}

		acked := func(uint64) bool { return true }
		unsaved := selection{inFlight: slices.Clone(m.selected.inFlight)}
		m.ForgetDelivered(acked)
		if kept := len(m.selected.inFlight) > 0; kept != c.want {
			t.Errorf("%s: kept is %t", name, kept)
		}
		stored := unsaved.seal(acked)
		if got := len(stored) > 0; got != c.want || len(unsaved.inFlight) > 0 {
			t.Errorf("%s: stored is %t, with %d rows in flight", name, got, len(unsaved.inFlight))
		}
	}
}
