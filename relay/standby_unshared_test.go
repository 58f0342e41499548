package relay_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/testkit/scripted"
	"outbox-relay/relay/standby"
)

func TestAStandbyWarnsOfAnEmptySharedStoreAndStillTakesOver(t *testing.T) {
	for name, c := range map[string]struct {
		peek          error
		wait, savedAt time.Duration
		warns         bool
	}{
		"different stores":     {checkpoint.ErrNotFound, time.Minute, time.Hour, true},
		"pair starts together": {checkpoint.ErrNotFound, time.Second, time.Hour, false},
		"late first save":      {checkpoint.ErrNotFound, time.Minute, 30 * time.Second, false},
		"store is down":        {context.DeadlineExceeded, time.Minute, time.Hour, false},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				began := time.Now()
				g.options.Standby.SharedStore, g.lease.give = true, false
				g.options.Standby.WithoutCheckpoint = standby.Repeats
				g.options.Standby.Store = scripted.StandbyStore{Load: func(context.Context) error {
					if time.Since(began) > c.savedAt {
						return nil
					}
					return c.peek
				}}
				g.lease.loseToOther()
				g.start()

				after(c.wait)
				g.wantCause("")
				list := g.relay.Status().Problems
				if warns := len(list) > 0 && strings.Contains(list[0].Steps.Line(), "checkpoint move"); warns != c.warns {
					t.Errorf("the standby lists %v", list)
				}

				g.lease.win()
				after(interval)
				g.wantCause("")
				g.mustStop()
			})
		})
	}
}
