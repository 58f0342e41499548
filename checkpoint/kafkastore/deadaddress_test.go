package kafkastore_test

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
)

// Each attempt at a broker that does not respond takes longer than the one before, and delays a failover.
func TestLoadDoesNotReturnToADeadBootstrapAddress(t *testing.T) {
	t.Parallel()
	const dead = "dead.invalid:9092"
	for place, allowed := range []int32{2, 0} { // in first place, the store and the coordinator try it once each
		_, o := fake(t)
		o.RowTopics = func(string) bool { return true }
		must(t, open(t, o).Save(t.Context(), numbered(o.Name, 1)))

		var dials atomic.Int32
		o.Brokers = slices.Insert(o.Brokers, place, dead)
		o.Conn.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == dead {
				dials.Add(1)
				return nil, syscall.ECONNREFUSED
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
		c, err := open(t, o).Load(t.Context())
		if wantNumber(t, c, err, 1); dials.Load() > allowed {
			t.Errorf("the dead address in place %d was dialed %d times", place, dials.Load())
		}
	}
}
