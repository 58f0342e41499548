package fix

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// This file has all that fix needs from outside. The methods block for the network or for the operator.

// Relay is the running relay of one source.
type Relay interface {
	Status() (*relay.Status, error)
	// Skip and Retry end the halt at a position. They return once the relay has stored that.
	Skip(position string) error
	Retry(position string) error
	// SkipTopic drops the rows that wait for a stalled topic. The relay lists them once it has read them again.
	// If through is not nil, it also drops the topic's unread rows up to the last one of that.
	SkipTopic(topic string, through *poisonrows.Permit) error
	// Permit is Retry with a permit for that row and later ones.
	Permit(position string, p *poisonrows.Permit) error
	// Dismiss closes a problem, or a part of it. It works on a stopped relay too.
	Dismiss(ctx context.Context, id string) error
}

// Source is that source's checkpoint, rows and topics.
type Source interface {
	// WithLock calls work, unless another fix of the source is running.
	WithLock(ctx context.Context, work func() error) error
	Checkpoint(ctx context.Context) (*checkpoint.Checkpoint, error)
	// Compare is verify.Verifier.Verify. The caller closes the result.
	Compare(ctx context.Context, q verify.Request) (Comparison, error)
	// CompareLeftovers is verify.Verifier.CompareLeftovers for a table, or for all. only may be nil. The caller
	// closes the result.
	CompareLeftovers(ctx context.Context, table router.TableName, only *outboxread.IDSelection) (Comparison, error)
	// DeleteVerified deletes the rows that are due under a delayed delete and that Kafka has, if they are marked as
	// failed or are named. nil names all. The relay stops looking for the records of such rows soon after they are due.
	DeleteVerified(ctx context.Context, also *outboxread.IDSelection) (deleted int64, err error)
	// PublishUpdated publishes the current values of a table's listed rows, and applies after_publish to them. whole
	// is false if it has left some out.
	PublishUpdated(ctx context.Context, table router.TableName) (published int64, whole bool, err error)
	// TablesWithLeftovers returns the tables with outbox.Policy.Prompt whose first pending row stays pending for some time.
	TablesWithLeftovers(ctx context.Context, stays time.Duration) ([]string, error)
	// CountPoisonRows counts the rows after the checkpoint at which a rule, a schema or their size would halt the relay.
	CountPoisonRows(ctx context.Context) (*poisonrows.Count, error)
	// CountStalled counts those that wait for a topic.
	CountStalled(ctx context.Context, topic string) (*poisonrows.Count, error)
	// AllowSize returns the command that lets a topic take a record of so many bytes.
	AllowSize(topic string, size int) string
	// Executed returns the transactions that the server has committed.
	Executed(ctx context.Context) (*gtid.Set, error)
	// DeadLetterTopics returns the topics that may hold dead letters.
	DeadLetterTopics(ctx context.Context) ([]string, error)
	// OpenDeadLetters opens one of them. The caller closes the result.
	OpenDeadLetters(ctx context.Context, topic string) (DeadLetters, error)
}

// Comparison has the methods of a verify.Report.
type Comparison interface {
	// Totals returns the report. Use only its fields.
	Totals() *verify.Report
	Each(ctx context.Context, visit func(verify.Finding) error) error
	UnverifiedTables(ctx context.Context) ([]verify.UnverifiedTable, error)
	CheckRepair() error
	CountRepairKeys(ctx context.Context) (int, error)
	Repair(ctx context.Context) (repaired int64, err error)
	EachRepairRecord(ctx context.Context, visit func(table, id string, rec *router.Record)) error
	MarkRepaired(ctx context.Context, acked func(table, id string) bool) (marked int64, err error)
	MarkableCount() int64
	MarkDelivered(ctx context.Context) (marked int64, err error)
	DeletableCount() int64
	Remaining() verify.RemainingRows
	GiveUp()
	DeleteDelivered(ctx context.Context) (deleted int64, err error)
	Close()
}

// DeadLetters has the methods of a redrive.Queue.
type DeadLetters interface {
	List(ctx context.Context, visit func(*deadletter.Entry) error) error
	Publish(ctx context.Context, plan deadletter.Plan) (deadletter.Result, error)
	// MarkRedriven applies after_publish to the rows of the published dead letters. It warns of errors itself.
	MarkRedriven(ctx context.Context) (rows int64)
	Resolve(ctx context.Context, s deadletter.Selection, as deadletter.State, dryRun bool) ([]string, error)
	Close()
}

// Operator is the person or the script that runs fix.
type Operator interface {
	// Say shows one message, which may hold text from rows.
	Say(text string)
	ShowProblem(p problem.Problem)
	ShowSteps(steps problem.Steps)
	// Confirm asks whether the plan that was just shown may go ahead. It fails if nobody can be asked.
	Confirm(ctx context.Context) (bool, error)
	// AnswersNo shows a note and asks a question. It is true only if a person answers no.
	AnswersNo(ctx context.Context, note, question string) bool
	// ShowProgress shows the progress of the Source until done is called. doing may be empty.
	ShowProgress(doing string) (done func())
	// Report receives the outcome of each problem, with the error that has ended the work on it, if any.
	Report(r Result, failure error) error
}
