package setup

import (
	"context"
	"slices"

	"outbox-relay/config"
	"outbox-relay/relay/kafka"
)

// MissingPoisonTopic implements relay.Options.MissingPoisonTopic.
func MissingPoisonTopic(ctx context.Context, cfg *config.Config, rule int) string {
	if create := cfg.Kafka.CreateTopics; create.Enabled || create.ByBroker {
		return ""
	}
	topic := PoisonOfRule(cfg, rule).Topic
	candidates := []string{topic}
	if rule < 0 {
		candidates = PoisonTopics(cfg, func(config.Poison) bool { return true })
	}
	existing, err := kafka.ListTopics(ctx, KafkaOptions(cfg))
	if err != nil || slices.ContainsFunc(candidates, func(t string) bool { return slices.Contains(existing, t) }) {
		return ""
	}
	return topic
}
