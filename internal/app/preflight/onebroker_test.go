package preflight

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestAStandbysCheckConnectsToOneBroker(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(48), kfake.SeedTopics(1, "orders", "event.refund"))
	sandbox.Require(t, err)
	t.Cleanup(cluster.Close)

	for oneBroker, want := range map[bool]int{true: 1, false: 48} {
		var mu sync.Mutex
		dialed := map[string]bool{}
		o := publisher.Options{Brokers: cluster.ListenAddrs()[:1]}
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			mu.Lock()
			dialed[addr] = true
			mu.Unlock()
			return new(net.Dialer).DialContext(ctx, network, addr)
		}

		p := &plan{Options: Options{Kafka: o, OneBroker: oneBroker, Rules: []router.Rule{
			{Table: "app.a", Topic: "orders"}, {Table: "app.b", Topic: "event.{kind}"},
		}}}
		if items := p.kafka(t.Context()); !usable(items) || len(dialed) != want {
			t.Errorf("OneBroker %t: dialed %d brokers, want %d: %+v", oneBroker, len(dialed), want, items)
		}
	}
}
