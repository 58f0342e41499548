package kafkaread_test

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/testkit/sandbox"
)

const brokers, partitions = 3, 100

// filledCluster has the topic "t", with four records of a size in each partition.
func filledCluster(t *testing.T, size int) (*kfake.Cluster, *kafkaread.Cluster) {
	t.Helper()
	fake, err := kfake.NewCluster(kfake.NumBrokers(brokers), kfake.SeedTopics(partitions, "t"))
	sandbox.Require(t, err)
	t.Cleanup(fake.Close)
	producer, err := kgo.NewClient(kgo.SeedBrokers(fake.ListenAddrs()...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	sandbox.Require(t, err)
	defer producer.Close()
	var records []*kgo.Record
	for n := range int32(4 * partitions) {
		records = append(records, &kgo.Record{Topic: "t", Partition: n % partitions, Value: make([]byte, size)})
	}
	sandbox.Require(t, producer.ProduceSync(t.Context(), records...).FirstErr())
	cluster, err := kafkaread.Connect(t.Context(), fake.ListenAddrs(), conn.Options{ClientID: "test"})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = cluster.Close() })
	return fake, cluster
}

func expectMiddleRecords(t *testing.T, cluster *kafkaread.Cluster) {
	t.Helper()
	read := make([][]int64, partitions)
	ranges := slices.Repeat([]kafkaread.Range{{From: 1, End: 3}}, partitions)
	hidden, err := cluster.ReadAll(t.Context(), "t", ranges, func(m *sarama.ConsumerMessage) error {
		read[m.Partition] = append(read[m.Partition], m.Offset)
		return nil
	})
	sandbox.Require(t, err)
	for n, offsets := range read {
		if !slices.Equal(offsets, []int64{1, 2}) || hidden[n] != nil {
			t.Fatalf("partition %d: offsets %v, %v", n, offsets, hidden[n])
		}
	}
}

func expectEnds(t *testing.T, cluster *kafkaread.Cluster) {
	t.Helper()
	ends, err := cluster.Offsets(t.Context(), "t", partitions, sarama.OffsetNewest)
	if err != nil || !slices.Equal(ends, slices.Repeat([]int64{4}, partitions)) {
		t.Fatalf("ends %v, %v", ends, err)
	}
}

func TestPartitionsShareTheRequestsToTheirBroker(t *testing.T) {
	t.Parallel()
	fake, cluster := filledCluster(t, 10)
	var lists, fetches atomic.Int32
	for key, count := range map[kmsg.Key]*atomic.Int32{kmsg.ListOffsets: &lists, kmsg.Fetch: &fetches} {
		fake.ControlKey(key.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			count.Add(1)
			return nil, nil, false
		})
	}
	expectEnds(t, cluster)
	expectMiddleRecords(t, cluster)
	if lists.Load() != brokers || fetches.Load() != brokers {
		t.Errorf("%d ListOffsets and %d Fetch requests to %d brokers", lists.Load(), fetches.Load(), brokers)
	}
}

func TestSharedRequestsSurviveLargeBatchesAndMovedLeaders(t *testing.T) {
	t.Parallel()
	fake, cluster := filledCluster(t, 40<<10)
	fake.ShufflePartitionLeaders()
	expectEnds(t, cluster)
	fake.ShufflePartitionLeaders()
	expectMiddleRecords(t, cluster)
}
