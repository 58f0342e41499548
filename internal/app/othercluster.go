package app

import (
	"fmt"

	"outbox-relay/checkpoint"
	"outbox-relay/relay/preflight"
)

// withClusterWarning adds a warning if the checkpoint, which may be nil, was saved for another Kafka cluster than id.
func withClusterWarning(items []preflight.Item, c *checkpoint.Checkpoint, id string) []preflight.Item {
	if c == nil || c.KafkaCluster == "" || id == "" || id == c.KafkaCluster {
		return items
	}
	remedy := "if the move is meant, first redrive any dead letters, and let consumers finish the old cluster; " +
		"stop the relay, and run outbox-relay checkpoint move --from kafka.brokers=OLD"
	if !c.Polling {
		remedy += "; if this is a mirror that lags, rewind first with outbox-relay checkpoint set --time TIME"
	}
	return withItem(items, preflight.Item{
		Area: "kafka", Name: "cluster", State: preflight.Warning, Remedy: remedy,
		Detail: fmt.Sprintf("this is cluster %q, but earlier rows went to %q: a run records a possible loss",
			id, c.KafkaCluster),
	})
}
