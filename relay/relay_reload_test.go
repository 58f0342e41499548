package relay_test

import (
	"runtime"
	"testing"
	"weak"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/relay"
)

func TestAReplacedRelayIsFreed(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		ofMember := &relay.Registrations{Registerer: prometheus.NewRegistry()}
		ofRelay := &relay.Registrations{Registerer: ofMember}
		g.options.Registerer = ofRelay
		var relays []weak.Pointer[relay.Relay]
		for range 3 {
			r, err := relay.New(g.options)
			if err != nil {
				t.Fatal(err)
			}
			ofRelay.UnregisterAll()
			g.options.Previous = r
			relays = append(relays, weak.Make(r))
		}
		runtime.GC()
		if relays[0].Value() != nil || relays[1].Value() != nil {
			t.Error("a replaced relay is still in memory")
		}
		runtime.KeepAlive(g)
	})
}
