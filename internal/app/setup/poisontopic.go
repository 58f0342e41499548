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

// PoisonTopicCheck implements relay.DeadLetterTopics for one source.
type PoisonTopicCheck struct{ Config *config.Config }

// MissingTopic returns a rule's dead-letter topic if it is known not to exist and would not be created, or else "".
func (d PoisonTopicCheck) MissingTopic(ctx context.Context, rule int) string {
	cfg := d.Config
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

// MissingACLs returns the steps that grant what a rule's dead letters lack. "config grants" prints these only for the
// policy dead_letter.
func (d PoisonTopicCheck) MissingACLs(ctx context.Context, rule int) (grants problem.Steps, unwritable bool) {
	cfg := d.Config
	topic := PoisonOfRule(cfg, rule).Topic
	grants, denied, _ := missingACLs(ctx, cfg, []string{topic}, deadletter.Group(cfg.Name))

	// Without its rule, the row may go to another topic.
	certain := rule >= 0 || len(adminRelay(cfg).DeadLetterTopics) == 1
	return grants, certain && denied[topic].Has(admin.Write)
}
