package inbox

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/kit/internal/delay"
)

// Run consumes until ctx ends, then commits its offsets and leaves the group. It logs outages of Kafka and MySQL and
// missing topics, and retries without limit. It returns an error only if sarama refuses the configuration.
func (c *Consumer) Run(ctx context.Context) error {
	for {
		err := c.consume(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if _, invalid := errors.AsType[sarama.ConfigurationError](err); invalid {
			return err
		}
		c.log.Warn("cannot consume from Kafka; retrying", "error", err)
		if delay.Sleep(ctx, time.Second) != nil {
			return nil
		}
	}
}

func (c *Consumer) consume(ctx context.Context) error {
	client, err := sarama.NewClient(c.config.Brokers, c.config.Kafka)
	if err != nil {
		return err
	}
	defer client.Close()
	for _, topic := range c.config.allTopics() {
		if _, err := client.Partitions(topic); err != nil {
			return fmt.Errorf("topic %s: %w", topic, err)
		}
	}

	c.running.Store(&client)
	defer c.running.CompareAndSwap(&client, nil)

	producer, err := sarama.NewSyncProducerFromClient(client)
	if err != nil {
		return err
	}
	defer producer.Close()
	// The group has its own connections, so that forwarded records do not queue behind fetches and joins.
	group, err := sarama.NewConsumerGroup(c.config.Brokers, c.config.Name, c.config.Kafka)
	if err != nil {
		return err
	}
	var logging sync.WaitGroup
	defer logging.Wait()
	defer group.Close()
	logging.Go(func() {
		for err := range group.Errors() {
			c.log.Warn("consumer group error", "error", err)
		}
	})
	for err == nil && ctx.Err() == nil {
		err = group.Consume(ctx, c.config.subscriptions(), member{c, client, producer})
	}
	return err
}

// member handles the partitions that the group assigns to this process.
type member struct {
	*Consumer
	client   sarama.Client
	producer sarama.SyncProducer
}

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }
