package kafkaread_test

import (
	"errors"
	"fmt"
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

// filledCluster has the topic "t", with one batch of four records of a size in each partition. A producer would cut
// the batches by time, and the number of fetches depends on their sizes.
func filledCluster(t *testing.T, size int) (*kfake.Cluster, *kafkaread.Cluster) {
	t.Helper()
	fake, err := kfake.NewCluster(kfake.NumBrokers(brokers), kfake.SeedTopics(partitions, "t"))
	sandbox.Require(t, err)
	t.Cleanup(fake.Close)

	client, err := sarama.NewClient(fake.ListenAddrs(), sarama.NewConfig())
	sandbox.Require(t, err)
	defer client.Close()
	for partition := range int32(partitions) {
		request := &sarama.ProduceRequest{Version: 3, RequiredAcks: sarama.WaitForAll}
		batch := &sarama.RecordBatch{Version: 2, LastOffsetDelta: 3, ProducerID: -1, PartitionLeaderEpoch: -1}
		for n := range int64(4) {
			batch.Records = append(batch.Records, &sarama.Record{OffsetDelta: n, Value: make([]byte, size)})
		}
		request.AddBatch("t", partition, batch)

		leader, err := client.Leader("t", partition)
		sandbox.Require(t, err)
		response, err := leader.Produce(request)
		sandbox.Require(t, err)
		if block := response.GetBlock("t", partition); block.Err != sarama.ErrNoError {
			t.Fatal(block.Err)
		}
	}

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

// Kafka 3.6 and 3.7 cancel a read from tiered storage at the request's longest wait.
func TestAScanGivesTheBrokerTimeButWaitsForNoRecord(t *testing.T) {
	t.Parallel()
	fake, cluster := filledCluster(t, 10)
	var asked atomic.Pointer[kmsg.FetchRequest]
	fake.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
		asked.Store(req.(*kmsg.FetchRequest))
		return nil, nil, false
	})
	err := cluster.Scan("t", 0, 0).ReadTo(t.Context(), 4, func(*sarama.ConsumerMessage) error { return nil })
	sandbox.Require(t, err)
	if req := asked.Load(); req.MinBytes != 0 || req.MaxWaitMillis < 1000 {
		t.Errorf("the fetch waits up to %d ms for %d bytes", req.MaxWaitMillis, req.MinBytes)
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

func TestTopicsShareTheRequestsToTheirBroker(t *testing.T) {
	t.Parallel()
	var names []string
	for n := range 80 {
		names = append(names, fmt.Sprint("t", n))
	}
	fake, err := kfake.NewCluster(kfake.NumBrokers(brokers), kfake.SeedTopics(2, names...))
	sandbox.Require(t, err)
	defer fake.Close()
	producer, err := kgo.NewClient(kgo.SeedBrokers(fake.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	sandbox.Require(t, err)
	var records []*kgo.Record
	counts, ranges := map[string]int32{}, map[string][]kafkaread.Range{}
	for _, name := range names {
		records = append(records, &kgo.Record{Topic: name}, &kgo.Record{Topic: name, Partition: 1})
		counts[name], ranges[name] = 2, []kafkaread.Range{{End: 1}, {End: 1}}
	}
	sandbox.Require(t, producer.ProduceSync(t.Context(), records...).FirstErr())
	producer.Close()
	cluster, err := kafkaread.Connect(t.Context(), fake.ListenAddrs(), conn.Options{ClientID: "test"})
	sandbox.Require(t, err)
	defer cluster.Close()

	var requests atomic.Int32
	for _, key := range []kmsg.Key{kmsg.Metadata, kmsg.DescribeConfigs, kmsg.ListOffsets, kmsg.Fetch} {
		fake.ControlKey(key.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			requests.Add(1)
			return nil, nil, false
		})
	}
	read := 0
	described := cluster.DescribeAll(t.Context(), names)
	endsOf := cluster.OffsetsOfAll(t.Context(), counts, sarama.OffsetNewest)
	finish, err := cluster.ReadTopics(t.Context(), ranges, func(*sarama.ConsumerMessage) error {
		read++
		return nil
	})
	sandbox.Require(t, err)
	for _, name := range names {
		topic, describeErr := described(name)
		ends, endsErr := endsOf(name)
		_, readErr := finish(name)
		if err := errors.Join(describeErr, endsErr, readErr); err != nil || topic.Partitions != 2 || slices.Min(ends) != 1 {
			t.Errorf("topic %s: %+v, ends %v, %v", name, topic, ends, err)
		}
	}
	if read != len(records) || requests.Load() != 1+3*brokers {
		t.Errorf("%d records in %d requests", read, requests.Load())
	}
	described = cluster.DescribeAll(t.Context(), []string{"t0", "absent"})
	if topic, err := described("absent"); err != nil || topic.Partitions != 0 {
		t.Errorf("a topic that does not exist: %+v, %v", topic, err)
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
