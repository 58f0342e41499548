package status

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/problem"
)

type countingRelay struct {
	status Status
	calls  int
}

func (r *countingRelay) Status() Status {
	r.calls++
	return r.status
}

func TestOneScrapeTakesOneStatusForAllGauges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &countingRelay{status: Status{
			Role: RoleActive, PausedSince: time.Now(), LagSeconds: 2, PurgeNear: "soon", Snapshot: &Snapshot{Remaining: 3},
			Checkpoint: Checkpoint{SavedAt: time.Now().Add(-4 * time.Second)}, Sink: Sink{ParkedKeys: 5},
			UpdatedRows: []UpdatedRows{{Rows: 2}, {Rows: 4}},
			Problems:    []problem.Problem{{Code: problem.TopicStalled}, {Code: problem.TopicStalled}},
			RowProblems: map[RowProblem]bool{{problem.RowsSkipped, "why", "a.b"}: true},
			Stall:       &Stall{RoomBytes: new(int64(7)), Topics: []StalledTopic{{Topic: "t", Rows: 8, OldestSeconds: 9}}},
		}}
		reg := prometheus.NewPedanticRegistry()
		reg.MustRegister(&Collector{Relay: r})
		families, err := reg.Gather()
		if err != nil || r.calls != 1 {
			t.Fatalf("the scrape took %d statuses: %v", r.calls, err)
		}

		got := map[string]float64{} // the series that are not 0
		for _, family := range families {
			for _, m := range family.GetMetric() {
				name := strings.TrimPrefix(family.GetName(), "outbox_relay_")
				for _, label := range m.GetLabel() {
					name += fmt.Sprintf(" %s=%s", label.GetName(), label.GetValue())
				}
				if value := m.GetGauge().GetValue(); value != 0 {
					got[name] = value
				}
			}
		}
		want := map[string]float64{
			"role role=active": 1, "paused": 1, "lag_seconds": 2, "purge_near": 1, "snapshot_running": 1,
			"snapshot_remaining_rows": 3, "checkpoint_age_seconds": 4, "parked_keys": 5, "updated_rows": 6,
			"problems code=topic_stalled": 2, "row_problems code=rows_skipped reason=why table=a.b": 1,
			"stall_blocks_others": 1, "stall_room_bytes": 7, "stalled_rows topic=t": 8, "stalled_age_seconds topic=t": 9,
		}
		if !maps.Equal(got, want) {
			t.Errorf("got %v\nwant %v", got, want)
		}
	})
}
