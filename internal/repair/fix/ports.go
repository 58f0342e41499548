package fix

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/router"
)

// This file declares everything that fix needs from outside: the running relay, the source's data in MySQL and Kafka,
// and the operator. cmd/outbox-relay implements Relay and Operator, and internal/app/operate implements the other
// interfaces. Tests use fakes, so they need no servers. The methods may block on the network or on the operator's
// input.

// Relay controls the running relay of one source.
type Relay interface {
	Status() (*status.Status, error)
	// Skip makes the halted relay discard the row or the transactions at position, and continue. Like Retry, it returns
	// once the relay has stored the instruction.
	Skip(position string) error
	// Retry makes the halted relay try the row at position again.
	Retry(position string) error
	// SkipTopic makes the relay drop the rows that are waiting for a stalled topic. The relay reads those rows again, and
	// then lists them as skipped. If through is not nil, the relay also drops the topic's rows that it has not read yet,
	// up to the last row of that permit.
	SkipTopic(topic string, through *permit.Permit) error
	// Permit is like Retry, but also gives the relay a permit for the poison row at position and for later ones.
	Permit(position string, p *permit.Permit) error
	// Dismiss closes the problem, or the part of a problem, that has the given id. It also works if the relay is stopped.
	Dismiss(ctx context.Context, id string) error
}

// Source gives access to the checkpoint, the outbox rows and the Kafka topics of one source.
type Source interface {
	// WithLock calls work while it holds a lock. It fails without calling work if another fix of the source is running.
	WithLock(ctx context.Context, work func() error) error
	Checkpoint(ctx context.Context) (*checkpoint.Checkpoint, error)
	// Tables returns the existing tables that match a pattern. A name that is no pattern is returned as it is.
	Tables(ctx context.Context, pattern string) ([]string, error)
	// Compare compares the rows that q selects with their records in Kafka. The caller must close the result.
	Compare(ctx context.Context, q verify.Request) (Comparison, error)
	// CompareLeftovers compares the rows that are due for deletion with Kafka. It covers one table, or all tables if table
	// is the zero value. If only is not nil, it covers only those rows. The caller must close the result.
	CompareLeftovers(ctx context.Context, table router.TableName, only *outboxread.IDSelection) (Comparison, error)
	// DeleteVerified deletes rows that are due under a delayed delete, after it has found their records in Kafka. It
	// considers the rows that are marked as failed and the rows in also, or all rows if also is nil. The relay might not
	// delete these rows itself, because it stops looking for a row's record soon after the row is due.
	DeleteVerified(ctx context.Context, also *outboxread.IDSelection) (deleted int64, err error)
	// PublishUpdated publishes the current values of the rows in a table's list of updated rows, and applies after_publish
	// to them. whole is false if some of the rows could not be published.
	PublishUpdated(ctx context.Context, table router.TableName) (published int64, whole bool, err error)
	// TablesWithLeftovers returns the tables whose first pending row is still pending after the time stays. It checks only
	// the tables whose rows should be marked or deleted right after they are published (outbox.Policy.Prompt).
	TablesWithLeftovers(ctx context.Context, stays time.Duration) ([]string, error)
	// CountPoisonRows reads the binlog after the checkpoint, and returns the rows that would halt the relay because of a
	// rule, a schema or their size. The result also says which rows have been corrected in their tables.
	CountPoisonRows(ctx context.Context) (*permit.Count, error)
	// CountStalled is like CountPoisonRows for the rows that are waiting for a stalled topic.
	CountStalled(ctx context.Context, topic string) (*permit.Count, error)
	// AllowSize returns the command with which an administrator lets a topic accept records of size bytes.
	AllowSize(topic string, size int) string
	// Executed returns the transactions that the server has committed.
	Executed(ctx context.Context) (*gtid.Set, error)
	// DeadLetterTopics returns the topics that may contain dead letters.
	DeadLetterTopics(ctx context.Context) ([]string, error)
	// OpenDeadLetters opens a dead-letter topic. The caller must close the result.
	OpenDeadLetters(ctx context.Context, topic string) (DeadLetters, error)
}

// Comparison is the result of comparing rows with Kafka. It can also publish the missing rows, and mark or delete the
// delivered rows. Apart from Totals, its methods are those of verify.Report, which documents them in full.
type Comparison interface {
	// Totals returns the counts of all compared rows. Use only the report's fields, because its methods would bypass this
	// interface.
	Totals() *verify.Report
	// Each visits the finding of each row whose status is among the request's ListedStatuses.
	Each(ctx context.Context, visit func(verify.Finding) error) error
	// UnverifiedTables returns the tables from which rows of a possible loss may have been deleted.
	UnverifiedTables(ctx context.Context) ([]verify.UnverifiedTable, error)

	// These methods publish the missing rows. A caller either uses Repair, or takes the records from EachRepairRecord,
	// sends them itself, and then calls MarkRepaired.
	CheckRepair() error
	CountRepairKeys(ctx context.Context) (int, error)
	Repair(ctx context.Context) (repaired int64, err error)
	EachRepairRecord(ctx context.Context, visit func(table, id string, rec *router.Record)) error
	MarkRepaired(ctx context.Context, acked func(table, id string) bool) (marked int64, err error)

	// These methods mark the rows that are in Kafka but are not marked as published yet.
	MarkableCount() int64
	MarkDelivered(ctx context.Context) (marked int64, err error)

	// These methods delete leftover rows, and need the result of Source.CompareLeftovers. Remaining describes the rows
	// that would stay in their tables. After GiveUp, DeleteDelivered deletes those rows too.
	DeletableCount() int64
	Remaining() verify.RemainingRows
	GiveUp()
	DeleteDelivered(ctx context.Context) (deleted int64, err error)

	Close()
}

// DeadLetters is one open dead-letter topic. Apart from MarkRedriven, its methods are those of redrive.Queue.
type DeadLetters interface {
	List(ctx context.Context, visit func(*deadletter.Entry) error) error
	// Publish goes through the pending dead letters in order, and resolves as many as the plan allows.
	Publish(ctx context.Context, plan deadletter.Plan) (deadletter.Result, error)
	// MarkRedriven applies after_publish to the rows of the dead letters that Publish has redriven. It prints a warning
	// instead of returning an error.
	MarkRedriven(ctx context.Context) (rows int64)
	// Resolve stores a new state for the selected dead letters, without publishing them.
	Resolve(ctx context.Context, s deadletter.Selection, as deadletter.State, dryRun bool) ([]string, error)
	Close()
}

// Operator is the person or the script that runs fix.
type Operator interface {
	// Say shows one message. The text may contain data from rows, so the implementation has to escape it.
	Say(text string)
	ShowProblem(p problem.Problem)
	ShowSteps(steps problem.Steps)
	// Confirm asks whether the plan that was just shown may go ahead. It returns an error if there is nobody to ask.
	Confirm(ctx context.Context) (bool, error)
	// AnswersNo shows a note and asks a question. It returns true only if a person answers no, so never for a script.
	AnswersNo(ctx context.Context, note, question string) bool
	// ShowProgress shows the progress of the Source's work until done is called. doing describes the work, and may be
	// empty.
	ShowProgress(doing string) (done func())
	// Report receives the outcome of each problem. failure is the error that stopped the work on the problem, or nil.
	Report(r Result, failure error) error
}
