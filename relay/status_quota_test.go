package relay

import (
	"testing"
	"time"

	"outbox-relay/binlog"
)

func TestACheckpointThatWaitsForAQuotaLeavesTheRelayReady(t *testing.T) {
	for _, c := range []struct {
		throttled bool
		saveError string
		want      Cause
	}{{true, "", ""}, {false, "", CauseCheckpoint}, {true, "disk full", CauseCheckpoint}} {
		o := &Options{SaveInterval: time.Second, Heartbeat: time.Minute}
		st := &Status{LastAckedAt: time.Now()}
		st.Checkpoint = CheckpointStatus{SavedAt: time.Now().Add(-10 * time.Second), Error: c.saveError}
		e := observations{src: binlog.Status{Connected: true}, sink: SinkStats{Throttled: c.throttled}}
		got, why := firstReason(o, st, activeBlockers(o, st, e))
		if got != c.want {
			t.Errorf("%+v: %q, %s", c, got, why)
		}
	}
}
