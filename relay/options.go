package relay

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/table/rowdiff"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/wiring"
	"outbox-relay/router"
)

// Options configure a Relay. Name, Router, OpenStore, Lease, FirstPosition, OpenSource (or OpenPoller), OpenSink, the
// three durations and MaxInFlight are required.
type Options struct {
	Name     string
	Instance string // identifies this process in the checkpoint
	Tables   []string
	Router   *router.Router

	// OpenStore opens the checkpoint store. checkpoint.ErrHeld means that another process has it.
	OpenStore func() (checkpoint.Store, error)
	Lease     lease.Lease
	// FirstPosition returns where to start without a checkpoint. It blocks until the source responds. It is not called
	// again once it has succeeded or a checkpoint was loaded.
	FirstPosition func(ctx context.Context) (*gtid.Set, error)
	// StartSnapshot publishes the existing rows at the first start. SnapshotGap does so when the checkpoint's binlogs
	// are purged, and then reads the remaining ones. Latest returns the source's current position.
	StartSnapshot, SnapshotGap bool
	Latest                     func(ctx context.Context) (*gtid.Set, error)
	// TablesOf expands the patterns among names. It blocks until the source responds. If nil, names stay as they are.
	TablesOf func(ctx context.Context, names []string) ([]string, error)
	// AddedTables receives the tables that are new to the checkpoint and returns those that need a snapshot. An error
	// ends Run.
	AddedTables func(ctx context.Context, added []string) (read []string, err error)
	// OpenSnapshot opens the reader of existing rows; position is the checkpoint's. Snapshots need it or OpenRows.
	OpenSnapshot func(progress *checkpoint.Snapshot, position *gtid.Set, beforeWait func()) (*snapshot.Reader, error)
	OpenSource   func(start *gtid.Set, hooks binlog.Hooks, reg prometheus.Registerer) (binlog.TransactionReader, error)
	OpenSink     func(hooks sink.Hooks, reg prometheus.Registerer) (sink.Sink, error)
	// PoisonPolicy returns the policy of the rule with that index, or of router.NoRule. If nil, every poison row halts.
	PoisonPolicy func(rule int) poison.Policy
	// Distance reports the binlog retention headroom of a place on server. If the reader has not tried any server,
	// server has no address, and Distance must find the place's server itself. If nil, the headroom is not monitored.
	Distance func(ctx context.Context, server mysqlconn.Login, at binlog.Place) (binlog.Kept, error)

	SaveInterval  time.Duration
	Heartbeat     time.Duration // of the source; after three without contact the relay is not ready
	DrainTimeout  time.Duration // how long a stop waits for acknowledgements
	MaxInFlight   int           // limit on transactions in flight, which bounds the tracker's memory
	NoStandby     bool          // return ErrActive instead of standing by
	UntilCaughtUp bool          // stop once everything committed at the first connect is published, or at a halt
	ExitOnHalt    bool          // return the *HaltError instead of staying up

	Logger     *slog.Logger
	Registerer prometheus.Registerer
	Points     Points

	// OpenRows replaces OpenSnapshot with another RowSource. Its cursors must be of the same kind as from.
	OpenRows func(from *checkpoint.Snapshot, position *gtid.Set, beforeWait func()) (RowSource, error)
	// Probe checks, without writing or fencing, that this instance could publish. A standby is ready only while it
	// succeeds. An active instance whose probe fails yields to such a standby. If nil, neither happens.
	Probe func(ctx context.Context) error
	// TrickleSaveInterval, if longer than SaveInterval, replaces it while the position keeps moving but a crash would
	// repeat fewer than 20 records. It suits a store in which saves are costly.
	TrickleSaveInterval time.Duration
	// SharedStore says that instances on all hosts use the same checkpoint. Otherwise the active instance yields only
	// to a standby that is waiting for its store.
	SharedStore bool
	// SkipCommand adds flags to the skip command that a halt prints, or returns "" to print none. It may be nil.
	SkipCommand func(command string) string
	// CompleteAdvice adds flags to one of the other commands that the relay prints. It may be nil.
	CompleteAdvice func(advice string) string
	// PeekCheckpoint returns the error that loading the checkpoint would, without locking or fencing. If it is set, a
	// standby without a checkpoint is not ready, and halts at a takeover instead of calling FirstPosition.
	PeekCheckpoint func(ctx context.Context) error
	// AfterPublish marks or deletes published rows. If it is nil, the rows are left alone.
	AfterPublish *afterpublish.Options
	// OpenPoller replaces OpenSource in poll mode.
	OpenPoller func(hooks poll.Hooks, reg prometheus.Registerer) (*poll.Poller, error)
	// Monitor runs while the relay is active, and returns when ctx ends. It may be nil.
	Monitor func(ctx context.Context)
	// SinkType names the sink in the status.
	SinkType string
	// Previous is the relay that this one replaces in the same process, after its Run has returned. The new relay
	// then knows that this is not a first start.
	Previous *Relay
	// Encoder encodes the value of each routed record with its schema. It may be nil unless a rule has a subject.
	Encoder sink.Encoder
	// Trace returns the router.Record.Trace of a routed row. micros is the row's commit time, or when it was selected.
	// It runs on the goroutine that routes, and may be nil.
	Trace func(row *binlog.Row, rec *router.Record, micros int64) []byte
	// WatchSink makes the watchdog count the time spent inside the sink. Set it for the sinks of package kafkasink.
	WatchSink bool
	// MissingPoisonTopic returns a rule's dead-letter topic if it is known not to exist and would not be created, and
	// otherwise "". rule is negative if it is unknown. It may block until ctx ends, and may be nil.
	MissingPoisonTopic func(ctx context.Context, rule int) string
	// FirstServers returns the SourceHooks.Servers that belong with the result of FirstPosition. It may be nil.
	FirstServers func() json.RawMessage
	// Omitted returns the possible loss that starting at FirstPosition means, or nil. It may be nil.
	Omitted func(ctx context.Context) *loss.Loss
	// Review returns the problem of a start from c if Kafka is ahead of it, or nil. first says that the store had no
	// checkpoint. It may block for seconds, and may be nil.
	Review func(ctx context.Context, c *checkpoint.Checkpoint, first bool) *problem.Problem
	// ReviewIDs returns the problem of a row whose id is not above the highest one before it, or nil if no restart of
	// MySQL 5.7 explains that. It may block for seconds, and may be nil.
	ReviewIDs func(ctx context.Context, table string, before, row checkpoint.HighestID) *problem.Problem
	// RaiseIDs returns the step that makes next the lowest id of a table's new rows. It may be nil.
	RaiseIDs func(table string, next uint64) problem.Step
	// TopicIDs keeps Checkpoint.TopicIDs for the sink. It may be nil.
	TopicIDs interface {
		Load(state string)
		State() string
	}
	// PeekTables returns the stored checkpoint's tables, without locking or fencing. If it is set, a standby warns of
	// those that its rules lack.
	PeekTables func(ctx context.Context) ([]string, error)
	// KafkaCluster returns the id of the cluster that the sink publishes to, or "" until it has connected. The
	// checkpoint keeps it, and a change is a possible loss. It must not block, and may be nil.
	KafkaCluster func() string
	// NewAuditor returns the audit of a session. state is Checkpoint.Audit. If it is nil, nothing is audited and
	// checkpoints lose that field.
	NewAuditor func(state json.RawMessage, hooks auditing.Hooks) auditing.Auditor
	// Isolation lets other topics flow while some are stalled. If nil, all stop once the in-flight buffer is full.
	Isolation *Isolation
	// Purged returns the transactions that neither a server nor its archive has. It may leave out those of from. It may
	// block until ctx ends. If it is nil, the rows that wait for stalled topics are assumed to be readable again.
	Purged func(ctx context.Context, server mysqlconn.Login, from *gtid.Set) (*gtid.Set, error)
	// Check compares the configuration with the servers and the stored checkpoint, without writing or fencing. A standby
	// is ready only while it finds no obstacle. It runs every CheckInterval, and sooner after a failure. It needs Probe,
	// and may be nil.
	Check         func(ctx context.Context) Obstacle
	CheckInterval time.Duration
	// Origin is the Checkpoint.Origin of a first start.
	Origin string
	// RuleHistory keeps Checkpoint.RuleHistory. If it is nil, checkpoints lose that field.
	RuleHistory *rulehistory.Options
	// Updates says which updates of rows are warned of. It may be zero.
	Updates rowdiff.Options
	// DeadLetters lists the dead letters that wait. It may be nil.
	DeadLetters DeadLetterBacklog
	// PendingRows lists the rows that marking has left. It may be nil.
	PendingRows pendingRows

	// Wiring holds all further parts.
	Wiring wiring.Relay
}

// DeadLetterBacklog knows the dead letters that are not yet redriven, repaired or given up. Its methods are safe for
// concurrent use and do not block.
type DeadLetterBacklog interface {
	// Added tells the backlog that a dead letter is about to be published to a topic.
	Added(topic string)
	Problems() []problem.Problem
}

// complete validates the options and fills in the defaults.
func (o *Options) complete() error {
	switch {
	case o.Name == "", o.Router == nil, o.OpenStore == nil, o.Lease == nil,
		o.FirstPosition == nil, o.OpenSource == nil && o.OpenPoller == nil, o.OpenSink == nil:
		return errors.New("relay: incomplete options")
	case o.SaveInterval <= 0 || o.DrainTimeout <= 0 || o.MaxInFlight < 1 || o.Heartbeat <= 0:
		return errors.New("relay: intervals and limits must be positive")
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Wiring.Gaps == nil {
		o.Wiring.Gaps = noGaps{}
	}
	if o.Registerer == nil {
		o.Registerer = prometheus.NewRegistry()
	}
	return nil
}

// exitsOn reports whether Run returns h instead of staying up.
func (o *Options) exitsOn(h *HaltError) bool {
	// Only this process knows that it is not a first start. A restart would apply source.start and skip rows.
	lost, ok := errors.AsType[*lostCheckpoint](h.Source)
	mustStay := ok && (lost.last != nil || lost.stoodBy)

	// Another of the source's addresses is down, and may still have the transactions that this server is missing.
	if source, ok := errors.AsType[*binlog.SourceError](h.Source); ok && source.Unconfirmed {
		mustStay = true
	}
	exitsOnHalt := o.ExitOnHalt && !mustStay
	return o.UntilCaughtUp || exitsOnHalt
}

// withFlags returns a complete command with the flags with which the relay was started, such as --config.
func (o *Options) withFlags(command string) string {
	if o.CompleteAdvice == nil || command == "" {
		return command
	}
	return o.CompleteAdvice(command)
}
