package app

import (
	"context"
	"errors"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/config"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// standbyProbe returns a check that this instance can use Kafka and the checkpoint store. It writes and fences nothing.
func standbyProbe(cfg *config.Config, rules *router.Router) func(context.Context) error {
	var topics []string
	for _, use := range rules.Topics() {
		if use.Topic != "" {
			topics = append(topics, use.Topic)
		}
	}
	return func(ctx context.Context) error {
		if err := kafka.Probe(ctx, KafkaOptions(cfg), topics); err != nil {
			return err
		}
		if topic := CheckpointTopic(cfg); topic != nil { // reading the whole topic at every probe would cost too much
			found, err := kafkastore.Inspect(ctx, *topic)
			if err != nil {
				return err
			}
			return errors.Join(found.Topic, found.ID)
		}
		if _, err := ReadCheckpoint(ctx, cfg); !errors.Is(err, checkpoint.ErrNotFound) {
			return err
		}
		return nil
	}
}
