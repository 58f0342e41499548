package setup

import (
	"context"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/permission"
	"outbox-relay/internal/problem"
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

// DeadLetterACLs implements wiring.Relay.DeadLetterACLs. "config grants" prints these only for the policy dead_letter.
func DeadLetterACLs(ctx context.Context, cfg *config.Config, rule int) (grants problem.Steps, unwritable bool) {
	asker, err := permission.Connect(ctx, KafkaConn(cfg))
	if err != nil {
		return nil, false
	}
	defer asker.Close()
	topic := PoisonOfRule(cfg, rule).Topic
	denied, _ := asker.Topics([]string{topic}) // after an error, nothing is known to be denied

	var needed []admin.ACL
	for _, a := range aclsWith(cfg, append(DeadLetterTopics(cfg), topic)) {
		needed = append(needed, admin.ACL(a))
	}
	commands := KafkaCommands(cfg)
	commands.Needs = func() []admin.ACL { return needed } // with IAM, each command sets the whole policy

	if denied[topic].Has(admin.Write) || denied[topic].Has(admin.Read) {
		grant := commands.AllowTopic(topic, admin.Write)
		grants = append(grants, problem.Run(problem.Fix, "allow it to use the topic with", grant))
	}
	if group := RedriveGroup(cfg); asker.GroupDenied(group) {
		grant := commands.Allow(admin.ACL{Resource: admin.Group, Name: group, Operations: []string{admin.Read}})
		grants = append(grants, problem.Run(problem.Fix, "allow it to use the group of redrive with", grant))
	}

	// Without its rule, the row may go to another topic.
	certain := rule >= 0 || len(commands.DeadLetterTopics) == 1
	return grants, certain && denied[topic].Has(admin.Write)
}
