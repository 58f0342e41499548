package preflight

import (
	"fmt"

	"outbox-relay/internal/support/quote"
)

// CreateTopicCommand returns the shell command that creates a topic. A count below 1 means the broker's default.
func CreateTopicCommand(brokers, topic string, partitions, replicas int) string {
	command := "kafka-topics.sh --bootstrap-server " + quote.Shell(brokers) + " --create --topic " + quote.Shell(topic)
	if partitions > 0 {
		command += fmt.Sprintf(" --partitions %d", partitions)
	}
	if replicas > 0 {
		command += fmt.Sprintf(" --replication-factor %d", replicas)
	}
	if replicas > 2 {
		command += fmt.Sprintf(" --config min.insync.replicas=%d", replicas-1)
	}
	return command
}

// AllowWriteCommand is the shell command that lets a user write to a topic; an unknown user is left to be filled in.
func AllowWriteCommand(brokers, user, topic string) string {
	return writing(topic).Command(brokers, user)
}
