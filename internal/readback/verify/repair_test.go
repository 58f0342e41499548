//tier:long

package verify

import (
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

// racingPublisher lets another producer write just before each record.
type racingPublisher struct {
	*republish.Publisher

	before func()
}

func (p racingPublisher) Publish(rec *router.Record) error {
	p.before()
	return p.Publisher.Publish(rec)
}

func TestANewerValueThatRacesWithARepairStaysLast(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, broker := t.Context(), sandbox.SharedKafka(t)
	name, o := broker.NewTopic(t, 1, nil), publisher.Options{Brokers: broker.Addrs()}
	cluster, err := kafkaread.Connect(ctx, o.Brokers, conn.Options{ClientID: "test"})
	must(err)
	defer cluster.Close()
	start := func() *republish.Publisher {
		p, err := republish.StartPublisher(ctx, o)
		must(err)
		t.Cleanup(p.Close)
		return p
	}
	record := func(key, value string) *router.Record {
		return &router.Record{Topic: name, Key: []byte(key), Value: []byte(value), TimestampMillis: time.Now().UnixMilli()}
	}
	other, racing := start(), []*router.Record{record("a", "new"), record("b", "new"), record("b", "newest")}
	race := func() {
		if len(racing) > 0 {
			must(other.Publish(racing[0]))
			must(other.Drain())
			racing = racing[1:]
		}
	}
	race()

	r := (&Verifier{Rows: new(outboxread.Reader), Cluster: cluster, Kafka: o}).newRun(Request{})
	r.topics.add(name, &topic{Partitions: 1, name: name, partitions: make([]partition, 1)})
	guard := r.newKeyGuard()
	guard.publisher = racingPublisher{start(), race}
	for _, rec := range []*router.Record{record("a", "old"), record("b", "old")} {
		key := r.builder.hasher.entryOf(rec).key
		guard.hasNewRecord[key] = false
		must(guard.publish(ctx, rec, key))
	}
	var got []string
	must(cluster.Read(ctx, name, 0, 0, r.topics.list[0].partitions[0].end, func(m *sarama.ConsumerMessage) error {
		got = append(got, string(m.Key)+"="+string(m.Value))
		return nil
	}))
	if want := "a=new b=new b=old b=newest b=new b=newest"; strings.Join(got, " ") != want {
		t.Errorf("the topic holds %q, want %q", got, want)
	}
}
