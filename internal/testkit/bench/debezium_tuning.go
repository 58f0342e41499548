package main

import "slices"

// tuning is what differs from the defaults of Debezium and Kafka Connect. No one tuning is best for every figure.
type tuning struct {
	settings []string // of the connector
	java     []string // flags of the JVM
}

// The contestants that run Debezium. All have TLS to MySQL and Kafka.
const (
	debeziumDefaults = "debezium"
	debeziumBacklog  = "debezium-tuned"
	debeziumSteady   = "debezium-steady"
	debeziumLatency  = "debezium-latency"
	debeziumSmall    = "debezium-small"
)

// tunings has the best that was found for each figure. To try another, add it and name it in -only.
var tunings = map[string]tuning{
	debeziumDefaults: {},

	// Large requests. Longer queues and compression were slower.
	debeziumBacklog: {
		settings: append([]string{"poll.interval.ms=10", "producer.override.batch.size=262144"}, fiveInFlight...),
		java:     parallelGC,
	},

	// Few requests, at the price of latency.
	debeziumSteady: {
		settings: []string{
			"poll.interval.ms=100", "producer.override.linger.ms=50", "producer.override.batch.size=262144",
		},
		java: parallelGC,
	},

	// It waits as little as Debezium allows.
	debeziumLatency: {
		settings: append([]string{"poll.interval.ms=1", "producer.override.linger.ms=0"}, fiveInFlight...),
		java:     parallelGC,
	},

	// Short queues, and the collector and the compiler that take least. A heap of 64 MB has the same peak.
	debeziumSmall: {
		settings: []string{
			"max.batch.size=512", "max.queue.size=1024", "poll.interval.ms=1",
			"producer.override.batch.size=262144", "producer.override.buffer.memory=4194304",
		},
		java: []string{
			"-Xms32m", "-Xmx96m", "-XX:-UseG1GC", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
			"-XX:+UseCompactObjectHeaders", "-XX:+ExitOnOutOfMemoryError",
		},
	},
}

// fiveInFlight replaces Kafka Connect's single request in flight. Idempotence keeps the records in order.
var fiveInFlight = []string{
	"producer.override.enable.idempotence=true", "producer.override.max.in.flight.requests.per.connection=5",
}

// parallelGC is the collector with the best throughput, on a heap that need not grow.
var parallelGC = []string{"-Xms2g", "-XX:-UseG1GC", "-XX:+UseParallelGC"}

// with returns the tuning with more settings of the connector.
func (t tuning) with(settings ...string) tuning {
	t.settings = slices.Concat(t.settings, settings)
	return t
}
