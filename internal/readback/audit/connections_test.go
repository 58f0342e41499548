package audit

import (
	"context"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/testkit/sandbox"
)

func TestPassesKeepTheirKafkaConnectionsUntilTheyFail(t *testing.T) {
	t.Parallel()
	var link kafkaConnection
	defer link.close()
	for _, topic := range []string{"first", "second"} {
		fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, topic))
		sandbox.Require(t, err)
		connects := 0
		for range 3 {
			sandbox.Require(t, link.open(t.Context(), func(ctx context.Context) (*kafkaread.Cluster, error) {
				connects++
				return kafkaread.Connect(ctx, fake.ListenAddrs(), conn.Options{ClientID: "test"})
			}))
		}
		topics, err := link.cluster.Topics()
		if connects != 1 || !slices.Contains(topics, topic) {
			t.Errorf("%s cluster: connected %d times and found %v, %v", topic, connects, topics, err)
		}
		fake.Close()
	}
}
