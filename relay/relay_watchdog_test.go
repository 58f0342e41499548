package relay_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/problem"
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

// slowWatcher delays every status while its flag is set.
type slowWatcher struct {
	relay.BaseWatcher

	slow *atomic.Bool
}

func (slowWatcher) Run(context.Context) {}

func (w slowWatcher) Report(*status.Status) relay.Findings {
	if w.slow.Load() {
		time.Sleep(20 * time.Second)
	}
	return relay.Findings{}
}

// slowStatuses makes each status take 100 s, in five steps, while the returned flag is set.
func slowStatuses(g *rig) *atomic.Bool {
	slow := new(atomic.Bool)
	g.options.Watchers = slices.Repeat([]relay.Watcher{slowWatcher{slow: slow}}, 5)
	g.options.Target.WatchSink = true
	return slow
}

func TestASlowStatusIsNoFreeze(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		slow := slowStatuses(g)
		g.start()
		slow.Store(true)
		after(10 * time.Minute)
		slow.Store(false)
		g.mustStop()
	})
}

func TestASlowStatusHidesNoFrozenPump(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		release, slow := blockAt(g, "before-publish"), slowStatuses(g)
		g.start()
		slow.Store(true)
		after(35 * time.Second)
		wantFrozen(t, g, "the pump")
		slow.Store(false)
		release()
		after(time.Minute)
	})
}

// Each scrape makes progress until it reaches the lock at which the earlier ones hang.
func TestScrapesHideNoDeadlock(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		release := blockAt(g, "stats")
		g.options.Target.WatchSink = true
		g.start()
		for range 35 {
			go g.relay.Status()
			after(time.Second)
		}
		wantFrozen(t, g, "the status call")
		release()
		after(time.Minute)
	})
}

func wantFrozen(t *testing.T, g *rig, part string) {
	t.Helper()
	select {
	case err := <-g.done:
		if !errors.Is(err, relay.ErrFrozen) || !strings.Contains(err.Error(), part) {
			t.Errorf("Run returns %v", err)
		}
	default:
		t.Errorf("%s is frozen, but the relay still runs", part)
		g.cancel()
	}
}

func TestAnIdleRelayTakesFewerStatusesWhileManyTopicsAreStalled(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		var calls atomic.Int64
		var hangs atomic.Bool
		released := make(chan struct{})
		open := g.output.Sink
		g.output.Sink = func(h sink.Hooks, reg prometheus.Registerer) (sink.Sink, error) {
			s, err := open(h, reg)
			return hookedSink{s, func(string) {
				if calls.Add(1); hangs.Load() {
					<-released
				}
			}}, err
		}
		g.sink.stats.Stalled = slices.Repeat([]problem.Problem{{Code: problem.TopicStalled, What: "missing"}}, 2000)
		g.options.Target.WatchSink = true
		g.start()

		after(time.Minute)
		if n := calls.Load(); n < 10 || n > 15 {
			t.Errorf("%d statuses in a minute", n)
		}

		hangs.Store(true)
		after(40 * time.Second)
		wantFrozen(t, g, "the status call")
		close(released)
		after(time.Minute)
	})
}
