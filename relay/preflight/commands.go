package preflight

import "outbox-relay/internal/kafka/admin"

// CreateTopicCommand returns the shell command that creates a topic. A count below 1 means the broker's default.
func CreateTopicCommand(brokers, topic string, partitions, replicas int) string {
	return admin.Commands{Brokers: brokers}.CreateTopic(topic, partitions, replicas)
}

// AllowWriteCommand is the shell command that lets a user write to a topic; an unknown user is left to be filled in.
func AllowWriteCommand(brokers, user, topic string) string {
	return admin.Commands{Brokers: brokers, User: user}.Allow(admin.Publishing(topic))
}
