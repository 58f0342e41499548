package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// startAtLatest starts a relay with source.start: latest, under which a false first start loses rows.
func startAtLatest(t *testing.T, s *e2e.Site, o e2e.RelayOptions) *e2e.Relay {
	t.Helper()
	first := s.First
	defer func() { s.First = first }()
	s.First = "latest"
	return start(t, s, o)
}

func withKafkaAdmin(t *testing.T, k *sandbox.Kafka, use func(sarama.ClusterAdmin) error) {
	t.Helper()
	admin, err := k.Admin()
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	if err := use(admin); err != nil {
		t.Fatal(err)
	}
}

func operateBroker(t *testing.T, operation func(context.Context) error) {
	t.Helper()
	if err := operation(testContext(t)); err != nil {
		t.Fatal(err)
	}
}

func checkpointTopicOf(s *e2e.Site) string { return "outbox-relay." + s.Name + ".checkpoint" }

func waitCheckpointLost(t *testing.T, r *e2e.Relay) {
	t.Helper()
	waitStatus(t, r, "the relay halts", func(status.Status) bool {
		return strings.Contains(r.Log(), "checkpoint_lost")
	})
	waitStatus(t, r, "the relay is not ready", func(st status.Status) bool { return !st.Ready })
}

// Kafka 2.8 runs with ZooKeeper and without transactions v2. The scenarios disturb one broker in turn.
func TestKafkaStoreOnAnOldBroker(t *testing.T) {
	t.Parallel()
	o := e2e.ExactlyOnceKafka
	o.Version, o.Proxied = "2.8", true
	k := sandbox.RunKafka(t, o)
	t.Run("a starting broker is not a first start", func(t *testing.T) { startBeforeTheBroker(t, k) })
	t.Run("a transaction timeout is not a takeover", func(t *testing.T) { timeOutTransaction(t, k) })
	t.Run("a cut connection is not a takeover", func(t *testing.T) { cutStoreConnections(t, k) })
	t.Run("another cluster halts the relay", func(t *testing.T) { swapClusters(t, k, sandbox.SharedKafka(t)) })
}

func startBeforeTheBroker(t *testing.T, k *sandbox.Kafka) {
	t.Helper()
	s := site(t, e2e.SiteOptions{Kafka: k, KafkaStore: true, SaveInterval: 50 * time.Millisecond})
	r := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, r)
	stop(t, r)
	insert(t, s, three...)
	operateBroker(t, k.Broker(1).Stop)
	r = startAtLatest(t, s, e2e.RelayOptions{})
	operateBroker(t, k.Broker(1).Start)
	waitActive(t, r)
	waitMarked(t, s, r)
	stop(t, r)
	judgeOnce(t, s)
}

// A row for a missing topic keeps its transaction open until the coordinator aborts it.
func timeOutTransaction(t *testing.T, k *sandbox.Kafka) {
	t.Helper()
	s := site(t, e2e.SiteOptions{Kafka: k, ExactlyOnce: true, TransactionTimeout: 2 * time.Second, NoTopics: true})
	r := start(t, s, e2e.RelayOptions{Args: []string{"--no-standby"}})
	waitActive(t, r)
	insert(t, s, three...)
	waitStatus(t, r, "the transaction has timed out", func(st status.Status) bool { return st.Sink.OldestSeconds > 3 })
	for _, topic := range s.Topics() {
		if err := s.CreateTopic(testContext(t), topic); err != nil {
			t.Fatal(err)
		}
	}
	waitMarked(t, s, r)
	stop(t, r)
	judgeOnce(t, s)
}

func cutStoreConnections(t *testing.T, k *sandbox.Kafka) {
	t.Helper()
	s := site(t, e2e.SiteOptions{Kafka: k, KafkaStore: true, SaveInterval: 50 * time.Millisecond})
	r := start(t, s, e2e.RelayOptions{Args: []string{"--no-standby"}})
	for range 3 {
		waitMarked(t, s, r)
		k.Broker(1).Proxy().Cut()
	}
	waitMarked(t, s, r)
	stop(t, r)
	judgeOnce(t, s)
}

func swapClusters(t *testing.T, k, other *sandbox.Kafka) {
	t.Helper()
	s := site(t, e2e.SiteOptions{Kafka: k, ExactlyOnce: true})
	for _, topic := range s.Topics() {
		if err := other.CreateTopic(testContext(t), topic, 4, 0, nil); err != nil {
			t.Fatal(err)
		}
	}
	bootstrap := sandbox.RunProxy(t, k.Addrs()[0])
	r := startAtLatest(t, s, e2e.RelayOptions{Brokers: []string{bootstrap.Addr()}})
	waitActive(t, r)
	waitMarked(t, s, r)
	bootstrap.Retarget(other.Addrs()[0])
	k.Broker(1).Proxy().Refuse(true)
	k.Broker(1).Proxy().Cut()
	insert(t, s, three...)
	waitCheckpointLost(t, r)

	k.Broker(1).Proxy().Refuse(false)
	bootstrap.Retarget(k.Addrs()[0])
	waitMarked(t, s, r)
	stop(t, r)
	judgeOnce(t, s)
}

func TestExpiredKafkaCheckpointHaltsUntilItIsSet(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{KafkaStore: true})
	r := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, r)
	stop(t, r)
	position := checkpointOf(t, r).GTIDSet.String()
	insert(t, s, three...)
	withKafkaAdmin(t, sandbox.SharedKafka(t), func(admin sarama.ClusterAdmin) error {
		return expireRecords(testContext(t), admin, checkpointTopicOf(s))
	})
	r = startAtLatest(t, s, e2e.RelayOptions{})
	waitCheckpointLost(t, r)
	r.Kill()
	if out, err := s.Command(testContext(t), "check"); err != nil || out.Code == 0 {
		t.Errorf("check: %+v, %v", out, err)
	}
	if out, err := s.Command(testContext(t), "checkpoint", "set", position); err != nil || out.Code != 0 {
		t.Fatalf("checkpoint set: %+v, %v", out, err)
	}
	r = startAtLatest(t, s, e2e.RelayOptions{})
	waitMarked(t, s, r)
	stop(t, r)
	judgeOnce(t, s)
}

// expireRecords empties a compacted topic, as retention would under cleanup.policy=delete.
func expireRecords(ctx context.Context, admin sarama.ClusterAdmin, topic string) error {
	setPolicy := func(policy string, applied func() bool) error {
		entries := map[string]sarama.IncrementalAlterConfigsEntry{"cleanup.policy": {Value: &policy}}
		if err := admin.IncrementalAlterConfig(sarama.TopicResource, topic, entries, false); err != nil {
			return err
		}
		return sandbox.Poll(ctx, func() (bool, error) { return applied(), nil })
	}
	deletes := func() bool { return admin.DeleteRecords(topic, map[int32]int64{0: sarama.OffsetNewest}) == nil }
	if err := setPolicy("delete", deletes); err != nil {
		return err
	}
	return setPolicy("compact", func() bool { return !deletes() })
}

func TestDeletedCheckpointTopicIsRecreatedByTheStore(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{
		ExactlyOnce: true, KafkaConfig: ", create_topics: {enabled: true, partitions: 6, replication_factor: 1}",
		SaveInterval: time.Minute, // no commit is in flight when the topic disappears
	})
	r := startAtLatest(t, s, e2e.RelayOptions{})
	waitActive(t, r)
	publish := func(total int) {
		t.Helper()
		insert(t, s, three...)
		waitStatus(t, r, "the rows are committed", func(status.Status) bool {
			got, _ := deliveries(t, s)
			return got["a"]+got["b"]+got["c"] >= total
		})
	}
	publish(3)
	withKafkaAdmin(t, sandbox.SharedKafka(t), func(admin sarama.ClusterAdmin) error {
		return admin.DeleteTopic(checkpointTopicOf(s))
	})
	waitStatus(t, r, "the checkpoint is gone", func(status.Status) bool { _, err := r.Checkpoint(); return err != nil })
	publish(6)
	stop(t, r)
	insert(t, s, three...)
	r = startAtLatest(t, s, e2e.RelayOptions{})
	publish(12)
	stop(t, r)
	judgeOnce(t, s)
}

//tier:slow
func TestTransactionsFitTheirTimeoutUnderAQuota(t *testing.T) {
	t.Parallel()
	const quota, timeout, rows, rowBytes = 400 << 10, 12, 1000, 10_000
	s := site(t, e2e.SiteOptions{
		ExactlyOnce: true, Partitions: 1, TransactionTimeout: timeout * time.Second, KafkaConfig: ", compression: none",
	})
	withKafkaAdmin(t, sandbox.SharedKafka(t), func(admin sarama.ClusterAdmin) error {
		client := []sarama.QuotaEntityComponent{{EntityType: sarama.QuotaEntityClientID, Name: "outbox-relay-" + s.Name}}
		return admin.AlterClientQuotas(client, sarama.ClientQuotasOp{Key: "producer_byte_rate", Value: quota}, false)
	})
	row := fmt.Sprintf("('order', 'a', 'Written', JSON_OBJECT('x', REPEAT('x', %d)), UUID())", rowBytes)
	_, err := s.DB.ExecContext(testContext(t), "INSERT INTO orders_outbox "+
		"(aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES "+strings.Repeat(row+",", rows-1)+row)
	if err != nil {
		t.Fatal(err)
	}
	r := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, r)
	stop(t, r)
	judgeOnce(t, s)

	// A marker takes the offset after each transaction. The quota permits a burst at first, so the last one counts.
	var sizes []int
	next := int64(-1)
	err = s.Consume(testContext(t), func(m relaytest.Message) error {
		if string(m.Key) == "a" {
			if m.Offset != next {
				sizes = append(sizes, 0)
			}
			sizes[len(sizes)-1] += len(m.Value)
			next = m.Offset + 1
		}
		return nil
	})
	t.Logf("bytes per transaction: %v", sizes)
	if err != nil || len(sizes) == 0 || sizes[len(sizes)-1] > quota*timeout {
		t.Errorf("the quota allows %d bytes before the timeout (error %v)", quota*timeout, err)
	}
}
