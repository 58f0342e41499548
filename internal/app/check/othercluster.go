package check

import (
	"fmt"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
)

// withClusterWarning adds a warning if the checkpoint, which may be nil, was saved for another Kafka cluster than id.
func withClusterWarning(items []preflight.Item, c *checkpoint.Checkpoint, id string) []preflight.Item {
	if c == nil || c.KafkaCluster == "" || id == "" || id == c.KafkaCluster {
		return items
	}
	steps := problem.Steps{problem.Run(problem.Fix,
		"if you intend to change clusters, first redrive any dead letters and let the consumers finish reading the old "+
			"cluster; then stop the relay and run", "outbox-relay checkpoint move --from kafka.brokers=<old>")}
	if !c.Polling {
		steps = append(steps, problem.Run(problem.Publish, "if this cluster is a mirror that lags behind the old one, "+
			"first rewind the checkpoint with",
			"outbox-relay checkpoint set --time <time>"))
	}
	what := fmt.Sprintf("this is cluster %q, but earlier rows were published to cluster %q; if you start the relay, it "+
		"will report a possible loss",
		id, c.KafkaCluster)
	return withItem(items, areaKafka.item(checks.New(checks.Warning, "cluster", "", what, steps...)))
}
