package relay

import (
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
)

func TestACheckpointThatWaitsForAQuotaLeavesTheRelayReady(t *testing.T) {
	for _, c := range []struct {
		throttled bool
		saveError string
		want      status.Cause
	}{{true, "", ""}, {false, "", status.CauseCheckpoint}, {true, "disk full", status.CauseCheckpoint}} {
		o := &Options{SaveInterval: time.Second, Heartbeat: time.Minute}
		st := &status.Status{LastAckedAt: time.Now()}
		st.Checkpoint = status.Checkpoint{SavedAt: time.Now().Add(-10 * time.Second), Error: c.saveError}
		e := observations{src: binlog.Status{Connected: true}, sink: sink.Stats{Throttled: c.throttled}}
		got, why := firstReason(o, st, activeBlockers(o, st, e))
		if got != c.want {
			t.Errorf("%+v: %q, %s", c, got, why)
		}
	}
}
