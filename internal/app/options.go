package app

import (
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// DrainTimeout is how long a stop waits for acknowledgements.
const DrainTimeout = 4 * time.Second

// assembly holds what the parts of one relay are built from.
type assembly struct {
	cfg *config.Config
	// identity is the configuration under which the run takes its lease and stores its checkpoint. A run that only prints
	// has its own, so that it cannot disturb the relay that publishes to Kafka.
	identity *config.Config
	flags    setup.RunOptions
	rules    *router.Router
	log      *slog.Logger
	reg      prometheus.Registerer
}

// servesStatus is false for a relay that a command runs for a moment, as "skip --stopped" does. Nobody reads the
// metrics or the problems of such a relay, so it needs no watchers.
func (a assembly) servesStatus() bool { return a.reg != nil }

// RelayOptions returns the options of the relay for one source. It opens nothing: the relay asks its source and its
// target for each connection when it needs one. reg is nil for a relay that a command runs for a moment.
func RelayOptions(
	cfg *config.Config, flags setup.RunOptions, log *slog.Logger, reg prometheus.Registerer,
) (relay.Options, error) {
	rules, err := router.New(setup.Routes(cfg))
	if err != nil {
		return relay.Options{}, err
	}

	a := assembly{cfg: cfg, identity: flags.Identity(cfg), flags: flags, rules: rules, log: log, reg: reg}
	target, watchers := a.target()
	source := a.source(target.AfterPublish)
	exit := relay.Exit{
		NoStandby: flags.NoStandby, UntilCaughtUp: flags.UntilCaughtUp,
		ExitOnHalt: cfg.OnHalt == config.OnHaltExit || flags.DryRun,
	}
	host, _ := os.Hostname()

	return relay.Options{
		Name:       cfg.Name,
		Instance:   fmt.Sprintf("%s/%d", host, os.Getpid()),
		Rules:      a.relayRules(),
		Timing:     a.timing(),
		Exit:       exit,
		Source:     source,
		Target:     target,
		Lease:      a.lease(),
		Standby:    a.standby(source),
		Watchers:   watchers,
		Commands:   relay.Commands{Flags: flags.CommandFlags(), Stopped: exit.ExitOnHalt || exit.UntilCaughtUp},
		Logger:     log,
		Registerer: reg,
		Points:     setup.Points,
	}, nil
}

// target chooses where the records go. It also returns the background checks that belong to that target.
func (a assembly) target() (relay.Target, []relay.Watcher) {
	if a.flags.Sink == setup.SinkStdout {
		return a.stdoutTarget(), nil
	}
	return a.kafkaTarget()
}

// source chooses where the rows come from. marking is nil if published rows are left alone.
func (a assembly) source(marking *afterpublish.Options) relay.Source {
	if a.cfg.Source.Polls() {
		return a.pollSource(marking)
	}
	return &binlogSource{cfg: a.identity, flags: a.flags, rules: a.rules, log: a.log}
}

func (a assembly) relayRules() relay.Rules {
	source := &a.identity.Source
	return relay.Rules{
		Tables: a.relayTables(), Router: a.rules, Encoder: setup.Encoder(a.cfg), Poison: setup.PoisonPolicies(a.cfg),
		Updates:       inspect.UpdateOptions(a.cfg),
		StartSnapshot: !source.Polls() && source.Start == config.StartSnapshot,
		SnapshotGap:   !source.Polls() && source.OnGap == config.PolicySnapshot,
	}
}

func (a assembly) relayTables() (names []string) {
	for _, t := range a.rules.Tables() {
		names = append(names, t.String())
	}
	return names
}

func (a assembly) timing() relay.Timing {
	cfg := a.cfg
	t := relay.Timing{
		SaveInterval: cfg.Checkpoint.Interval, Heartbeat: cfg.Source.Heartbeat, DrainTimeout: DrainTimeout,
		MaxInFlight: int(setup.Share(cfg, setup.TrackerShare) / setup.TrackerEntrySize),
	}
	// Each save in the MySQL store adds several kilobytes to the binlog, so a relay with few rows may postpone a save. A
	// user who has shortened checkpoint.interval still gets every save.
	if !cfg.Source.Polls() && cfg.Checkpoint.Store == config.StoreMySQL && cfg.Checkpoint.Interval >= time.Second {
		t.TrickleSaveInterval = 10 * time.Second
	}
	return t
}

func (a assembly) lease() lease.Lease {
	if a.flags.DryRun {
		return noLease{}
	}

	lock := lease.New(setup.LeaseOptions(a.identity, setup.Login(a.identity), a.log))
	if a.flags.Member != nil {
		lock.Join(a.flags.Member)
	}
	if !a.flags.UntilCaughtUp { // Kubernetes removes the DNS name of a pod while the pod is down
		lock.WaitForNames()
	}
	return lock
}
