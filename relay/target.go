package relay

import (
	"context"
	"encoding/json"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/table/gaps"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Target is where a relay's records go. Only Output is required. The other parts protect the rows of a target that can
// be read back, as Kafka can. An interface that is left out is replaced by one that has nothing to report; see
// target_none.go.
type Target struct {
	Output Output
	// Type names the sink in the status, and Brokers are the addresses that the status displays.
	Type    string
	Brokers []string
	// StoreInKafka is set if the checkpoint is stored in a Kafka topic, which changes the advice for failed saves.
	StoreInKafka bool
	// WatchSink makes the watchdog count the time spent inside the sink. It suits a sink that waits only while it has
	// records in flight. A printer may wait for its reader at any time.
	WatchSink bool

	Reviewer         Reviewer
	Gaps             Gaps
	Cluster          Cluster
	DeadLetterTopics DeadLetterTopics
	DeadLetters      DeadLetters

	// Each of these features is off if it is nil.
	Audit        Audit                 // verifies delivery; without it, checkpoints lose their field Audit
	AfterPublish *afterpublish.Options // marks or deletes published rows
	Isolation    *Isolation            // lets other topics continue while some are stalled
	RuleHistory  *rulehistory.Options  // remembers earlier rules; without it, checkpoints lose their field RuleHistory
	Corrections  permit.VersionReader  // reads the rows of a permit from their tables
	// Trace returns the router.Record.Trace of a routed row. micros is the row's commit time, or when it was selected.
	// It runs on the pump's goroutine.
	Trace func(row *binlog.Row, rec *router.Record, micros int64) []byte
}

// TypeStdout is the Target.Type of a run that only prints its records.
const TypeStdout = "stdout"

func (t *Target) onlyPrints() bool { return t.Type == TypeStdout }
func (t *Target) audits() bool     { return t.Audit != nil }

// Output opens the sink, and the store that records how far that sink has come.
type Output interface {
	// OpenStore opens the checkpoint store. checkpoint.ErrHeld means that another process has it.
	OpenStore() (checkpoint.Store, error)
	// OpenSink returns the sink of one session. store is open, and may come from the relay before a reload.
	OpenSink(store checkpoint.Store, hooks sink.Hooks, reg prometheus.Registerer) (sink.Sink, error)
}

// Reviewer finds out whether consumers miss rows, or get rows again, because of where the relay starts or because of a
// row's id. The methods with a context may block for seconds.
type Reviewer interface {
	// Omitted returns the possible loss that starting at Source.First means, or nil.
	Omitted(ctx context.Context) *loss.Loss
	// Review returns the problem of a start from c if Kafka is ahead of it, or nil. first says that the store had no
	// checkpoint.
	Review(ctx context.Context, c *checkpoint.Checkpoint, first bool) *problem.Problem
	// ReviewIDs returns the problem of a row whose id is not above the highest one before it, or nil if no restart of
	// MySQL 5.7 explains that.
	ReviewIDs(ctx context.Context, table string, before, row checkpoint.HighestID) *problem.Problem
	// RaiseIDs returns the step that makes next the lowest id of a table's new rows.
	RaiseIDs(table string, next uint64) problem.Step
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

// Cluster is what the process knows of the Kafka cluster that it publishes to. It outlives sessions and reloads.
type Cluster interface {
	Topics

	// ID returns the cluster's id, or "" until the sink has connected. The checkpoint keeps it, and a change is a
	// possible loss. It does not block.
	ID() string
	// RulePeriods returns the present rules and those that c remembers, newest first.
	RulePeriods(c *checkpoint.Checkpoint) []cleanup.RulePeriod
}

// Topics are the topics that a relay has written. Only AwaitSurvey blocks.
type Topics interface {
	// Names returns the topics whose names are known.
	Names() []string
	// Unwritten reports whether a topic is known not to have been written.
	Unwritten(topic string) bool
	Forget(topic string)
	// AwaitSurvey blocks until any topic that was re-created is reported, or until ctx ends.
	AwaitSurvey(ctx context.Context)

	// State returns the value of Checkpoint.TopicIDs, which Load takes.
	State() string
	Load(state string)
	// Offsets returns the value of Checkpoint.TopicOffsets, which LoadOffsets takes.
	Offsets() string
	LoadOffsets(state string)
	// ForgetEnds drops all offsets, also those that only this process knows.
	ForgetEnds()
}

// DeadLetterTopics says whether a dead letter could be written, before the operator asks for one. rule is
// router.NoRule if it is unknown. Both methods block for the network.
type DeadLetterTopics interface {
	// MissingTopic returns a rule's dead-letter topic if it is known not to exist and would not be created, or else "".
	MissingTopic(ctx context.Context, rule int) string
	// MissingACLs returns the steps that grant what a rule's dead letters are known to lack. unwritable is set if they
	// cannot even be published.
	MissingACLs(ctx context.Context, rule int) (grants problem.Steps, unwritable bool)
}

// DeadLetters is the Watcher of the dead letters that are not yet redriven, repaired or discarded. Its other methods
// are safe for concurrent use and do not block.
type DeadLetters interface {
	Watcher

	// Added is called when a dead letter is about to be published to a topic.
	Added(topic string)
	// Reasons returns why the rows of the dead letters were not published.
	Reasons() []string
	// MayWait reports whether a row may have a pending dead letter.
	MayWait(table, id string) bool
	// OnExpired sets the function that gets the rows of dead letters which Kafka deletes while they wait.
	OnExpired(note func(...rowlist.Entry))
}

// Audit creates the auditor of each session.
type Audit interface {
	// NewAuditor continues from state, which is Checkpoint.Audit.
	NewAuditor(state json.RawMessage, hooks auditing.Hooks) auditing.Auditor
}
