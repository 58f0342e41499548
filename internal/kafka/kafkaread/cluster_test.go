package kafkaread_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/testkit/sandbox"
)

func TestRecordsAreReadBackFromEventHubs(t *testing.T) {
	t.Parallel()
	const newestFetch = 6
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.Produce.Int16(), 7)
	versions.SetMaxKeyVersion(kmsg.Metadata.Int16(), 5)
	versions.SetMaxKeyVersion(kmsg.Fetch.Int16(), newestFetch)
	fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"), kfake.MaxVersions(versions))
	sandbox.Require(t, err)
	defer fake.Close()

	producer, err := kgo.NewClient(kgo.SeedBrokers(fake.ListenAddrs()...))
	sandbox.Require(t, err)
	defer producer.Close()
	sandbox.Require(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("v")}).FirstErr())

	var tooNew atomic.Int32
	fake.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		if req.GetVersion() > newestFetch {
			tooNew.Add(1)
		}
		return nil, nil, false
	})

	// The name has the text that sarama looks for. It is never resolved.
	toFake := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, fake.ListenAddrs()[0])
	}
	cluster, err := kafkaread.Connect(t.Context(), []string{"x.servicebus.windows.net.invalid:9093"},
		conn.Options{ClientID: "test", Dialer: toFake})
	sandbox.Require(t, err)
	defer cluster.Close()

	sandbox.Require(t, cluster.CanRead(t.Context(), "t"))
	ends, err := cluster.Offsets(t.Context(), "t", 1, sarama.OffsetNewest)
	sandbox.Require(t, err)

	var read string
	_, err = cluster.ReadAll(t.Context(), "t", []kafkaread.Range{{End: ends[0]}}, func(m *sarama.ConsumerMessage) error {
		read += string(m.Value)
		return nil
	})
	if err != nil || read != "v" || tooNew.Load() > 0 {
		t.Errorf("read %q, with %d requests that the broker does not offer: %v", read, tooNew.Load(), err)
	}
}
