package app

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/standby"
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
				sandbox.Require(t, p.probeKafka(t.Context(), true)) // as a standby

				lost.Store(true)
				if leads {
					p.watch.Renew(t.Context())
				}
				err = p.probeKafka(t.Context(), leads)
				named := errors.As(err, new(standby.SomeBrokersError)) && strings.Contains(err.Error(), brokers[1])
				if named != c.needed || !c.needed && err != nil {
					t.Errorf("got %v", err)
				}

				lost.Store(false)
				sandbox.Require(t, p.probeKafka(t.Context(), true))
			})
		}
	}
}

// countingListener counts the connections that a broker has accepted, and those that are still open.
type countingListener struct {
	net.Listener
	accepted, open *atomic.Int32
}

func (l countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.accepted.Add(1)
	l.open.Add(1)
	return countedConn{c, sync.OnceFunc(func() { l.open.Add(-1) })}, nil
}

type countedConn struct {
	net.Conn
	closed func()
}

func (c countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

func TestAStandbyConnectsOnlyToTheBrokersThatItNeeds(t *testing.T) {
	t.Parallel()
	for name, rule := range map[string]string{
		"a literal topic":   "topic: outbox.event.order",
		"a templated topic": "topic: 'outbox.event.{aggregate_type}'",
		"no topic yet":      "topic: 'future.{aggregate_type}'",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var accepted, open atomic.Int32
			cluster, err := kfake.NewCluster(kfake.NumBrokers(48), kfake.SeedTopics(1, "outbox.event.order"),
				kfake.SeedTopics(96, "billing"), kfake.ListenFn(func(network, address string) (net.Listener, error) {
					l, err := net.Listen(network, address)
					return countingListener{l, &accepted, &open}, err
				}))
			sandbox.Require(t, err)
			t.Cleanup(cluster.Close)
			sandbox.Require(t, cluster.MoveTopicPartition("outbox.event.order", 0, 7))
			p := proberOf(t, cluster.ListenAddrs()[0], rule)

			// A login needs the bootstrap address, the leader, and a connection for the permissions.
			sandbox.Require(t, p.probeKafka(t.Context(), true))
			atLogin := accepted.Load()
			for range 3 {
				sandbox.Require(t, p.probeKafka(t.Context(), false))
			}
			if atLogin > 3 || accepted.Load() != atLogin {
				t.Fatalf("the login made %d connections, and later probes made %d", atLogin, accepted.Load()-atLogin)
			}
			sandbox.Eventually(t, "one connection is kept", func() bool { return open.Load() == 1 })
		})
	}
}

// Otherwise the standby would offer to take over, although it is cut off from the same broker as the active instance.
func TestAStandbyFindsTheLeaderOfANewTopicBetweenLogins(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(1, "outbox.event.order"))
	sandbox.Require(t, err)
	t.Cleanup(cluster.Close)
	sandbox.Require(t, cluster.MoveTopicPartition("outbox.event.order", 0, 0))
	cluster.Control(func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		if cluster.CurrentNode() == 1 {
			return nil, errors.New("closing the connection"), true
		}
		return nil, nil, false
	})
	p := proberOf(t, cluster.ListenAddrs()[0], "topic: 'outbox.event.{aggregate_type}'")
	sandbox.Require(t, p.probeKafka(t.Context(), true))

	sandbox.Require(t, cluster.CreateTopic("outbox.event.refund", 1, nil))
	sandbox.Require(t, cluster.MoveTopicPartition("outbox.event.refund", 0, 1))
	poll := func() error { return p.probeKafka(t.Context(), false) }
	sandbox.Eventually(t, "the probe fails", func() bool { return errors.As(poll(), new(standby.SomeBrokersError)) })

	sandbox.Require(t, cluster.MoveTopicPartition("outbox.event.refund", 0, 0))
	sandbox.Require(t, poll())
}

// The topic stays visible and its metadata stays the same, as for a user who keeps Read.
func TestAStandbyNoticesAtItsNextLoginThatItHasLostWrite(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	sandbox.Require(t, err)
	t.Cleanup(cluster.Close)
	p := proberOf(t, cluster.ListenAddrs()[0], "topic: orders")
	sandbox.Require(t, p.probeKafka(t.Context(), true))

	cluster.ControlKey(kmsg.Metadata.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		if !r.(*kmsg.MetadataRequest).IncludeTopicAuthorizedOperations {
			return nil, nil, false
		}
		response := r.ResponseKind().(*kmsg.MetadataResponse)
		response.Brokers = []kmsg.MetadataResponseBroker{{Host: "127.0.0.1"}}
		response.Topics = []kmsg.MetadataResponseTopic{
			{Topic: new("orders"), AuthorizedOperations: 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationDescribe},
		}
		return response, nil, true
	})
	sandbox.Require(t, p.probeKafka(t.Context(), false))

	err = p.probeKafka(t.Context(), true)
	if denial, ok := errors.AsType[standby.DeniedError](err); !ok || denial.TestedEvery != 45*time.Second {
		t.Errorf("got %#v", err)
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

	p := newProber(cfg, rules, &storeWatch{cfg: cfg})
	t.Cleanup(func() { p.watch.Renew(t.Context()) })
	return p
}
