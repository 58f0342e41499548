package kafkastore_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
)

func TestSavingResumesAfterAConnectionLedToTheWrongBroker(t *testing.T) {
	t.Parallel()
	cluster, o := fake(t, kfake.NumBrokers(2))
	brokers := cluster.ListenAddrs()
	o.Brokers = brokers[:1]
	must(t, open(t, o).Save(t.Context(), numbered(o.Name, 1)))
	must(t, cluster.MoveTopicPartition(o.Topic, 0, 0))

	var misdirect atomic.Bool
	o.Conn.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == brokers[1] && misdirect.Swap(false) {
			addr = brokers[0]
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	store := open(t, o)
	must(t, store.Save(t.Context(), numbered(o.Name, 2)))

	// The store's first connection to the new leader leads to the old one.
	must(t, cluster.MoveTopicPartition(o.Topic, 0, 1))
	misdirect.Store(true)
	var err error
	for range 5 {
		if err = store.Save(t.Context(), numbered(o.Name, 3)); err == nil {
			break
		}
	}
	must(t, err)
	if misdirect.Load() {
		t.Error("no connection was misdirected")
	}
}
