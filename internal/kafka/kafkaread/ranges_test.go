package kafkaread

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/pace"
	"outbox-relay/internal/testkit/sandbox"
)

// fill writes transactions of two producers at once, in each codec, and aborts some.
func fill(t *testing.T, brokers []string, topics []string) {
	t.Helper()
	random := rand.New(rand.NewPCG(1, 2))
	some := func() []byte {
		return [][]byte{nil, {}, []byte("é"), []byte(strings.Repeat("long ", 8000))}[random.IntN(4)]
	}
	for _, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	} {
		var producers [2]*kgo.Client
		for i := range producers {
			var err error
			producers[i], err = kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ProducerBatchCompression(codec),
				kgo.TransactionalID(fmt.Sprint(topics[0], i)), kgo.RecordPartitioner(kgo.ManualPartitioner()))
			sandbox.Require(t, err)
		}
		for round := range 2 {
			for _, p := range producers {
				sandbox.Require(t, p.BeginTransaction())
				var records []*kgo.Record
				for n := range 40 {
					r := &kgo.Record{Topic: topics[n%2], Partition: random.Int32N(2), Key: some(), Value: some()}
					for range random.IntN(3) {
						r.Headers = append(r.Headers, kgo.RecordHeader{Key: fmt.Sprint("h", n), Value: some()})
					}
					records = append(records, r)
				}
				sandbox.Require(t, p.ProduceSync(t.Context(), records...).FirstErr())
			}
			for i, p := range producers {
				sandbox.Require(t, p.EndTransaction(t.Context(), kgo.TransactionEndTry(i == round)))
			}
		}
		for _, p := range producers {
			p.Close()
		}
	}
}

func textOf(m *sarama.ConsumerMessage) string {
	show := func(b []byte) string { return fmt.Sprintf("%t %d %.9q", b == nil, len(b), b) }
	text := fmt.Sprint(m.Topic, m.Partition, m.Offset, m.Timestamp.UnixMilli(), show(m.Key), show(m.Value))
	for _, h := range m.Headers {
		text += show(h.Key) + show(h.Value)
	}
	return text
}

//tier:long
func TestRecordsDecodedInPlaceEqualThoseOfSarama(t *testing.T) {
	t.Parallel()
	ctx, kafka := t.Context(), sandbox.SharedKafka(t)
	topics := []string{
		kafka.NewTopic(t, 2, map[string]string{"max.message.bytes": "8000000"}),
		kafka.NewTopic(t, 2, map[string]string{"max.message.bytes": "8000000", "message.timestamp.type": "LogAppendTime"}),
	}
	fill(t, kafka.Addrs(), topics)
	c, err := Connect(ctx, kafka.Addrs(), conn.Options{ClientID: "test"})
	sandbox.Require(t, err)
	defer c.Close()

	var want, got []string
	into := func(list *[]string) Visit {
		return func(m *sarama.ConsumerMessage) error {
			*list = append(*list, textOf(m))
			return nil
		}
	}
	ranges := map[string][]Range{}
	for _, topic := range topics {
		ends, err := c.Offsets(ctx, topic, 2, sarama.OffsetNewest)
		sandbox.Require(t, err)
		for n, end := range ends {
			ranges[topic] = append(ranges[topic], Range{From: 3, End: end - 5}) // within batches
			sandbox.Require(t, c.Read(ctx, topic, int32(n), 3, end-5, into(&want)))
		}
	}
	_, err = c.ReadTopics(ctx, ranges, into(&got)) // without finish, which would use sarama
	sandbox.Require(t, err)
	slices.Sort(want)
	slices.Sort(got)
	if len(want) < 300 || len(want) > 400 || !slices.Equal(got, want) {
		t.Errorf("%d records differ from sarama's %d, of 400 that were committed", len(got), len(want))
	}

	// A paced read asks for less than many of these batches need.
	var pacer pace.Pacer
	pacer.Until(time.Now().Add(time.Hour))
	got = nil
	_, err = c.ReadTopics(pace.NewContext(ctx, &pacer), ranges, into(&got))
	sandbox.Require(t, err)
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("the %d records of a paced read differ from sarama's %d", len(got), len(want))
	}

	// The first of two readers sizes its requests by now. The second cannot fetch at all.
	share := NewShare(t.TempDir(), time.Hour)
	share.Expect("first", topics)
	share.Expect("second", topics)
	for _, parts := range ranges {
		for n := range parts {
			parts[n].Shared = share.Since(time.Now())
		}
	}
	for _, reader := range []string{"first", "second"} {
		got = nil
		_, err = c.ReadTopics(ctx, ranges, into(&got))
		sandbox.Require(t, err)
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("the %s reader of a share has %d records, which differ from sarama's %d", reader, len(got), len(want))
		}
		c.closeLinks()
		c.oldFetch.Store(kafka.Addrs()[0], true)
	}
}
