package relay_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/stall"
	"outbox-relay/relay"
)

// peers is a lease that also scripts the standbys' offers and the probe.
type peers struct {
	*lease
	offering, offered, broken atomic.Bool
}

func withPeers(g *rig) *peers {
	p := &peers{lease: g.lease}
	g.options.Lease = p
	g.options.Probe = func(context.Context) error {
		if p.broken.Load() {
			return errors.New("TLS handshake failed")
		}
		return nil
	}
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
				g.options.SharedStore, g.place.held, g.lease.give = store == "shared", store == "same file", false
				g.lease.loseToOther()
				g.start()
				g.wantCause("")
				if got := p.offering.Load(); got == (store == "own file") {
					t.Errorf("offering: %t", got)
				}
				p.broken.Store(true)
				after(g.options.Heartbeat)
				g.wantCause(relay.CauseKafka, "TLS handshake failed")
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
					g.sink.stats.Stalled = []string{"stalled"}
				}
				g.start()
				g.lease.set(func(*relay.LeaseState) { g.lease.give = false })
				after(time.Hour)
				if held := g.relay.Status().LeaseHeld; held == c.yields {
					t.Errorf("lease held: %t", held)
				}
				g.mustStop()
			})
		})
	}
}

// stalledLedger has a record that no broker takes.
type stalledLedger struct {
	*ledger
	stall.Sink
}

func (l stalledLedger) Isolator() stall.Sink { return l }
func (stalledLedger) Stalls() []stall.Topic  { return []stall.Topic{{Name: "orders", Records: 1}} }

func TestARelayWithTheOnlyCopyOfRowsDoesNotYieldAndSaysSoAtAStop(t *testing.T) {
	for purged, onlyCopy := range map[string]bool{":1-10": false, ":1-11": true} {
		t.Run(purged, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				p, l, open, log := withPeers(g), transactional(g), g.options.OpenSink, new(bytes.Buffer)
				g.options.OpenSink = func(h relay.SinkHooks, r prometheus.Registerer) (relay.Sink, error) {
					_, err := open(h, r)
					return stalledLedger{ledger: l}, err
				}
				g.options.Purged = func(context.Context, binlog.Login, *gtid.Set) (*gtid.Set, error) {
					return set(t, uuid+purged), nil
				}
				g.options.Logger, g.source.at = slog.New(slog.NewTextHandler(log, nil)), "db1:3306"
				l.stats.Stalled = []string{"stalled"}
				g.start()
				g.lease.set(func(*relay.LeaseState) { g.lease.give = false })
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
		g.sink.stats.Warnings = []string{"old records"}
		g.source.status.Store(&binlog.Status{Connected: true, Warnings: []string{"no table"}, ReplicaDelay: time.Minute})
		g.start()
		g.source.foreign(t, 11, true)
		s := g.relay.Status()
		if !s.Ready || s.CaughtUp || s.LagSeconds != 60 || !slices.Equal(s.Warnings, []string{"no table", "old records"}) {
			t.Errorf("the status is %+v", s)
		}
		g.source.status.Store(&binlog.Status{Connected: true, Stale: "replication is stopped"})
		after(10 * time.Second)
		g.source.steps <- step{tx: &binlog.Transaction{CaughtUp: true}}
		after(0)
		g.wantCause(relay.CauseSource, "replication is stopped")
		if lag := g.relay.Status().LagSeconds; lag != 10 {
			t.Errorf("the lag is %v s, want 10", lag)
		}
		g.mustStop()
	})
}
