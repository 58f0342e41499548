package conn_test

import (
	"context"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/testkit/sandbox"
)

// The bootstrap address is a load balancer, so it does not show whether the advertised brokers can be reached.
func TestAWatchWithoutLeadersNeedsAnyOneBroker(t *testing.T) {
	t.Parallel()
	for _, frozen := range [][]int{{}, {0}, {1}, {0, 1}, {1, 2}, {0, 1, 2}} {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(3))
		sandbox.Require(t, err)
		t.Cleanup(cluster.Close)
		brokers := cluster.ListenAddrs()

		o := conn.Options{ClientID: "test", Bootstrap: []string{"balancer.invalid:9092"}}
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if slices.Contains(frozen, slices.Index(brokers, addr)) {
				return nil, os.ErrDeadlineExceeded
			}
			if addr == o.Bootstrap[0] {
				addr = brokers[0]
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}

		watch := conn.StartWatch(t.Context(), o, []string{"missing"}, time.Minute)
		failed, err := watch.Poll(t.Context())
		if err != nil || (len(failed) > 0) != (len(frozen) == len(brokers)) {
			t.Errorf("with the brokers %v frozen, got %v, %v", frozen, failed, err)
		}
		watch.Renew(t.Context())
	}
}
