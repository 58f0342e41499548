package mark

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
