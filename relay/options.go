package relay

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/table/rowdiff"
	"outbox-relay/relay/standby"
	"outbox-relay/router"
)

// Options configure a Relay. Name, Router, Timing, Source, Target.Output and Lease are required.
type Options struct {
	Name     string
	Instance string // identifies this process in the checkpoint

	Rules
	Timing
	Exit

	Source  Source      // where the rows come from: a BinlogSource or a PollSource
	Target  Target      // where the records go
	Lease   lease.Lease // decides which instance publishes
	Standby standby.Setup
	// Watchers do their work in the background while the relay is active.
	Watchers []Watcher

	Commands   Commands
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	Points     Points

	// Previous is the relay that this one replaces in the same process, after its Run has returned. The new relay
	// then knows that this is not a first start.
	Previous *Relay
}

// Rules say which rows are published, and how. They never change while a relay runs.
type Rules struct {
	Tables []string // the tables and patterns that Router has rules for
	Router *router.Router
	// Encoder encodes the value of each routed record with its schema. It is nil if no rule has a schema.
	Encoder sink.Encoder
	Poison  poison.Policies
	Updates rowdiff.Options // which updates of rows are warned of

	// StartSnapshot publishes the existing rows at the first start. SnapshotGap does so when the checkpoint's binlogs
	// are purged, and then reads the remaining ones. Both need a BinlogSource.
	StartSnapshot, SnapshotGap bool
}

// Timing holds the intervals of a relay, and its limit on work in flight.
type Timing struct {
	SaveInterval time.Duration
	// TrickleSaveInterval, if longer than SaveInterval, replaces it while the position keeps moving but a crash would
	// repeat fewer than 20 records. It suits a store in which saves are costly.
	TrickleSaveInterval time.Duration
	Heartbeat           time.Duration // of the source; after three without contact the relay is not ready
	DrainTimeout        time.Duration // how long a stop waits for acknowledgements
	MaxInFlight         int           // limit on transactions in flight, which bounds the tracker's memory
}

// Exit says when Run returns although its context has not ended.
type Exit struct {
	NoStandby        bool // return ErrActive instead of standing by
	UntilCaughtUp    bool // stop once everything committed at the first connect is published, or at a halt
	ExitOnHalt       bool // return the *HaltError instead of staying up
	ExitAtFirstStart bool // return ErrFirstStart instead of starting without a checkpoint
}

// Commands says how the commands that the relay prints can reach it.
type Commands struct {
	Flags problem.Flags // those with which the relay was started, such as --config
	// Stopped is set if the relay will not be running when the operator skips a halt.
	Stopped bool
}

// complete validates the options and fills in the defaults.
func (o *Options) complete() error {
	_, readsBinlog := o.Source.(BinlogSource)
	switch {
	case o.Name == "", o.Router == nil, o.Target.Output == nil, o.Lease == nil, !readsBinlog && !o.polls():
		return errors.New("relay: incomplete options")
	case o.SaveInterval <= 0 || o.DrainTimeout <= 0 || o.MaxInFlight < 1 || o.Heartbeat <= 0:
		return errors.New("relay: intervals and limits must be positive")
	}

	o.Target.complete()
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Registerer == nil {
		o.Registerer = prometheus.NewRegistry()
	}
	return nil
}

// exitsOn reports whether Run returns h instead of staying up.
func (o *Exit) exitsOn(h *HaltError) bool {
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

// withFlags returns a complete command with the flags with which the relay was started.
func (o *Options) withFlags(command string) string { return o.Commands.Flags.Complete(command) }

// unwatched returns those of a checkpoint's tables that are no longer published.
func (o *Options) unwatched(tables []string) []string {
	return slices.DeleteFunc(slices.Clone(tables), o.isPublished)
}

// watches reports whether a rule covers a table.
func (o *Options) watches(table string) bool { return router.Watches(o.Tables, table) }

// isPublished reports whether a rule covers a table, in this source or in another that would continue its rules.
func (o *Options) isPublished(table string) bool {
	return o.watches(table) || router.Watches(o.Target.Gaps.Elsewhere(), table)
}
