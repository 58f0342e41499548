package relay_test

import (
	"context"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/scripted"
	"outbox-relay/relay/standby"
)

func TestATakeoverIsAFirstStartOnlyIfTheLeaderCannotHaveSaved(t *testing.T) {
	for name, c := range map[string]struct {
		shared        bool
		peek          error
		wait          time.Duration
		before, after status.Cause
	}{
		"own file":             {false, checkpoint.ErrNotFound, 0, status.CauseCheckpoint, status.CauseHalted},
		"pair starts together": {true, checkpoint.ErrNotFound, time.Second, status.CauseStarting, ""},
		"store is down":        {true, context.DeadlineExceeded, time.Minute, status.CauseStarting, ""},
		"different stores":     {true, checkpoint.ErrNotFound, time.Minute, status.CauseCheckpoint, status.CauseHalted},
		"deleted meanwhile":    {true, nil, 0, "", status.CauseHalted},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(_ *testing.T, g *rig) {
				g.options.Standby.SharedStore, g.options.ExitOnHalt, g.lease.give = c.shared, true, false
				g.options.Standby.WithoutCheckpoint = standby.Skips
				g.options.Standby.Store = scripted.StandbyStore{Load: func(context.Context) error { return c.peek }}
				g.lease.loseToOther()
				g.start()
				after(c.wait)
				g.wantCause(c.before)
				g.lease.win()
				after(interval)
				g.wantCause(c.after)
				g.mustStop()
			})
		})
	}
}
