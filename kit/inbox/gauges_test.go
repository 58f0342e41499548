package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/inbox"
)

type countingDialer struct{ dials atomic.Int64 }

func (d *countingDialer) Dial(network, addr string) (net.Conn, error) {
	d.dials.Add(1)
	return net.Dial(network, addr)
}

func TestGaugesOfARunningConsumerOpenNoConnections(t *testing.T) {
	t.Parallel()
	f, dialer := newFixture(t, "good", "bad"), new(countingDialer)
	f.DeadLetterTopic = sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	f.Kafka.Net.Proxy.Enable, f.Kafka.Net.Proxy.Dialer = true, dialer
	f.failOn("bad", 1000, errors.New("the handler fails"))
	c := f.consumer()
	stop := kittest.Go(t, c.Run)
	f.await(inbox.DeadLettered, 1)

	const want = "lag 0, 1 dead letter, <nil>"
	readGauges := func() string {
		lag, lagErr := c.Lag()
		letters, _, err := c.DeadLetters(t.Context())
		return fmt.Sprintf("lag %d, %d dead letter, %v", lag, letters, errors.Join(lagErr, err))
	}
	kittest.Await(t, want, readGauges)

	before := dialer.dials.Load()
	for range 3 {
		kittest.Equal(t, readGauges(), want)
	}
	kittest.Equal(t, dialer.dials.Load()-before, 0)

	stop()
	kittest.Equal(t, readGauges(), want)
}

//tier:long
func TestCountingAFloodOfDeadLettersStopsAtALimit(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "bad")
	f.DeadLetterTopic = sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	f.failOn("bad", 1000, errors.New("the handler fails"))
	stop := f.start()
	f.await(inbox.DeadLettered, 1)
	stop()

	// Copies of that dead letter are quicker to make than more failures.
	consumer, err := sarama.NewConsumer(f.Brokers, sarama.NewConfig())
	kittest.Must(t, err)
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(f.DeadLetterTopic, 0, sarama.OffsetOldest)
	kittest.Must(t, err)
	defer partition.Close()
	letter := <-partition.Messages()

	copies := make([]*sarama.ProducerMessage, 1200)
	for i := range copies {
		copies[i] = &sarama.ProducerMessage{Value: sarama.ByteEncoder(letter.Value)}
		for _, header := range letter.Headers {
			copies[i].Headers = append(copies[i].Headers, *header)
		}
	}
	kittest.Produce(t, f.DeadLetterTopic, copies...)

	for ctx, want := range map[context.Context]int64{t.Context(): 1201, nearDeadline{t.Context()}: 1000} {
		count, oldest, err := f.consumer().DeadLetters(ctx)
		kittest.Must(t, err)
		kittest.Equal(t, count, want)
		kittest.Equal(t, oldest > 0, true)
	}
}

// nearDeadline is a context whose deadline is always a moment away, but which does not end.
type nearDeadline struct{ context.Context }

func (nearDeadline) Deadline() (time.Time, bool) { return time.Now(), true }
