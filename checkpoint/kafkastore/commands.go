package kafkastore

import (
	"cmp"
	"fmt"

	"outbox-relay/internal/support/quote"
)

// CreateCommand returns the shell command that creates the topic with the cluster's default replication factor.
func CreateCommand(brokers, topic string) string {
	return fmt.Sprintf("%s --config segment.bytes=%d", minimalCreateCommand(brokers, topic), segmentBytes)
}

func minimalCreateCommand(brokers, topic string) string {
	return fmt.Sprintf(
		"kafka-topics.sh --bootstrap-server %s --create --topic %s --partitions %d --config cleanup.policy=compact",
		quote.Shell(brokers), quote.Shell(topic), Partitions)
}

// AllowCommands returns the shell commands that grant a user the ACLs on the topic and on the transactional.id.
func AllowCommands(brokers, user, topic, name string) []string {
	base := fmt.Sprintf("kafka-acls.sh --bootstrap-server %s --add --allow-principal %s",
		quote.Shell(brokers), quote.Shell("User:"+cmp.Or(user, "<user>")))
	return []string{
		base + " --operation Read --operation Write --operation Describe --operation DescribeConfigs" +
			" --operation Create --topic " + quote.Shell(topic),
		base + " --operation Write --operation Describe --transactional-id " + quote.Shell(name),
	}
}

// CompactCommand returns the shell command that makes a topic compacted.
func CompactCommand(brokers, topic string) string {
	return alterCommand(brokers, topic, "cleanup.policy=compact")
}

func alterCommand(brokers, topic, setting string) string {
	return fmt.Sprintf(
		"kafka-configs.sh --bootstrap-server %s --alter --entity-type topics --entity-name %s --add-config %s",
		quote.Shell(brokers), quote.Shell(topic), setting)
}

func (o *Options) allowCommands() []string {
	return AllowCommands(o.brokers(), o.Conn.SASL.User, o.Topic, o.Name)
}
