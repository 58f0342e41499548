package kafkastore_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/testkit/sandbox"
)

// A broker that does not verify partitions accepts records for one that was never added to the transaction, and then
// writes no marker to it. That leaves the same log as a coordinator that drops the marker.
//
//tier:long
func TestLoadAfterLostMarkers(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Properties: map[string]string{
		"transaction.partition.verification.enable": "false",
	}, Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "secret"}},
	}})
	conf := sarama.NewConfig()
	conf.Version = sarama.V3_6_0_0
	broker := sarama.NewBroker(k.Addrs()[0])
	noError(t, broker.Open(conf))
	defer broker.Close()

	for _, outcome := range []string{"committed", "committed, and a load failed", "aborted", "open"} {
		t.Run(outcome, func(t *testing.T) {
			ctx, rows := t.Context(), k.NewTopic(t, 2, nil)
			log := newCapture("the broker lost the markers of a transaction; its rows may be delivered twice")
			o := options(k, unique())
			o.Logger, o.Timeout, o.TransactionTimeout = slog.New(log), 2*time.Minute, 10*time.Minute
			first, second := open(t, o), open(t, o)
			noError(t, first.Save(ctx, numbered(o.Name, 1)))
			id := first.Coordinator()
			p, err := id.Abort(ctx)
			noError(t, err)
			noError(t, id.Add(ctx, map[string][]int32{rows: {0}}))
			appendRecord(t, broker, o.Name, p, rows, 0, []byte("with a marker"))
			appendRecord(t, broker, o.Name, p, rows, 1, []byte("without a marker"))
			appendRecord(t, broker, o.Name, p, o.Topic, 0, value(t, o.Name, 2))

			wantCheckpoint, wantRows, wantWarnings := uint64(1), 0, 1
			commit := strings.HasPrefix(outcome, "committed")
			if outcome != "open" {
				resp, err := broker.EndTxn(&sarama.EndTxnRequest{
					TransactionalID: o.Name, ProducerID: p.ID, ProducerEpoch: p.Epoch, TransactionResult: commit,
				})
				if err != nil || resp.Err != sarama.ErrNoError {
					t.Fatal(resp, err)
				}
			}
			if commit {
				wantCheckpoint, wantRows, wantWarnings = 2, 1, 0
			}
			if outcome == "committed, and a load failed" {
				_, _, err := second.Coordinator().TakeOver(ctx)
				noError(t, err)
			}

			c, err := second.Load(ctx)
			wantNumber(t, c, err, wantCheckpoint)
			for partition := range int32(2) {
				r := kafkaread.Reader{Topic: rows, Partition: partition, LeaderEpoch: -1}
				if got, _, err := r.Committed(broker.Fetch); err != nil || len(got) != wantRows {
					t.Errorf("partition %d shows %d rows (%v), want %d", partition, len(got), err, wantRows)
				}
			}
			if len(log.got) != wantWarnings {
				t.Errorf("got %d warnings, want %d", len(log.got), wantWarnings)
			}
			noError(t, second.Save(ctx, numbered(o.Name, 3)))
			c, err = second.Load(ctx)
			wantNumber(t, c, err, 3)
		})
	}
	for _, how := range []string{"at the next start", "after a start that failed", "without the Read ACL"} {
		t.Run("only rows lack the marker, "+how, func(t *testing.T) { loadWithHiddenRow(t, k, broker, how) })
	}
}

func loadWithHiddenRow(t *testing.T, k *sandbox.Kafka, broker *sarama.Broker, how string) {
	ctx, rows, o := t.Context(), k.NewTopic(t, 1, nil), options(k, unique())
	o.Timeout, o.RowTopics = 2*time.Minute, func(topic string) bool { return topic == rows }
	first := open(t, o)
	noError(t, first.Save(ctx, numbered(o.Name, 1)))
	id := first.Coordinator()
	p, err := id.Abort(ctx)
	noError(t, err)
	noError(t, id.Add(ctx, map[string][]int32{o.Topic: {0}}))
	appendRecord(t, broker, o.Name, p, rows, 0, []byte("without a marker"))
	appendRecord(t, broker, o.Name, p, o.Topic, 0, value(t, o.Name, 2))
	noError(t, id.Commit(ctx))

	switch how {
	case "after a start that failed":
		_, _, err := open(t, o).Coordinator().TakeOver(ctx)
		noError(t, err)
	case "without the Read ACL":
		noError(t, k.Grant(
			sandbox.ACL{User: "relay", Resource: "topic", Name: rows, Operation: sarama.AclOperationWrite},
			sandbox.ACL{User: "relay", Resource: "topic", Name: o.Topic, Operation: sarama.AclOperationAll},
			sandbox.ACL{User: "relay", Resource: "transactional-id", Name: o.Name, Operation: sarama.AclOperationWrite},
		))
		o.Brokers = k.ListenerAddrs("LOGIN")
		o.Conn.SASL.Mechanism, o.Conn.SASL.User = "plain", "relay"
		o.Conn.SASL.Secret = func(context.Context) (string, error) { return "secret", nil }
	}
	c, err := open(t, o).Load(ctx)
	wantNumber(t, c, err, 2)
	r := kafkaread.Reader{Topic: rows, LeaderEpoch: -1}
	if got, _, err := r.Committed(broker.Fetch); err != nil || len(got) != 1 {
		t.Errorf("consumers see %d rows (%v), want 1", len(got), err)
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// appendRecord writes a producer epoch's first record to a partition.
func appendRecord(t *testing.T, b *sarama.Broker, id string, p txn.Producer, topic string, partition int32, v []byte) {
	t.Helper()
	req := &sarama.ProduceRequest{Version: 8, TransactionalID: &id, RequiredAcks: sarama.WaitForAll, Timeout: 30_000}
	now := time.Now()
	req.AddBatch(topic, partition, &sarama.RecordBatch{
		Version: 2, FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: p.ID, ProducerEpoch: p.Epoch, IsTransactional: true,
		Records: []*sarama.Record{{Key: kafkastore.Key(id), Value: v}},
	})
	resp, err := b.Produce(req)
	noError(t, err)
	if code := resp.GetBlock(topic, partition).Err; code != sarama.ErrNoError {
		t.Fatal(code)
	}
}
