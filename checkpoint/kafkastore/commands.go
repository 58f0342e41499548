package kafkastore

import (
	"fmt"

	"outbox-relay/internal/kafka/admin"
)

const compacted = "cleanup.policy=compact"

// createCommand returns the shell command that creates the topic with the cluster's default replication factor.
func createCommand(c admin.Commands, topic string) string {
	return c.CreateTopic(topic, Partitions, 0, compacted, fmt.Sprintf("segment.bytes=%d", segmentBytes))
}

func (o *Options) commands() admin.Commands { return o.Conn.Commands(o.Brokers) }
