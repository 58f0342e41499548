package relay_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// hookedSink calls a function before Stats and Publish.
type hookedSink struct {
	sink.Sink

	at func(place string)
}

func (s hookedSink) Stats() sink.Stats {
	s.at("stats")
	return s.Sink.Stats()
}

func (s hookedSink) Publish(ctx context.Context, rec *router.Record, seq uint64) error {
	s.at("publish")
	return s.Sink.Publish(ctx, rec, seq)
}

// blockAt makes a relay with one row block at a place until the returned function is called.
func blockAt(g *rig, place string) (release func()) {
	withRows(g, false, "a")
	var blocked atomic.Bool
	released := make(chan struct{})
	at := func(here string) {
		if here == place && (here == "stats" || !blocked.Swap(true)) {
			<-released
		}
	}
	open := g.output.Sink
	g.options.Points = func(p relay.Point) { at(string(p)) }
	g.output.Sink = func(h sink.Hooks, reg prometheus.Registerer) (sink.Sink, error) {
		s, err := open(h, reg)
		return hookedSink{s, at}, err
	}
	return func() { close(released) }
}

func TestAFrozenRelayGivesUpItsLease(t *testing.T) {
	for place, part := range map[string]string{
		"before-publish": "the pump", "acked": "the handling of acknowledgements",
		"stats": "the status call", "publish": "the publisher",
	} {
		t.Run(place, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				release := blockAt(g, place)
				g.options.Target.WatchSink = true
				g.start()
				began := time.Now()
				err := <-g.done
				if took := time.Since(began); !errors.Is(err, relay.ErrFrozen) || !strings.Contains(err.Error(), part) ||
					took < 30*time.Second || took > 35*time.Second {
					t.Errorf("after %s, Run returns %v", took, err)
				}
				if st := g.relay.Status(); st.Ready || st.Cause != status.CauseFrozen || g.lease.State().Held {
					t.Errorf("the lease is %+v, and the status %+v", g.lease.State(), st)
				}
				release()
				after(time.Minute)
			})
		})
	}
}

func TestTimeInACallersSinkDoesNotTripTheWatchdog(t *testing.T) {
	for _, place := range []string{"stats", "publish"} {
		t.Run(place, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				release := blockAt(g, place)
				g.start()
				after(10 * time.Minute)
				release()
				g.mustStop()
			})
		})
	}
}
