package setup

import (
	"context"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem"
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
	existing, err := publisher.ListTopics(ctx, KafkaOptions(cfg))
	if err != nil || slices.ContainsFunc(candidates, func(t string) bool { return slices.Contains(existing, t) }) {
		return ""
	}
	return topic
}

// DeadLetterACLs implements relay.DeadLetterTopics.MissingACLs. "config grants" prints these only for the policy
// dead_letter.
func DeadLetterACLs(ctx context.Context, cfg *config.Config, rule int) (grants problem.Steps, unwritable bool) {
	topic := PoisonOfRule(cfg, rule).Topic
	grants, denied, _ := missingACLs(ctx, cfg, []string{topic}, deadletter.Group(cfg.Name))

	// Without its rule, the row may go to another topic.
	certain := rule >= 0 || len(adminRelay(cfg).DeadLetterTopics) == 1
	return grants, certain && denied[topic].Has(admin.Write)
}
