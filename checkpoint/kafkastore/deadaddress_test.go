package kafkastore_test

import (
	"context"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/kafka/conn"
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

// A standby's probe has 30 s for all of its steps, and each attempt at a frozen broker can take 10 s.
func TestANewClientDoesNotReturnToAFrozenBootstrapAddress(t *testing.T) {
	t.Parallel()
	const frozen = "frozen.invalid:9092"
	_, o := fake(t)
	o.RowTopics = func(string) bool { return true }
	must(t, open(t, o).Save(t.Context(), numbered(o.Name, 1)))

	var dials atomic.Int32
	o.Brokers = slices.Insert(o.Brokers, 0, frozen)
	o.Conn.Bootstrap = o.Brokers
	o.Conn.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == frozen {
			dials.Add(1)
			return nil, os.ErrDeadlineExceeded
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	inspect := func() bool {
		in, err := kafkastore.Inspect(t.Context(), o)
		return err == nil && in.Topic == nil && in.ID == nil
	}
	inspect() // finds out that the broker is frozen

	for name, step := range map[string]func() bool{
		"inspect": inspect,
		"load": func() bool {
			_, err := open(t, o).Load(t.Context())
			return err == nil
		},
		"permissions": func() bool {
			link, _ := conn.DialFirst(t.Context(), &o.Conn, time.Minute, nil)
			return link != nil
		},
		"watch": func() bool {
			_, err := conn.StartWatch(t.Context(), o.Conn, []string{o.Topic}, time.Minute).Poll(t.Context())
			return err == nil
		},
	} {
		dials.Store(0)
		if ok := step(); !ok || dials.Load() > 0 {
			t.Errorf("%s: succeeded %t, after %d attempts at the frozen address", name, ok, dials.Load())
		}
	}
}
