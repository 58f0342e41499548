package app

import (
	"log/slog"
	"slices"

	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/config"
	"outbox-relay/router"
)

// kafkaStoreOptions are for the topic of the checkpoint; the log may be nil.
func kafkaStoreOptions(cfg *config.Config, log *slog.Logger) kafkastore.Options {
	return kafkastore.Options{
		Name: cfg.Name, Topic: cfg.Checkpoint.Topic, Brokers: cfg.Kafka.Brokers, Conn: kafkaConn(cfg), Logger: log,
		TransactionTimeout: cfg.Kafka.TransactionTimeout, Compression: cfg.Kafka.Compression, RowTopics: rowTopics(cfg),
	}
}

// rowTopics matches the topics of rows and dead letters. It is nil unless they share the checkpoint's transactions.
func rowTopics(cfg *config.Config) func(string) bool {
	if cfg.Kafka.Delivery != config.DeliveryExactlyOnce {
		return nil
	}
	rules, err := router.New(routes(cfg))
	if err != nil { // whoever runs the rules reports it
		return func(string) bool { return true }
	}
	uses, letters := rules.Topics(), poisonTopics(cfg, func(config.Poison) bool { return true })
	return func(topic string) bool {
		matches := func(u router.TopicUse) bool { return u.Topic == topic || u.Topic == "" && u.Matches(topic) }
		return slices.Contains(letters, topic) || slices.ContainsFunc(uses, matches)
	}
}

// CheckpointTopic is nil where the checkpoint is not in Kafka.
func CheckpointTopic(cfg *config.Config) *kafkastore.Options {
	if cfg.Checkpoint.Store != config.StoreKafka {
		return nil
	}
	o := kafkaStoreOptions(cfg, nil)
	o.Timeout = readTimeout / 2
	return &o
}
