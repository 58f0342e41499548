package app

import (
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/poll"
	"outbox-relay/relay"
)

// pollSource implements relay.PollSource.
type pollSource struct {
	cfg     *config.Config
	options poll.Options
	log     *slog.Logger
	poller  *poll.Poller // of the latest session; a switch of the mode reads it after the relay has ended
}

// pollSource returns the source of poll mode. Without marking, as in a run that only prints, it changes no row.
func (a assembly) pollSource(marking *afterpublish.Options) *pollSource {
	options := setup.PollOptions(a.cfg, a.log)
	options.ReadOnly, options.TempDir = marking == nil, setup.WritableSpoolDir(a.cfg)
	if a.flags.DryRun {
		options = options.ForDryRun()
	}
	if !options.ReadOnly {
		options.Marked = marking.Metrics
	}
	return &pollSource{cfg: a.cfg, options: options, log: a.log}
}

func (s *pollSource) First(context.Context) (relay.First, error) {
	if s.cfg.Source.Start == "" {
		s.log.Info("no checkpoint: publishing every pending row")
	} else {
		s.log.Warn("no checkpoint: publishing every pending row; source.start does not apply to poll mode")
	}
	return relay.First{Position: new(gtid.Set)}, nil
}

func (s *pollSource) AddedTables(_ context.Context, added []string) ([]string, error) {
	return nil, setup.CheckPolledTables(s.cfg, added)
}

func (s *pollSource) OpenPoller(hooks poll.Hooks, reg prometheus.Registerer) (_ *poll.Poller, err error) {
	s.poller, err = poll.New(s.options, hooks, reg)
	return s.poller, err
}
