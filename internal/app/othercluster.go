package app

import (
	"fmt"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/relay/preflight"
)

// withClusterWarning adds a warning if the checkpoint, which may be nil, was saved for another Kafka cluster than id.
func withClusterWarning(items []preflight.Item, c *checkpoint.Checkpoint, id string) []preflight.Item {
	const area = "kafka"
	at := slices.IndexFunc(items, func(item preflight.Item) bool { return item.Area == area })
	if c == nil || c.KafkaCluster == "" || id == "" || id == c.KafkaCluster || at < 0 {
		return items
	}
	remedy := "if the move is meant, first redrive any dead letters, and let consumers finish the old cluster"
	if !c.Polling {
		remedy += "; if this is a mirror that lags, rewind first with outbox-relay checkpoint set --time TIME"
	}
	return slices.Insert(items, at, preflight.Item{
		Area: area, Name: "cluster", State: preflight.Warning, Remedy: remedy,
		Detail: fmt.Sprintf("this is cluster %q, but earlier rows went to %q: a run records a possible loss",
			id, c.KafkaCluster),
	})
}
