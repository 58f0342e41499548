package kafkaread_test

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/kafkaread"
)

// batch encodes a batch that covers the offsets first to last, with one record for each value.
func batch(first, last int64, values ...string) []byte {
	b := kmsg.RecordBatch{FirstOffset: first, Magic: 2, LastOffsetDelta: int32(last - first), ProducerID: -1}
	for _, v := range values {
		r := kmsg.Record{OffsetDelta: b.NumRecords, Value: []byte(v)}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
		b.NumRecords++
	}
	const lengthEnd, crcAt, crcEnd = 12, 17, 21
	b.Length = int32(len(b.AppendTo(nil)) - lengthEnd)
	raw := b.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[crcAt:], crc32.Checksum(raw[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
	return raw
}

// respond returns a Fetch whose response passes through sarama's decoder.
func respond(t *testing.T, partition kmsg.FetchResponseTopicPartition) kafkaread.Fetch {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	cluster.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		resp := r.ResponseKind().(*kmsg.FetchResponse)
		resp.Topics = []kmsg.FetchResponseTopic{{Topic: "t", Partitions: []kmsg.FetchResponseTopicPartition{partition}}}
		return resp, nil, true
	})
	b := sarama.NewBroker(cluster.ListenAddrs()[0])
	if err := b.Open(sarama.NewConfig()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
	return b.Fetch
}

func TestReaderAdvancesOnlyOverWhatItReceived(t *testing.T) {
	t.Parallel()
	const unbounded = math.MaxInt64
	cut := batch(8, 9, "cut", "off")
	cut = cut[:len(cut)-3]
	for name, test := range map[string]struct {
		batches              []byte
		stable, end          int64
		wantNext, wantStable int64
		want                 []string
	}{
		"empty response":              {nil, 10, 10, 5, unbounded, nil},
		"empty, with offsets of -1":   {nil, -1, -1, 5, unbounded, nil},
		"empty, with offsets of 0":    {nil, 0, 0, 5, unbounded, nil},
		"open transaction":            {nil, 5, 10, 5, 5, nil},
		"batch emptied by compaction": {batch(5, 7), 10, 10, 8, unbounded, nil},
		"batch that begins earlier":   {batch(4, 6, "a", "b", "c"), 10, 10, 7, unbounded, []string{"b", "c"}},
		"partial batch":               {cut, 10, 10, 5, unbounded, nil},
		"whole and partial batch":     {append(batch(5, 7, "a"), cut...), 10, 10, 8, unbounded, []string{"a"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := kafkaread.Reader{Topic: "t", LeaderEpoch: -1, Next: 5}
			messages, stable, err := r.Committed(respond(t, kmsg.FetchResponseTopicPartition{
				RecordBatches: append([]byte{}, test.batches...), LastStableOffset: test.stable, HighWatermark: test.end,
			}))
			var got []string
			for _, m := range messages {
				got = append(got, string(m.Value))
			}
			if err != nil || r.Next != test.wantNext || stable != test.wantStable || !slices.Equal(got, test.want) {
				t.Errorf("got %q, next %d, stable %d, error %v; want %q, %d, %d",
					got, r.Next, stable, err, test.want, test.wantNext, test.wantStable)
			}
		})
	}
}
