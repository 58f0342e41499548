package app

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/tracing"
	"outbox-relay/relay"
)

// newKafkaSink builds the sink of a session. With a coordinator, the sink publishes in Kafka transactions. Without one,
// it delivers at least once.
func newKafkaSink(
	cfg *config.Config, hooks sink.Hooks, coordinator *txn.Coordinator, log *slog.Logger,
	reg prometheus.Registerer, tracer *tracing.Tracer,
) (sink.Sink, error) {
	o := setup.KafkaOptions(cfg)
	if tracer != nil {
		o.Observer = tracer.Observer(cfg.Name)
	}
	o.Coordinator, o.Parking, o.Logger, o.Registerer = coordinator, setup.ParkingOf(cfg), log, reg
	o.Cluster = setup.ClusterOf(cfg)
	if setup.Points != nil {
		o.Step = func(step string) { setup.Points(relay.Point(step)) }
	}

	if coordinator != nil {
		return publisher.NewTransactional(o, hooks, cfg.Name, cfg.Checkpoint.Topic)
	}
	return publisher.New(o, hooks)
}
