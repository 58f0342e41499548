package setup

import (
	"slices"
	"sync"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/admin"
)

// KafkaACLs returns the ACLs that a configuration needs, and then the optional ones.
func KafkaACLs(cfg *config.Config) []admin.ACL {
	acls := preflight.ACLs(preflight.Options{
		Rules: Rules(cfg), Kafka: KafkaOptions(cfg), Audit: cfg.Audits(),
		DeadLetterTopics: DeadLetterTopics(cfg), CheckpointTopic: CheckpointTopic(cfg),
	}, deadletter.Group(cfg.Name))
	return append(acls, admin.ConsumerGroups())
}

// KafkaCommands returns the writer of an administrator's commands for a configuration.
func KafkaCommands(cfg *config.Config) admin.Commands {
	client := KafkaConn(cfg)
	return client.Commands(cfg.Kafka.Brokers)
}

// adminRelay returns what the publisher, the store and the checks need to advise the commands of "config grants".
func adminRelay(cfg *config.Config) admin.Relay {
	return admin.Relay{
		Name: cfg.Name, IAM: cfg.Kafka.SASL.Mechanism == config.MechanismMSKIAM,
		DeadLetterTopics: PoisonTopics(cfg, func(config.Poison) bool { return true }),
		Needs:            sync.OnceValue(func() []admin.ACL { return slices.Clip(KafkaACLs(cfg)) }),
	}
}

// PermittedTopic returns a name under the first of the needed ACLs. The topic need not exist.
func PermittedTopic(cfg *config.Config) string { return KafkaACLs(cfg)[0].Probe() }
