//tier:long

package publisher_test

import (
	"errors"
	"hash/crc32"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/problem/loss"
)

// A fake plays a broker that rejects the sequence of a producer that it has forgotten, as older Redpanda does.
func TestAForgottenProducerIsNoLossInATransaction(t *testing.T) {
	t.Parallel()
	const acknowledged = 5
	ours := func(*kmsg.RecordBatch) {}
	for name, c := range map[string]struct {
		oldest int64
		code   int16                   // of the fetch
		batch  func(*kmsg.RecordBatch) // changes the acknowledged batch; nil leaves the fetch to the cluster
		lost   bool
	}{
		"the batch is there":           {},
		"the batch has expired":        {oldest: acknowledged, code: kerr.OffsetOutOfRange.Code, batch: ours},
		"the partition is shorter":     {code: kerr.OffsetOutOfRange.Code, batch: ours, lost: true},
		"the user may not read":        {code: kerr.TopicAuthorizationFailed.Code, batch: ours, lost: true},
		"another producer has written": {batch: func(b *kmsg.RecordBatch) { b.ProducerID++ }, lost: true},
		"a marker has the offset":      {batch: func(b *kmsg.RecordBatch) { b.Attributes |= controlBatch }, lost: true},
		"an equal batch is there":      {batch: ours},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t", "checkpoints"))
			var mu sync.Mutex
			var losses []loss.Reason
			x := startTransactor(t, brokers, "checkpoints", "id", func(o *setup, _ *txn.Options) {
				o.Lost = func(l loss.Loss) {
					mu.Lock()
					defer mu.Unlock()
					losses = append(losses, l.Reason)
				}
			})
			x.publish("t", 0, acknowledged)
			x.cut()
			x.commit()

			if c.batch != nil {
				batch := kmsg.RecordBatch{
					Magic: 2, LastOffsetDelta: acknowledged - 1, ProducerID: x.coordinator.Producer().ID,
				}
				c.batch(&batch)
				serveLog(cluster, c.oldest, c.code, batch)
			}
			cluster.ControlKey(kmsg.Produce.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				p := kmsg.NewProduceResponseTopicPartition()
				p.ErrorCode = kerr.OutOfOrderSequenceNumber.Code
				resp := req.ResponseKind().(*kmsg.ProduceResponse)
				resp.Topics = []kmsg.ProduceResponseTopic{{Topic: "t", Partitions: []kmsg.ProduceResponseTopicPartition{p}}}
				return resp, nil, true
			})
			x.publish("t", acknowledged, acknowledged+1)
			x.p.Flush()
			select {
			case err := <-x.ended:
				if !errors.Is(err, txn.ErrAborted) {
					t.Errorf("the publisher ends with %v", err)
				}
			case <-time.After(patience):
				t.Fatal("the transaction does not fail")
			}
			var want []loss.Reason
			if c.lost {
				want = []loss.Reason{loss.KafkaTruncated}
			}
			mu.Lock()
			defer mu.Unlock()
			if !slices.Equal(losses, want) {
				t.Errorf("got the possible losses %q, want %q", losses, want)
			}
		})
	}
}

const controlBatch = 1 << 5

// serveLog makes the cluster report the oldest offset of topic t, and respond to a fetch with a code or the batch.
func serveLog(cluster *kfake.Cluster, oldest int64, code int16, batch kmsg.RecordBatch) {
	cluster.ControlKey(kmsg.ListOffsets.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		const newest = -1
		if req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0].Timestamp == newest {
			return nil, nil, false
		}
		p := kmsg.NewListOffsetsResponseTopicPartition()
		p.Offset = oldest
		resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
		resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsResponseTopicPartition{p}}}
		return resp, nil, true
	})
	cluster.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		p := kmsg.NewFetchResponseTopicPartition()
		if p.ErrorCode = code; code == 0 {
			p.RecordBatches = sealed(batch)
		}
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		resp.Topics = []kmsg.FetchResponseTopic{{Topic: "t", Partitions: []kmsg.FetchResponseTopicPartition{p}}}
		return resp, nil, true
	})
}

// sealed encodes a batch with one record, its length and its checksum.
func sealed(batch kmsg.RecordBatch) []byte {
	const afterLength, afterChecksum = 12, 21
	r := kmsg.Record{OffsetDelta: batch.LastOffsetDelta}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	batch.NumRecords, batch.Records = 1, r.AppendTo(nil)
	encoded := batch.AppendTo(nil)
	batch.Length = int32(len(encoded) - afterLength)
	batch.CRC = int32(crc32.Checksum(encoded[afterChecksum:], crc32.MakeTable(crc32.Castagnoli)))
	return batch.AppendTo(nil)
}
