package kafkastore

import (
	"fmt"

	"outbox-relay/internal/kafka/admin"
)

const compacted = "cleanup.policy=compact"

// CreateCommand returns the shell command that creates the topic with the cluster's default replication factor.
func CreateCommand(brokers, topic string) string {
	return createCommand(admin.Commands{Brokers: brokers}, topic)
}

func createCommand(c admin.Commands, topic string) string {
	return c.CreateTopic(topic, Partitions, 0, compacted, fmt.Sprintf("segment.bytes=%d", segmentBytes))
}

// AllowCommands returns the shell commands that grant a user the ACLs on the topic and on the transactional.id.
func AllowCommands(brokers, user, topic, name string) []string {
	c := admin.Commands{Brokers: brokers, User: user}
	return []string{c.Allow(admin.CheckpointTopic(topic)), c.Allow(admin.Transactions(name))}
}

// CompactCommand returns the shell command that makes a topic compacted.
func CompactCommand(brokers, topic string) string {
	return admin.Commands{Brokers: brokers}.AlterTopic(topic, compacted)
}

func (o *Options) commands() admin.Commands { return o.Conn.Commands(o.Brokers) }
