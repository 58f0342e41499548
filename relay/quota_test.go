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
		got, why := activeReason(o, st, binlog.Status{Connected: true}, SinkStats{Throttled: c.throttled}, nil)
		if got != c.want {
			t.Errorf("%+v: %q, %s", c, got, why)
		}
	}
}
