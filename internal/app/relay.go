// Package app builds the relay's components from a configuration.
package app

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/config"
	"outbox-relay/internal/kafka/tracing"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/relay"
	"outbox-relay/relay/stdout"
	"outbox-relay/router"
	"outbox-relay/snapshot"
)

// Shares of limits.buffer: records in flight, open transactions in memory, and the tracker's entries.
const (
	windowShare      = 0.55
	openShare        = 0.30
	trackerShare     = 0.15
	trackerEntrySize = 224 // bytes per transaction in flight, rounded up
)

// DrainTimeout is how long a stop waits for acknowledgements.
const DrainTimeout = 4 * time.Second

// Sink says where a run sends its records.
type Sink string

// The values of --sink.
const (
	SinkKafka  Sink = "kafka"
	SinkStdout Sink = "stdout"
)

// RunOptions are the settings of a run that come from the command line.
type RunOptions struct {
	Sink          Sink
	Stdout        io.Writer // where the stdout sink writes
	DryRun        bool      // with SinkStdout: store nothing, take no lease, and exit at a halt
	UntilCaughtUp bool
	NoStandby     bool
	Source        string // the value of --source in printed commands; empty with only one source
	Flags         string // --config and --set for printed commands, quoted, each after a space

	store  *checkpoint.Store // the open store, which outlives a reload; nil if there are no reloads
	member *lease.Member     // the lease among those of the process; may be nil

	tracer *tracing.Tracer // set by StartTracing; may be nil
}

// identity returns the configuration that names the run's checkpoint, lease and replica identity.
func (f RunOptions) identity(cfg *config.Config) *config.Config {
	switch {
	case f.DryRun:
		return forDryRun(cfg)
	case f.Sink == SinkStdout:
		return ForStdout(cfg)
	}
	return cfg
}

// CheckStart reports a damaged checkpoint file, or a missing one without source.start. It needs no server.
func (f RunOptions) CheckStart(cfg *config.Config) error {
	if f.Sink == SinkStdout && !f.DryRun {
		own := ForStdout(cfg)
		if _, err := os.Stat(own.Checkpoint.Path); err == nil {
			cfg = own
		}
	}
	return CheckStart(cfg)
}

// RelayOptions returns the options of the relay for one source. It opens nothing.
func RelayOptions(
	cfg *config.Config, f RunOptions, log *slog.Logger, reg prometheus.Registerer,
) (relay.Options, error) {
	rules, err := router.New(routes(cfg))
	if err != nil {
		return relay.Options{}, err
	}
	own := f.identity(cfg)
	lock := lease.New(leaseOptions(own, Login(own), log))
	if f.member != nil {
		lock.Join(f.member)
	}
	host, _ := os.Hostname()
	o := relay.Options{
		Name:          cfg.Name,
		Instance:      fmt.Sprintf("%s/%d", host, os.Getpid()),
		Router:        rules,
		Encoder:       Encoder(cfg),
		Lease:         lock,
		PoisonPolicy:  func(rule int) relay.PoisonPolicy { return poisonPolicy(cfg, rule) },
		SaveInterval:  cfg.Checkpoint.Interval,
		Heartbeat:     cfg.Source.Heartbeat,
		DrainTimeout:  DrainTimeout,
		MaxInFlight:   int(share(cfg, trackerShare) / trackerEntrySize),
		NoStandby:     f.NoStandby,
		UntilCaughtUp: f.UntilCaughtUp,
		ExitOnHalt:    cfg.OnHalt == config.OnHaltExit || f.DryRun,
		Logger:        log,
		Registerer:    reg,
		Updates:       updateOptions(cfg),
		Points:        points,
	}
	o.SkipCommand = f.skipCommand(o.ExitOnHalt || o.UntilCaughtUp)
	o.CompleteAdvice, o.SinkType = f.CompleteAdvice, string(f.Sink)
	for _, t := range rules.Tables() {
		o.Tables = append(o.Tables, t.String())
	}
	if f.Sink == SinkStdout {
		wireStdout(&o, cfg, own, f)
	} else {
		wireKafka(&o, cfg, cmp.Or(f.store, new(checkpoint.Store)), f.tracer)
		o.Review = func(ctx context.Context, c *checkpoint.Checkpoint, first bool) *problem.Problem {
			return f.review(ctx, cfg, c, first)
		}
		o.ReviewIDs = func(ctx context.Context, table string, before, row checkpoint.HighestID) *problem.Problem {
			return reviewIDs(ctx, cfg, table, before, row)
		}
		o.RaiseIDs = raiseStep
		wireStandby(&o, cfg, f)
		wireAudit(&o, cfg, f)
	}
	wireMode(&o, cfg, own, f)
	return o, nil
}

// wireBinlog sets the options of binlog mode. cfg is the run's identity.
func wireBinlog(o *relay.Options, cfg *config.Config, f RunOptions) {
	log, rules := o.Logger, o.Router
	var servers json.RawMessage
	o.FirstPosition = func(ctx context.Context) (*gtid.Set, error) { return f.firstStart(ctx, cfg, &servers, log) }
	o.FirstServers = func() json.RawMessage { return servers }
	o.Origin = originOf(cfg)
	o.StartSnapshot = cfg.Source.Start == config.StartSnapshot
	o.SnapshotGap = cfg.Source.OnGap == config.PolicySnapshot
	o.Distance, o.Purged = binlog.Distance, new(purgeWatch).purged
	o.Latest = func(ctx context.Context) (*gtid.Set, error) { return positionAt(ctx, cfg, config.StartLatest, log) }
	o.TablesOf = func(ctx context.Context, names []string) ([]string, error) { return tablesOf(ctx, cfg, log, names) }
	o.AddedTables = func(ctx context.Context, added []string) ([]string, error) { return addedTables(ctx, cfg, added) }
	o.OpenSnapshot = func(progress *checkpoint.Snapshot, position *gtid.Set, beforeWait func()) (*snapshot.Reader, error) {
		return snapshot.New(snapshot.Options{
			Login: Login(cfg), Addresses: cfg.Source.Addresses, Primary: cfg.Source.ReadFrom == config.ReadFromPrimary,
			Tables: snapshotTables(cfg, namesIn(progress)), Progress: progress, Position: position,
			ContinueDiverged: cfg.Source.OnDivergence == config.PolicyContinue,
			RowLimit:         int64(cfg.Limits.Row), BeforeWait: beforeWait, Logger: log,
			TempDir: writableSpoolDir(cfg),
		})
	}
	o.OpenSource = func(start *gtid.Set, hooks relay.SourceHooks, reg prometheus.Registerer) (relay.Source, error) {
		return openSource(cfg, rules, start, hooks, log, reg)
	}
}

// wireKafka sets the store and the sink of a run that publishes. It keeps the open store in store.
func wireKafka(o *relay.Options, cfg *config.Config, store *checkpoint.Store, tracer *tracing.Tracer) {
	log := o.Logger
	if tracer != nil {
		o.Trace = tracer.Sampler().Sample
	}
	o.WatchSink, o.KafkaCluster = true, clusterOf(cfg).ID
	o.TopicIDs = &clusterOf(cfg).Topics
	o.MissingPoisonTopic = func(ctx context.Context, rule int) string { return missingPoisonTopic(ctx, cfg, rule) }
	o.Omitted = func(ctx context.Context) *loss.Loss { return omittedAtStart(ctx, cfg) }
	wireMarking(o, cfg)
	o.Isolation = isolation(cfg)
	o.RuleHistory = ruleHistory(cfg)
	o.OpenStore = func() (_ checkpoint.Store, err error) {
		*store, err = OpenStore(cfg, log)
		return *store, err
	}
	o.OpenSink = func(h relay.SinkHooks, reg prometheus.Registerer) (relay.Sink, error) {
		if k, ok := (*store).(*kafkastore.Store); ok && cfg.Kafka.Delivery == config.DeliveryExactlyOnce {
			return newKafkaSink(cfg, h, k.Coordinator(), log, reg, tracer)
		}
		return newKafkaSink(cfg, h, nil, log, reg, tracer)
	}
}

// wireStdout sets the store and the sink of a run that prints. own is that run's identity.
func wireStdout(o *relay.Options, cfg, own *config.Config, f RunOptions) {
	log := o.Logger
	if f.DryRun {
		o.Lease = noLease{}
	}
	o.OpenStore = func() (store checkpoint.Store, err error) {
		if f.DryRun {
			store = &memoryStore{name: own.Name}
		} else {
			store, err = OpenStore(own, log)
		}
		if err != nil {
			return nil, err
		}
		return &seededStore{Store: store, name: own.Name, seed: cfg}, nil
	}
	//nolint:unparam // the signature is that of Options.OpenSink
	o.OpenSink = func(h relay.SinkHooks, _ prometheus.Registerer) (relay.Sink, error) {
		return stdoutSink{stdout.New(f.Stdout, h.Acked)}, nil
	}
}

// These are nil unless the build has the failpoints tag.
var (
	points relay.Points
	layer  filestore.Layer
)

func share(cfg *config.Config, part float64) int64 {
	return int64(float64(cfg.Limits.Buffer) * part)
}

func spoolDir(cfg *config.Config) string {
	return cmp.Or(cfg.Limits.SpoolDir, filepath.Dir(cfg.Checkpoint.Path))
}
