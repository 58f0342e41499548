package setup

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/config"
	"outbox-relay/internal/tracing"
)

// StartTracing makes the relays that run with f export spans, if cfg asks for it. Call stop after they have ended.
func (f *RunOptions) StartTracing(
	cfg *config.Config, version string, log *slog.Logger, reg prometheus.Registerer,
) (stop func(), err error) {
	settings, err := tracing.Resolve(cfg.Tracing)
	if settings == nil || err != nil || f.Sink != SinkKafka {
		return func() {}, err
	}
	f.Tracer, err = tracing.Start(tracing.Options{
		Settings: settings, Version: version, Sources: len(cfg.Each()), Logger: log, Registerer: reg,
	})
	if err != nil {
		return nil, ConfigError(err.Error())
	}
	log.Info("exporting spans", "url", settings.URL)
	return f.Tracer.Close, nil
}

func tracingFaults(cfg *config.Config) []config.Fault {
	if _, err := tracing.Resolve(cfg.Tracing); err != nil {
		return []config.Fault{cfg.Fault("tracing", err.Error(), "")}
	}
	return nil
}
