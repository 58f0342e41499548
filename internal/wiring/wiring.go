// Package wiring declares what the daemon connects to a relay through relay.Options.Wiring.
package wiring

import (
	"context"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/gaps"
)

// Relay is the type of relay.Options.Wiring. Each field may have its zero value.
type Relay struct {
	// DeadLetters is the backlog that Options.DeadLetters lists.
	DeadLetters DeadLetters
	// PendingRowsMeasurement says whether the problems of Options.PendingRows are current. It does not block.
	PendingRowsMeasurement func(caughtUp bool) problem.Measurement
	// UnknownRowsOf returns the unknown rows of a result of Options.NewAuditor.
	UnknownRowsOf func(auditor any) UnknownRows
	// Eras returns the present rules and those that a checkpoint remembers, newest first. It needs Topics.
	Eras func(*checkpoint.Checkpoint) []cleanup.RulePeriod
	// Topics are those of Options.TopicIDs.
	Topics Topics
	// Gaps examines what a start or a change of rules leaves out.
	Gaps Gaps
	// PeekStore stands in for Options.PeekCheckpoint if source.start repeats the binlog. A standby then only warns of
	// an empty store, and still takes over.
	PeekStore func(context.Context) error
	// Peeked returns who saved the checkpoint that a standby has just read, and when, or zero values. It does not block.
	Peeked func() (instance string, at time.Time)
	// DeadLetterACLs returns the steps that grant what a rule's dead letters are known to lack. unwritable is set if
	// they cannot even be published. It blocks for the network.
	DeadLetterACLs func(ctx context.Context, rule int) (grants problem.Steps, unwritable bool)
	// StandIns reads the rows of a permit from their tables.
	StandIns permit.VersionReader
	// StoreInKafka is set if the checkpoint is stored in a Kafka topic.
	StoreInKafka bool
	// Brokers are the addresses in kafka.brokers, which the status displays.
	Brokers []string
}

// Gaps supplies the facts on which package gaps decides. The methods with a context block for the network.
type Gaps interface {
	// Elsewhere, Narrowed and Offered return the fields of a gaps.Change for a session that continues from c.
	Elsewhere() []string
	Narrowed(c *checkpoint.Checkpoint) []string
	Offered(ctx context.Context) ([]checkpoint.Gap, error)
	// Inherit carries out gaps.Plan.Inherited. c must have its new rule history.
	Inherit(ctx context.Context, c *checkpoint.Checkpoint, inherited []checkpoint.Gap) error
	// Examine looks for the rows of a gap. It returns an error only if a later attempt may succeed.
	Examine(ctx context.Context, gap checkpoint.Gap) (gaps.Evidence, error)
}

// SomeBrokersError is an error of Options.Probe which means that Kafka responds, but that a broker which the relay
// needs does not. Either that broker has just failed, or only this host cannot reach it.
type SomeBrokersError struct{ Err error }

func (e SomeBrokersError) Error() string { return e.Err.Error() }
func (e SomeBrokersError) Unwrap() error { return e.Err }

// Topics are the topics that a relay has written.
type Topics interface {
	// Names returns those whose names are known.
	Names() []string
	// Unwritten reports whether a topic is known not to be among them.
	Unwritten(topic string) bool
	Forget(topic string)
	// Offsets returns the value of Checkpoint.TopicOffsets, which LoadOffsets takes.
	Offsets() string
	LoadOffsets(state string)
	// ForgetEnds drops all offsets, also those that only this process knows.
	ForgetEnds()
	// AwaitSurvey blocks until any topic that was re-created is reported, or until ctx ends.
	AwaitSurvey(ctx context.Context)
}

// Recounter has problems that come from a periodic count.
type Recounter interface {
	// Recount blocks until the problems are up to date.
	Recount(ctx context.Context)
}

// DeadLetters counts the dead letters that wait.
type DeadLetters interface {
	Recounter
	// Measurement says whether the count is current. It does not block.
	Measurement() problem.Measurement
	// Reasons returns why their rows were not published. It does not block.
	Reasons() []string
	// MayWait reports whether a row may have one. It does not block.
	MayWait(table, id string) bool
	// OnExpired sets the function that gets the rows of dead letters which Kafka deletes while they wait.
	OnExpired(note func(...rowlist.Entry))
}

// UnknownRows is an audit's warning about rows that it could not verify.
type UnknownRows interface {
	// DismissUnknown ends the warning if it has that id, and reports whether it had.
	DismissUnknown(id string) bool
	// LossDismissed ends the warning about the rows that are part of l.
	LossDismissed(l loss.Loss)
}
