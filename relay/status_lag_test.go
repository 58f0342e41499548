package relay_test

import (
	"context"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

// wantLag allows for the seconds that a change of role takes.
func (g *rig) wantLag(want time.Duration) {
	g.t.Helper()
	s := g.relay.Status()
	if got := time.Duration(s.LagSeconds * float64(time.Second)); s.Role != status.RoleActive || got < want ||
		got > want+10*time.Second {
		g.t.Errorf("the %s instance has a lag of %v, want %v", s.Role, got, want)
	}
}

func TestTheLagAfterATakeoverDoesNotIncludeTheTimeAsAStandby(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.source.away.Store(true)
		g.lease.give = false
		g.lease.loseToOther()
		g.start()

		for range 2 { // the second takeover follows a time as the active instance
			after(time.Hour)
			g.lease.win()
			after(time.Minute)
			g.wantLag(time.Minute)
			g.lease.loseToOther()
		}
		g.mustStop()
	})
}

func TestAReloadWhileTheSourceIsDownKeepsTheLag(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		first, err := relay.New(g.options)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		go func() { g.done <- first.Run(ctx) }()
		after(time.Hour)
		g.source.foreign(t, 11, true)
		g.source.away.Store(true)
		after(time.Minute)
		cancel(relay.ErrReload)
		if err := <-g.done; err != nil {
			t.Fatal(err)
		}

		g.options.Previous = first
		g.start()
		g.wantLag(time.Minute)
		g.mustStop()
	})
}
