package app

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/tracing"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// DrainTimeout is how long a stop waits for acknowledgements.
const DrainTimeout = 4 * time.Second

// RelayOptions returns the options of the relay for one source. It opens nothing: the options contain functions, such
// as OpenStore, OpenSource and OpenSink, which the relay calls when it needs those components.
func RelayOptions(
	cfg *config.Config, flags setup.RunOptions, log *slog.Logger, reg prometheus.Registerer,
) (relay.Options, error) {
	rules, err := router.New(setup.Routes(cfg))
	if err != nil {
		return relay.Options{}, err
	}

	// A run that only prints has its own identity, so that it cannot take the lease or move the checkpoint of the relay
	// that publishes to Kafka.
	identity := flags.Identity(cfg)
	lock := lease.New(setup.LeaseOptions(identity, setup.Login(identity), log))
	if flags.Member != nil {
		lock.Join(flags.Member)
	}
	if !flags.UntilCaughtUp { // Kubernetes removes the DNS name of a pod while the pod is down
		lock.WaitForNames()
	}

	host, _ := os.Hostname()
	o := relay.Options{
		Name:          cfg.Name,
		Instance:      fmt.Sprintf("%s/%d", host, os.Getpid()),
		Router:        rules,
		Encoder:       setup.Encoder(cfg),
		Lease:         lock,
		PoisonPolicy:  func(rule int) poison.Policy { return setup.PoisonPolicy(cfg, rule) },
		SaveInterval:  cfg.Checkpoint.Interval,
		Heartbeat:     cfg.Source.Heartbeat,
		DrainTimeout:  DrainTimeout,
		MaxInFlight:   int(setup.Share(cfg, setup.TrackerShare) / setup.TrackerEntrySize),
		NoStandby:     flags.NoStandby,
		UntilCaughtUp: flags.UntilCaughtUp,
		ExitOnHalt:    cfg.OnHalt == config.OnHaltExit || flags.DryRun,
		Logger:        log,
		Registerer:    reg,
		Updates:       inspect.UpdateOptions(cfg),
		Points:        setup.Points,
	}
	o.SkipCommand = skipCommand(flags, o.ExitOnHalt || o.UntilCaughtUp)
	o.CompleteAdvice, o.SinkType = flags.CompleteAdvice, string(flags.Sink)
	for _, t := range rules.Tables() {
		o.Tables = append(o.Tables, t.String())
	}

	// Choose where the records go, and then where the rows come from. wireMode builds on the options of the sink.
	if flags.Sink == setup.SinkStdout {
		wireStdout(&o, cfg, identity, flags)
	} else {
		wireKafka(&o, cfg, cmp.Or(flags.Store, new(checkpoint.Store)), flags.Tracer)
		o.Review = func(ctx context.Context, c *checkpoint.Checkpoint, first bool) *problem.Problem {
			return start.Review(ctx, cfg, flags, c, first)
		}
		o.ReviewIDs = func(ctx context.Context, table string, before, row checkpoint.HighestID) *problem.Problem {
			return start.ReviewIDs(ctx, cfg, table, before, row)
		}
		o.Wiring.Gaps = inspect.Gaps{Config: cfg, Flags: flags, Log: log}
		o.Omitted = func(ctx context.Context) *loss.Loss { return start.Omitted(ctx, cfg, flags) }
		o.RaiseIDs = start.RaiseStep
		wireStandby(&o, cfg, flags)
		wireAudit(&o, cfg, flags)
	}
	wireMode(&o, cfg, identity, flags)
	return o, nil
}

// wireBinlog sets the options of binlog mode. cfg is the run's identity.
func wireBinlog(o *relay.Options, cfg *config.Config, flags setup.RunOptions) {
	log, rules := o.Logger, o.Router

	var servers json.RawMessage // FirstPosition fills it in for FirstServers
	o.FirstPosition = func(ctx context.Context) (*gtid.Set, error) { return start.First(ctx, cfg, flags, &servers, log) }
	o.FirstServers = func() json.RawMessage { return servers }
	o.Origin = setup.OriginOf(cfg)
	o.StartSnapshot = cfg.Source.Start == config.StartSnapshot
	o.SnapshotGap = cfg.Source.OnGap == config.PolicySnapshot
	o.Distance, o.Purged = headroomFinder{cfg}.find, new(purgeWatch).purged

	o.Latest = func(ctx context.Context) (*gtid.Set, error) {
		return setup.PositionAt(ctx, cfg, config.StartLatest, log)
	}
	o.TablesOf = func(ctx context.Context, names []string) ([]string, error) {
		return setup.TablesOf(ctx, cfg, log, names)
	}
	o.AddedTables = func(ctx context.Context, added []string) ([]string, error) {
		return setup.AddedTables(ctx, cfg, added)
	}

	o.OpenSnapshot = func(progress *checkpoint.Snapshot, position *gtid.Set, beforeWait func()) (*snapshot.Reader, error) {
		return snapshot.New(snapshot.Options{
			Login: setup.Login(cfg), Addresses: cfg.Source.Addresses, Primary: cfg.Source.ReadFrom == config.ReadFromPrimary,
			Tables: setup.SnapshotTables(cfg, setup.NamesIn(progress)), Progress: progress, Position: position,
			ContinueDiverged: cfg.Source.OnDivergence == config.PolicyContinue,
			RowLimit:         int64(cfg.Limits.Row), BeforeWait: beforeWait, Logger: log,
			TempDir: setup.WritableSpoolDir(cfg),
		})
	}
	o.OpenSource = func(start *gtid.Set, hooks binlog.Hooks, reg prometheus.Registerer) (binlog.TransactionReader, error) {
		hooks.OtherOutboxes = setup.OutboxTables(cfg) // another source may read the same server
		return setup.OpenSource(cfg, setup.WatchedTables(cfg, rules, nil, catalog.TableName{}), start, hooks, log, reg)
	}
}

// wireKafka sets the checkpoint store and the sink of a run that publishes to Kafka.
//
// OpenStore leaves the open store in *store, where OpenSink finds it. The caller owns that variable, because the relay
// after a reload inherits the open store and does not call its own OpenStore.
func wireKafka(o *relay.Options, cfg *config.Config, store *checkpoint.Store, tracer *tracing.Tracer) {
	log := o.Logger
	if tracer != nil {
		o.Trace = tracer.Sampler().Sample
	}

	o.WatchSink, o.KafkaCluster = true, setup.ClusterOf(cfg).ID
	o.TopicIDs = &setup.ClusterOf(cfg).Topics
	o.Wiring.Brokers = cfg.Kafka.Brokers
	o.Wiring.Topics = &setup.ClusterOf(cfg).Topics
	o.Wiring.Eras = func(c *checkpoint.Checkpoint) []cleanup.RulePeriod { return setup.Eras(cfg, c) }
	o.MissingPoisonTopic = func(ctx context.Context, rule int) string { return setup.MissingPoisonTopic(ctx, cfg, rule) }
	o.Wiring.DeadLetterACLs = func(ctx context.Context, rule int) (problem.Steps, bool) {
		return setup.DeadLetterACLs(ctx, cfg, rule)
	}
	o.Wiring.StandIns = inspect.NewVersionReader(cfg)
	wireMarking(o, cfg)
	o.Isolation = isolationOptions(cfg)
	o.RuleHistory = inspect.RuleHistory(cfg)

	o.OpenStore = func() (_ checkpoint.Store, err error) {
		*store, err = setup.OpenStore(cfg, log)
		return *store, err
	}
	o.OpenSink = func(h sink.Hooks, reg prometheus.Registerer) (sink.Sink, error) {
		// The records and the checkpoint must be in one Kafka transaction, so the sink uses the store's transactional.id.
		if k, ok := (*store).(*kafkastore.Store); ok && cfg.Kafka.Delivery == config.DeliveryExactlyOnce {
			return newKafkaSink(cfg, h, k.Coordinator(), log, reg, tracer)
		}
		return newKafkaSink(cfg, h, nil, log, reg, tracer)
	}
}

// addMonitor adds a task to Options.Monitor. The tasks run concurrently while the relay is active.
func addMonitor(o *relay.Options, task func(context.Context)) {
	other := o.Monitor
	o.Monitor = func(ctx context.Context) {
		var wg sync.WaitGroup
		wg.Go(func() { task(ctx) })
		if other != nil {
			other(ctx)
		}
		wg.Wait()
	}
}
