package publisher_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/testkit/sandbox"
)

// Stale DNS or a reused address can lead to another broker of the same cluster.
//
//tier:long
func TestPublishingResumesAfterAConnectionLedToTheWrongBroker(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.NumBrokers(2), kfake.SeedTopics(1, "t"))
	sandbox.Require(t, cluster.MoveTopicPartition("t", 0, 1))

	var leaderDials atomic.Int32
	var stalls stallCounter
	h := start(t, brokers[:1], func(o *setup) {
		o.Logger = slog.New(slog.NewTextHandler(&stalls, nil))
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == brokers[1] && leaderDials.Add(1) <= 2 {
				addr = brokers[0]
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	})
	h.publish("t", 3, 10)
	h.drain(patience)
	h.verify("t")

	if n := stalls.Load(); n != 1 {
		t.Errorf("the stall was logged %d times, want once", n)
	}
}

// stallCounter is the output of a log, and counts its lines about stalled partitions.
type stallCounter struct{ atomic.Int32 }

func (c *stallCounter) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("partition stalled")) {
		c.Add(1)
	}
	return len(line), nil
}
