package kafkaread_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAnOffsetIsFoundAfterAConnectionLedToTheWrongBroker(t *testing.T) {
	t.Parallel()
	fake, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(1, "t"))
	sandbox.Require(t, err)
	t.Cleanup(fake.Close)
	sandbox.Require(t, fake.MoveTopicPartition("t", 0, 1))

	addrs := fake.ListenAddrs()
	var leaderDials atomic.Int32
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == addrs[1] && leaderDials.Add(1) == 1 {
			addr = addrs[0]
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	cluster, err := kafkaread.Connect(t.Context(), addrs[:1], conn.Options{ClientID: "test", Dialer: dial})
	sandbox.Require(t, err)
	defer cluster.Close()

	_, err = cluster.Offset(t.Context(), "t", 0, sarama.OffsetNewest)
	sandbox.Require(t, err)
}
