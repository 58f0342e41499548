package check

import (
	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/relay/preflight"
)

// checkCompression reports that a configuration without kafka.compression uses LZ4. A trial would not reveal that some
// consumers cannot read LZ4, because small batches are never compressed. The item has a step, so it is never folded
// away. The step names gzip, because without any compression a large row that fits today would become a poison row.
func checkCompression(cfg *config.Config) []preflight.Item {
	if production.ReadWritten(cfg).Has("kafka.compression") {
		return nil
	}
	return []preflight.Item{areaKafka.item(checks.New(checks.OK, "compression", "",
		"lz4 by default; KafkaJS, kafka-python and aiokafka need an extra package for it",
		problem.Do("if a consumer uses one of these clients, set kafka.compression to gzip")))}
}
