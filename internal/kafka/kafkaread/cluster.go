package kafkaread

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
)

const (
	// patience is how long a request is retried, and how long an open transaction is waited for.
	patience = 20 * time.Second
	// scanBytes is small because decoded records take up to a hundred times their compressed size.
	scanBytes = 128 << 10
)

// ErrOpenTransaction means that the rest of a partition cannot be read yet.
var ErrOpenTransaction = errors.New("an open Kafka transaction hides the records after it")

// Cluster reads topics without a consumer group, and creates none. Its methods block for the network.
type Cluster struct {
	client  sarama.Client
	o       conn.Options
	brokers []string
	life    context.Context // of the connections

	mu    sync.Mutex
	links map[string]*conn.Link // idle ones, by address; see roundTrip

	oldFetch sync.Map // its keys are the addresses of the brokers that lack fetchVersion
	sizes    sizes
}

// Connect opens a Cluster, whose connections end with ctx.
func Connect(ctx context.Context, brokers []string, o conn.Options) (*Cluster, error) {
	conf, err := o.Sarama(ctx, patience)
	if err != nil {
		return nil, err
	}
	conf.Metadata.AllowAutoTopicCreation = false
	conf.Metadata.Retry.Max = 0 // sarama would wait for each topic that does not exist
	conf.Net.Proxy.Dialer = conn.Dialer(ctx, &o)
	client, err := conn.WhileBusy(ctx, func() (sarama.Client, error) {
		client, err := conn.NewClient(brokers, conf)
		if err != nil {
			return nil, explain(ctx, &o, conf, brokers, err)
		}
		return client, nil
	})
	if err != nil {
		return nil, err
	}
	return &Cluster{client: client, o: o, brokers: brokers, life: ctx, links: map[string]*conn.Link{}}, nil
}

// explain returns why sarama's client could not connect. The client can lose the cause, which a link of our own shows.
func explain(ctx context.Context, o *conn.Options, conf *sarama.Config, brokers []string, err error) error {
	explained := o.ExplainClient(conf, strings.Join(brokers, ","), err)
	if explained.Cause != "other" || len(brokers) == 0 {
		return explained
	}
	link, err := conn.Dial(ctx, o, brokers[0], patience, nil)
	if err != nil {
		return err
	}
	link.Close()
	return explained
}

// Close closes the connections.
func (c *Cluster) Close() error {
	c.closeLinks()
	return c.client.Close()
}

var errNewPassword = errors.New("the password has changed")

// Refresh looks up the brokers and all topics again. It fails once the password has changed, because further
// connections of this Cluster would log in with the old one.
func (c *Cluster) Refresh(ctx context.Context) error {
	now, err := c.o.Sarama(ctx, patience)
	if err != nil {
		return err
	}
	if now.Net.SASL.Password != c.client.Config().Net.SASL.Password {
		return errNewPassword
	}
	return c.client.RefreshMetadata()
}

// Topics lists the topics that the user may see.
func (c *Cluster) Topics() ([]string, error) { return c.client.Topics() }

// deniedError is about a topic that the user may not read. Its text leaves the command to lists that show steps.
type deniedError struct {
	topic string
	cause error
	allow problem.Steps
}

func (e *deniedError) Error() string {
	return fmt.Sprintf("topic %s: %v; allow Describe, DescribeConfigs and Read on that topic", e.topic, e.cause)
}

func (e *deniedError) Unwrap() error { return e.cause }

// Advice implements problem.Adviser.
func (e *deniedError) Advice() problem.Steps { return e.allow }

// retry repeats a request about a topic, for example while its leader moves.
func (c *Cluster) retry(ctx context.Context, topic string, request func() error) error {
	deadline := time.Now().Add(patience)
	for failures := 1; ctx.Err() == nil; failures++ {
		err := request()
		if code, ok := errors.AsType[sarama.KError](err); ok && err.Error() == topic+": "+code.Error() {
			err = code // a metadata refresh has named the topic already
		}
		switch {
		case err == nil:
			return nil
		case errors.Is(err, sarama.ErrTopicAuthorizationFailed):
			return &deniedError{topic: topic, cause: err, allow: c.o.Commands(c.brokers).AllowSteps(topic, admin.Read)}
		case errors.Is(err, sarama.ErrOffsetOutOfRange), errors.Is(err, sarama.ErrUnsupportedVersion),
			time.Now().After(deadline):
			return fmt.Errorf("topic %s: %w", topic, err)
		}
		_ = backoff.Sleep(ctx, backoff.Delay(failures, 50*time.Millisecond, time.Second))
		_ = c.client.RefreshMetadata(topic) // the next attempt reports a failure
	}
	return ctx.Err()
}

// onLeader is retry for a request to the leader of a partition.
func (c *Cluster) onLeader(ctx context.Context, topic string, partition int32, ask func(*sarama.Broker) error) error {
	return c.retry(ctx, topic, func() error {
		broker, err := c.client.Leader(topic, partition)
		if err != nil {
			return err
		}
		if err = ask(broker); err != nil {
			broker.Close() // a late response would be matched to the next request
		}
		return err
	})
}

// Topic is the size of a topic and the ways in which it loses records.
type Topic struct {
	Partitions int32         // 0 if it does not exist
	Retention  time.Duration // 0 if records do not expire with age
	SizeLimit  bool          // records expire when a partition is full
	Compacted  bool
	MaxMessage int // bytes of a compressed batch; 0 if unknown
	// TombstoneRetention is how long compaction keeps a null value.
	TombstoneRetention time.Duration
}

// Partitions returns the current number of partitions, 0 if the topic does not exist.
func (c *Cluster) Partitions(ctx context.Context, topic string) (int32, error) {
	var partitions []int32
	err := c.retry(ctx, topic, func() error {
		err := c.client.RefreshMetadata(topic)
		if err == nil {
			partitions, err = c.client.Partitions(topic)
		}
		if errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
			return nil
		}
		return err
	})
	return int32(len(partitions)), err
}

// Describe looks up a topic.
func (c *Cluster) Describe(ctx context.Context, name string) (t Topic, err error) {
	t.Partitions, err = c.Partitions(ctx, name)
	if t.Partitions == 0 {
		return t, err
	}
	err = c.onLeader(ctx, name, 0, func(b *sarama.Broker) error {
		resp, err := b.DescribeConfigs(describeConfigs(name))
		switch {
		case err != nil:
			return err
		case len(resp.Resources) != 1:
			return sarama.ErrIncompleteResponse
		case resp.Resources[0].ErrorCode != 0:
			return sarama.KError(resp.Resources[0].ErrorCode)
		}
		t = topicOf(t.Partitions, resp.Resources[0])
		return nil
	})
	return t, err
}

// Offset returns the first offset whose timestamp is at least millis, or -1. It also takes sarama.OffsetOldest and
// sarama.OffsetNewest.
func (c *Cluster) Offset(ctx context.Context, topic string, partition int32, millis int64) (offset int64, err error) {
	// After an error, onLeader closes the connection, which may lead to the wrong broker. GetOffset would keep it.
	err = c.onLeader(ctx, topic, partition, func(*sarama.Broker) (err error) {
		offset, err = c.client.GetOffset(topic, partition, millis)
		return err
	})
	return offset, err
}

// Read visits the committed records with from <= offset < end. It continues after records that expire meanwhile.
func (c *Cluster) Read(
	ctx context.Context, topic string, partition int32, from, end int64, visit func(*sarama.ConsumerMessage) error,
) error {
	return c.readRange(ctx, topic, partition, Range{From: from, End: end}, visit)
}

func (c *Cluster) readRange(ctx context.Context, topic string, partition int32, part Range, visit Visit) error {
	fetch := func(ctx context.Context, out chan<- []*sarama.ConsumerMessage) error {
		r := &Reader{Topic: topic, Partition: partition, LeaderEpoch: -1, Next: part.From, part: part, limit: scanBytes}
		return c.fetchUntil(ctx, r, part.End, out)
	}
	return visitFetched(ctx, fetch, func(m *sarama.ConsumerMessage) error {
		if m.Offset >= part.End {
			return nil
		}
		return visit(m)
	})
}

// visitFetched visits the records of one fetch while the next one runs.
func visitFetched(
	ctx context.Context, fetch func(context.Context, chan<- []*sarama.ConsumerMessage) error,
	visit func(*sarama.ConsumerMessage) error,
) error {
	group, ctx := errgroup.WithContext(ctx)
	fetched := make(chan []*sarama.ConsumerMessage)
	group.Go(func() error {
		defer close(fetched)
		return fetch(ctx, fetched)
	})
	group.Go(func() error {
		for messages := range fetched {
			for _, m := range messages {
				if err := visit(m); err != nil {
					return err
				}
			}
		}
		return nil
	})
	return group.Wait()
}

func (c *Cluster) fetchUntil(ctx context.Context, r *Reader, end int64, out chan<- []*sarama.ConsumerMessage) error {
	topic, partition := r.Topic, r.Partition
	for moved := time.Now(); r.Next < end; {
		var messages []*sarama.ConsumerMessage
		var stable int64
		before := r.Next
		err := c.onLeader(ctx, topic, partition, func(b *sarama.Broker) (err error) {
			r.Next = before
			messages, stable, err = r.Committed(b.Fetch)
			return err
		})
		if errors.Is(err, sarama.ErrOffsetOutOfRange) {
			if oldest, _ := c.Offset(ctx, topic, partition, sarama.OffsetOldest); oldest > r.Next {
				r.Next, err = oldest, nil
			}
		}
		select {
		case out <- messages:
		case <-ctx.Done():
			return ctx.Err()
		}
		switch {
		case err != nil:
			return err
		case r.Next > before:
			moved = time.Now()
		case time.Since(moved) < patience:
		case r.Next >= stable:
			return fmt.Errorf("topic %s, partition %d, offset %d: %w", topic, partition, stable, ErrOpenTransaction)
		default:
			return fmt.Errorf("topic %s, partition %d: the broker returns no records at offset %d", topic, partition, r.Next)
		}
	}
	return nil
}
