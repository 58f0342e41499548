// Package verify compares outbox rows with the records in Kafka.
//
// It reads the rows, then the checkpoint, then Kafka, and last the binlog after that checkpoint. In this order every
// row that the relay has not lost is in Kafka or in that part of the binlog, however far the relay is behind.
//
// Rows and records are reduced to entries of hashes, and joined by sorting on disk: first a table's rows with their
// INSERTs, then rows with records by content, what is left by id, and for compacted topics by key. No join keeps a
// group in memory.
//
// A report proves something only about the rows that were examined. It is Incomplete if the selection may have others.
package verify

import (
	"context"
	"errors"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// Verifier checks one source. One goroutine uses it.
type Verifier struct {
	Relay      string // its name
	Rows       *outboxread.Reader
	Cluster    *kafkaread.Cluster
	Kafka      kafka.Options
	Checkpoint func(context.Context) (*checkpoint.Checkpoint, error)
	// PolledTables are Rows.Tables as poll mode treats them. They replace those if the checkpoint is a polling relay's.
	PolledTables []outboxread.Table
	// Marking is for the rows that a repair publishes. It may be nil.
	Marking *afterpublish.Options
	// DeadLetterTopics need not exist.
	DeadLetterTopics []string
	// DeadLetterProgress reads the stored states of one of them. It may be nil.
	DeadLetterProgress func(ctx context.Context, topic string) (*deadletter.Progress, error)
	// SkipsPoison reports whether a rule drops poison rows, and HaltsOnPoison whether it halts the relay for them.
	SkipsPoison, HaltsOnPoison func(rule int) bool
	// Rules are today's, as a history has them. Compile builds earlier ones.
	Rules   rulehistory.Rules
	Compile func(rulehistory.Rules) *RuleSet
	// IDHeaders are the headers that may carry a row's id.
	IDHeaders []string
	// SharedIDs is set if other tables or sources may publish the same id to a topic.
	SharedIDs bool
	// OtherSources returns the transactions of the configuration's other sources, or nil if one does not respond. It is
	// nil if there are none.
	OtherSources func(context.Context) *gtid.Set
	TempDir      string
	Progress     *outboxread.Progress
}

// From says where rows are read.
type From string

// The values of --from.
const (
	FromAuto   From = "auto" // the tables, and the binlog if it can be used
	FromTable  From = "table"
	FromBinlog From = "binlog"
	FromBoth   From = "both"
)

// NeedsBinlog reports whether the operator has asked for the binlog.
func (f From) NeedsBinlog() bool { return f == FromBinlog || f == FromBoth }

// Request says what to compare.
type Request struct {
	outboxread.Selection

	From From
	// Partition selects one partition of each table. The report is Incomplete if dropping it could lose a row.
	Partition string
	// ListedStatuses are the statuses whose rows Report.Each lists.
	ListedStatuses []Status
	// Debezium compares with the records that Debezium has published, and with their partitions. It reads no checkpoint.
	Debezium bool
	// Strict accepts nothing in the relay's history as a reason for a row's absence, not even an earlier rule.
	Strict bool
	// PreparesMarking prepares Report.MarkDelivered.
	PreparesMarking bool
	// OnlyUnmarked reports only the pending rows of the tables. It repairs none that may be older than the first start.
	OnlyUnmarked bool
	// IgnoresDeadLetters takes a row for missing although it has a dead letter.
	IgnoresDeadLetters bool
	// DetectsChangedRows takes a row for missing if its values are not those of the INSERT that the relay has yet to pass.
	DetectsChangedRows bool
	// Loss is the possible loss that the selection stands for; see RequestForLoss. A row that Kafka may lack is then missing
	// if it may be part of the loss, and is otherwise left out. A loss without an ID need not be in the checkpoint.
	Loss *loss.Loss
	// StopsAtFirstRecord stops reading once each row has an equal record with its id. Duplicates and copies are then too low.
	StopsAtFirstRecord bool
	// Halted bounds a Brief and Strict request for named rows.
	Halted HaltedAt
	// Visit, if set, receives the record of each row of the tables, which is valid during the call.
	Visit func(table, id string, rec *router.Record)
}

// Verify compares the selected rows with Kafka. The caller closes the report.
func (v *Verifier) Verify(ctx context.Context, q Request) (*Report, error) {
	if q.Debezium {
		return v.verifyDebezium(ctx, q)
	}
	if q.From.NeedsBinlog() && v.Rows.Binlog == nil {
		return nil, errors.New("poll mode does not read the binlog; leave out --from")
	}
	if q.Partition != "" {
		q.From = FromTable
	}
	return compareNormalizing(ctx, func() *run { return v.newRun(q) })
}
