package relay_test

import (
	"context"
	"testing"
	"testing/synctest"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/relay"
)

// divergedRows is a snapshot of a server that lacks some transactions.
type divergedRows struct {
	relay.RowSource

	lost *gtid.Set
}

func (r divergedRows) Next(context.Context) (relay.RowBatch, error) {
	return nil, &binlog.SourceError{Reason: binlog.ReasonDiverged, Lost: r.lost, Detail: "it lacks transactions"}
}

func TestSkippingADivergenceDuringASnapshotIsAPossibleLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, lost := newRig(t), set(t, uuid+":9-10")
		_, b := withRows(g, false, "a")
		open := g.mysql.OpenRows
		g.mysql.OpenRows = func(from *checkpoint.Snapshot, position *gtid.Set, wait func()) (relay.RowSource, error) {
			rows, err := open(from, position, wait)
			if position.ContainsSet(lost) {
				rows = divergedRows{rows, lost}
			}
			return rows, err
		}
		g.start()
		g.skip(lost.String(), false)
		wantPublished(t, b, "a")
		if got := g.relay.Status().PossibleLosses; len(got) != 1 || string(got[0].Reason) != string(loss.BinlogReset) {
			t.Errorf("the possible losses are %+v", got)
		}
		g.mustStop()
	})
}

func TestExactlyOnceStoresTheEndOfASnapshotBeforeItReadsTheBinlog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		withRows(g, true, "a")
		g.start()
		after(interval / 2)
		if g.relay.Status().Snapshot != nil {
			t.Error("the snapshot has not ended")
		}
		if g.place.stored.Snapshot.Reading() {
			t.Error("a restart would take the snapshot again")
		}
		g.mustStop()
	})
}
