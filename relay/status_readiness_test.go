package relay_test

import (
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/status"
)

func TestARelayIsNotReadyJustBeforeItHalts(t *testing.T) {
	for name, c := range map[string]struct {
		next func(*rig)
		want status.Cause
	}{
		"a halt":          {func(g *rig) { g.source.fails(errBinlogOff) }, status.CauseHalted},
		"no rows":         {func(g *rig) { g.source.foreign(g.t, 11, true) }, ""},
		"a silent source": {func(*rig) { after(time.Second) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(_ *testing.T, g *rig) {
				g.source.status.Store(&binlog.Status{Connected: true, Since: time.Now()})
				g.start()
				g.wantCause(status.CauseStarting)
				c.next(g)
				after(0)
				g.wantCause(c.want)
				_, _ = g.stop() // it returns the halt, if there is one
			})
		})
	}
}
