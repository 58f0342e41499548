//tier:long

package verify

import (
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

// The broker's cleaner runs between the request for the topic's end and the first fetch, as it can in a long read.
func TestARowThatIsCompactedDuringTheReadIsNotMissing(t *testing.T) {
	t.Parallel()
	ctx, broker := t.Context(), sandbox.SharedKafka(t)
	name := broker.NewTopic(t, 1, map[string]string{
		"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01",
	})
	cluster, err := kafkaread.Connect(ctx, broker.Addrs(), conn.Options{ClientID: "test"})
	sandbox.Require(t, err)
	defer cluster.Close()
	config := sarama.NewConfig()
	config.Producer.Return.Successes, config.Producer.Retry.Max = true, 1000
	producer, err := sarama.NewSyncProducer(broker.Addrs(), config)
	sandbox.Require(t, err)
	defer producer.Close()
	written := time.Now().Add(-time.Hour)
	write := func() { // each into a segment of its own
		written = written.Add(time.Minute)
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{
			Topic: name, Key: sarama.StringEncoder("k"), Value: sarama.StringEncoder("v"), Timestamp: written,
		})
		sandbox.Require(t, err)
	}
	write()

	v := &Verifier{Rows: new(outboxread.Reader), Cluster: cluster, Progress: new(outboxread.Progress)}
	v.TempDir = t.TempDir()
	w := v.NewWindow(ctx, false, nil)
	defer w.Close()
	r := w.run
	r.store.rowCount = 1
	r.tables.add("a.b", &table{})
	r.topics.add(name, &topic{name: name})
	row := entry{kind: kindBinlogRow, ids: hasID, kafkaMillis: written.UnixMilli(),
		key: r.builder.hasher.entryOf(&router.Record{Topic: name, Key: []byte("k")}).key}
	sandbox.Require(t, r.store.add(ctx, &row))
	sandbox.Require(t, r.records.readTopics(ctx, func(topics []*topic) rangeChooser {
		parts := w.rangesToRead(ctx, topics, ReadBounds{Since: time.Unix(0, 0)})
		write()
		write()
		sandbox.Eventually(t, "the first record is compacted", func() bool {
			kept := false
			err := cluster.Read(ctx, name, 0, 0, 1, func(*sarama.ConsumerMessage) error {
				kept = true
				return nil
			})
			return err == nil && !kept
		})
		return parts
	}))
	report, err := r.join(ctx)
	sandbox.Require(t, err)
	defer report.Close()
	if report.Counts[Compacted] != 1 {
		t.Errorf("the rows are %v, want one that is compacted", report.Counts)
	}
}
