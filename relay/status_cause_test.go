package relay

import (
	"errors"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
)

func TestAMySQLShutdownIsNotBlamedOnTheCheckpoint(t *testing.T) {
	const shutdown = "Server shutdown in progress"
	o := &Options{SaveInterval: time.Second, Heartbeat: time.Minute}
	for _, connected := range []bool{false, true} {
		st := &Status{LastAckedAt: time.Now(), LeaseErr: shutdown}
		st.Checkpoint = CheckpointStatus{SavedAt: time.Now().Add(-5 * time.Second), Error: "saving: connection refused"}
		src := binlog.Status{Connected: connected, Address: "db1:3306", Since: time.Now(), LastError: errors.New(shutdown)}
		e := evidence{src: src, lease: src.LastError, store: errors.New(st.Checkpoint.Error)}
		cause, reason := firstReason(o, st, activeBlockers(o, st, e))
		if cause != CauseSource || !strings.Contains(reason, shutdown) {
			t.Errorf("connected %t: the cause is %q: %s", connected, cause, reason)
		}
	}
}
