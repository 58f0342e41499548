package relay_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/scripted"
	"outbox-relay/relay/standby"
)

// peers is a lease that also scripts the standbys' offers and the probe.
type peers struct {
	*scriptedLease
	offering, offered, broken atomic.Bool
	oneBrokerLost             atomic.Bool
	probeTakes                atomic.Int64 // a time.Duration, for a probe that fails
}

func withPeers(g *rig) *peers {
	p := &peers{scriptedLease: g.lease}
	g.options.Lease = p
	g.options.Standby.Checker = scripted.Probe(func(context.Context) error {
		switch {
		case p.broken.Load():
			return errors.New("TLS handshake failed")
		case p.oneBrokerLost.Load():
			time.Sleep(time.Duration(p.probeTakes.Load()))
			return standby.SomeBrokersError{Err: errors.New("k2 is unreachable")}
		}
		return nil
	})
	return p
}

func (p *peers) Offer(ctx context.Context) {
	p.offering.Store(true)
	<-ctx.Done()
	p.offering.Store(false)
}

func (p *peers) Offered(context.Context) bool { return p.offered.Load() }

func TestAStandbyOffersToTakeOverOnlyIfItCanPublishFromTheSameCheckpoint(t *testing.T) {
	for _, store := range []string{"shared", "same file", "own file"} {
		t.Run(store, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				p := withPeers(g)
				g.options.Standby.SharedStore, g.place.held, g.lease.give = store == "shared", store == "same file", false
				g.lease.loseToOther()
				g.start()
				g.wantCause("")
				if got := p.offering.Load(); got == (store == "own file") {
					t.Errorf("offering: %t", got)
				}
				p.broken.Store(true)
				after(g.options.Heartbeat)
				g.wantCause(status.CauseKafka, "TLS handshake failed")
				if p.offering.Load() {
					t.Error("a standby that cannot publish offers to take over")
				}
				g.mustStop()
			})
		})
	}
}

func TestAnActiveRelayYieldsOnlyToAStandbyThatWouldDoBetter(t *testing.T) {
	for name, c := range map[string]struct{ stalled, broken, offered, yields bool }{
		"only the standby reaches Kafka": {true, true, true, true},
		"Kafka is down for both":         {true, true, false, false},
		"a topic is missing for both":    {true, false, true, false},
		"it publishes despite its probe": {false, true, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				p := withPeers(g)
				p.broken.Store(c.broken)
				p.offered.Store(c.offered)
				if c.stalled {
					g.sink.stats.Stalled = stalled("stalled")
				}
				g.start()
				g.lease.set(func(*lease.State) { g.lease.give = false })
				after(time.Hour)
				if held := g.relay.Status().LeaseHeld; held == c.yields {
					t.Errorf("lease held: %t", held)
				}
				g.mustStop()
			})
		})
	}
}

func TestADenialMovesTheLeaseOnlyAfterTheStandbyHasTestedForIt(t *testing.T) {
	const testedEvery = 45 * time.Second
	for _, standbyIsDenied := range []bool{true, false} {
		t.Run(fmt.Sprint("the standby is denied too: ", standbyIsDenied), func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				p := withPeers(g)
				g.options.Standby.Checker = scripted.Probe(func(context.Context) error {
					return standby.DeniedError{Err: errors.New("not writable"), TestedEvery: testedEvery}
				})
				p.offered.Store(true)
				g.sink.stats.Stalled = stalled("stalled")
				g.start()
				g.lease.set(func(*lease.State) { g.lease.give = false })

				after(testedEvery + g.options.Heartbeat)
				p.offered.Store(!standbyIsDenied)
				after(4 * g.options.Heartbeat)
				if held := g.relay.Status().LeaseHeld; held != standbyIsDenied {
					t.Errorf("lease held: %t", held)
				}
				g.mustStop()
			})
		})
	}
}

func TestAStandbyThatLosesOneBrokerWithdrawsItsOfferAndStaysReadyForAnElection(t *testing.T) {
	for _, neverReached := range []bool{false, true} {
		t.Run(fmt.Sprint("never reached: ", neverReached), func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				p := withPeers(g)
				p.oneBrokerLost.Store(neverReached)
				g.options.Standby.SharedStore, g.lease.give = true, false
				g.lease.loseToOther()
				g.start()

				p.oneBrokerLost.Store(true)
				after(20 * time.Second)
				if ready := g.relay.Status().Ready; ready == neverReached || p.offering.Load() {
					t.Errorf("never reached: %t, ready: %t, offering: %t", neverReached, ready, p.offering.Load())
				}
				after(20 * time.Second)
				g.wantCause(status.CauseKafka, "k2 is unreachable")

				p.oneBrokerLost.Store(false)
				after(g.options.Heartbeat)
				if !g.relay.Status().Ready || !p.offering.Load() {
					t.Error("the standby has not recovered")
				}
				g.mustStop()
			})
		})
	}
}

func TestAStandbysProblemKeepsItsTimeAndLastsWhileItRequestsTheLease(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		p := withPeers(g)
		p.broken.Store(true)
		g.lease.give = false
		g.lease.loseToOther()
		began := time.Now()
		g.start()
		after(time.Minute)
		g.lease.set(func(s *lease.State) { s.Other = false })
		after(time.Second)

		if list := g.relay.Status().Problems; len(list) != 1 || !list[0].Since.Equal(began) {
			t.Errorf("want one problem since %v, got %+v", began, list)
		}
		g.mustStop()
	})
}

func TestAPausedStandbyDoesNotOfferToTakeOver(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		p := withPeers(g)
		g.options.Standby.SharedStore, g.lease.give = true, false
		g.lease.loseToOther()
		g.start()
		if _, err := g.relay.Pause(t.Context()); err != nil {
			t.Fatal(err)
		}
		after(g.options.Heartbeat)
		if p.offering.Load() {
			t.Error("a standby that would publish nothing offers to take over")
		}
		g.mustStop()
	})
}

// The active instance stalls on a broker that it cannot reach. Something happens 9 s later, during the last test.
func TestTheLeaseMovesPromptlyAndOnlyIfNothingHasChanged(t *testing.T) {
	setStalled := func(g *rig, topics ...string) {
		g.sink.mu.Lock()
		defer g.sink.mu.Unlock()
		g.sink.stats.Stalled = stalled(topics...)
	}
	for name, c := range map[string]struct {
		then   func(context.Context, *rig, *peers)
		yields bool
	}{
		"nothing":                       {func(context.Context, *rig, *peers) {}, true},
		"the standby notices the fault": {func(_ context.Context, _ *rig, p *peers) { p.offered.Store(false) }, false},
		"Kafka elects another leader":   {func(_ context.Context, g *rig, _ *peers) { setStalled(g) }, false},
		"an operator pauses the relay":  {func(ctx context.Context, g *rig, _ *peers) { _, _ = g.relay.Pause(ctx) }, false},
	} {
		for _, probeTakes := range []time.Duration{0, 5 * time.Second} { // refused, and silently dropped
			t.Run(name+"/"+probeTakes.String(), func(t *testing.T) {
				scenario(t, func(t *testing.T, g *rig) {
					p := withPeers(g)
					p.probeTakes.Store(int64(probeTakes))
					p.offered.Store(true)
					g.start()
					g.lease.set(func(*lease.State) { g.lease.give = false })

					after(100 * time.Millisecond)
					p.oneBrokerLost.Store(true)
					setStalled(g, "stalled")
					after(9 * time.Second)
					c.then(t.Context(), g, p)
					after(2 * time.Second)
					if held := g.relay.Status().LeaseHeld; held == c.yields {
						t.Errorf("lease held: %t", held)
					}
					g.mustStop()
				})
			})
		}
	}
}

// stalledLedger has a record that no broker takes.
type stalledLedger struct{ *ledger }

func (stalledLedger) Isolator() sink.Isolator { return stalledOrders{} }

type stalledOrders struct{ sink.Isolator }

func (stalledOrders) Stalls() []sink.StalledTopic {
	return []sink.StalledTopic{{Name: "orders", Records: 1}}
}

func TestARelayWithTheOnlyCopyOfRowsDoesNotYieldAndSaysSoAtAStop(t *testing.T) {
	for purged, onlyCopy := range map[string]bool{":1-10": false, ":1-11": true} {
		t.Run(purged, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				p, l, open, log := withPeers(g), transactional(g), g.output.Sink, new(bytes.Buffer)
				g.output.Sink = func(h sink.Hooks, r prometheus.Registerer) (sink.Sink, error) {
					_, err := open(h, r)
					return stalledLedger{ledger: l}, err
				}
				g.mysql.Gone = func(context.Context, mysqlconn.Login, *gtid.Set) (*gtid.Set, error) {
					return set(t, uuid+purged), nil
				}
				g.options.Logger, g.source.at = slog.New(slog.NewTextHandler(log, nil)), "db1:3306"
				l.stats.Stalled = stalled("stalled")
				g.start()
				g.lease.set(func(*lease.State) { g.lease.give = false })
				l.mu.Lock()
				l.held = make(chan struct{})
				l.mu.Unlock()
				g.source.foreign(t, 11, true)
				p.broken.Store(true)
				p.offered.Store(true)
				after(time.Hour)
				if held := g.relay.Status().LeaseHeld; held != onlyCopy {
					t.Errorf("with %s purged, lease held: %t", purged, held)
				}
				g.mustStop()
				if strings.Contains(log.String(), "will be read again") == onlyCopy ||
					strings.Contains(log.String(), "their binlog is purged") != onlyCopy {
					t.Errorf("with %s purged, the log is:\n%s", purged, log)
				}
			})
		})
	}
}

func TestStatusReportsWarningsReplicaDelayAndStoppedReplication(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.sink.stats.Warnings = []problem.Problem{problem.New(problem.RuleWarning, "old records", problem.Do("b"))}
		g.source.status.Store(&binlog.Status{
			Connected: true, Warnings: []problem.Problem{problem.New(problem.SourceWarning, "no table", problem.Do("a"))},
			ReplicaDelay: time.Minute,
		})
		g.start()
		g.source.foreign(t, 11, true)
		s := g.relay.Status()
		want := []string{"no table; a", "old records; b"}
		if !s.Ready || s.CaughtUp || s.LagSeconds != 60 || !slices.Equal(s.Warnings, want) {
			t.Errorf("the status is %+v", s)
		}
		g.source.status.Store(&binlog.Status{Connected: true, Stale: &problem.Problem{What: "replication is stopped"}})
		after(10 * time.Second)
		g.source.steps <- step{tx: &binlog.Transaction{CaughtUp: true}}
		after(0)
		g.wantCause(status.CauseSource, "replication is stopped")
		if lag := g.relay.Status().LagSeconds; lag != 10 {
			t.Errorf("the lag is %v s, want 10", lag)
		}
		g.mustStop()
	})
}

func stalled(messages ...string) (problems []problem.Problem) {
	for _, m := range messages {
		problems = append(problems, problem.New(problem.TopicStalled, m))
	}
	return problems
}
