package app

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/internal/wiring"
	"outbox-relay/router"
)

// Broker 0 responds throughout and reports the same metadata, so only a request to broker 1 can show that it is lost.
func TestAProbeFailsOnlyIfALostBrokerIsNeeded(t *testing.T) {
	t.Parallel()
	const templated = "topic: 'outbox.event.{aggregate_type}'"
	for name, c := range map[string]struct {
		rule, ledByTheLostBroker string
		needed                   bool
	}{
		"a templated topic":    {templated, "outbox.event.order", true},
		"a literal topic":      {"topic: outbox.event.order", "outbox.event.order", true},
		"another team's topic": {templated, "billing", false},
		"the dead letters":     {templated + ", poison: {policy: dead_letter}", "outbox.dead-letter", true},
		"unused dead letters":  {templated, "outbox.dead-letter", false},
	} {
		for _, leads := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/leads=%t", name, leads), func(t *testing.T) {
				t.Parallel()
				topics := []string{"outbox.event.order", "billing", "outbox.dead-letter"}
				cluster, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(1, topics...))
				sandbox.Require(t, err)
				t.Cleanup(cluster.Close)
				for _, topic := range topics {
					sandbox.Require(t, cluster.MoveTopicPartition(topic, 0, 0))
				}
				sandbox.Require(t, cluster.MoveTopicPartition(c.ledByTheLostBroker, 0, 1))

				var lost atomic.Bool
				cluster.Control(func(kmsg.Request) (kmsg.Response, error, bool) {
					cluster.KeepControl()
					if lost.Load() && cluster.CurrentNode() == 1 {
						return nil, errors.New("closing the connection"), true
					}
					return nil, nil, false
				})

				brokers := cluster.ListenAddrs()
				p := proberOf(t, brokers[0], c.rule)
				sandbox.Require(t, p.probeKafka(t.Context())) // as a standby
				p.leads = func() bool { return leads }

				lost.Store(true)
				err = p.probeKafka(t.Context())
				named := errors.As(err, new(wiring.SomeBrokersError)) && strings.Contains(err.Error(), brokers[1])
				if named != c.needed || !c.needed && err != nil {
					t.Errorf("got %v", err)
				}

				lost.Store(false)
				sandbox.Require(t, p.probeKafka(t.Context()))
			})
		}
	}
}

func proberOf(t *testing.T, broker, rule string) *prober {
	t.Helper()
	path := filepath.Join(t.TempDir(), "relay.yaml")
	sandbox.Require(t, os.WriteFile(path, fmt.Appendf(nil, `
name: shop
source: {address: "db.invalid:3306", user: relay}
kafka: {brokers: [%q]}
tables: [{table: shop.outbox, key: "{id}", value: "{payload}", %s}]
`, broker, rule), 0o600))
	cfg, err := config.Load(config.Options{File: path})
	sandbox.Require(t, err)
	rules, err := router.New(setup.Routes(cfg))
	sandbox.Require(t, err)

	p := newProber(cfg, rules, &storeWatch{cfg: cfg}, func() bool { return false })
	t.Cleanup(func() { p.watch.Renew(t.Context()) })
	return p
}
