// Package verify compares outbox rows with the records in Kafka, to find rows that were not delivered. It serves the
// commands verify, trace and fix, as well as the audit and the sweeper. This file has the main entry point:
// Verifier.Verify takes a Request and returns a Report.
//
// The relay keeps running during a comparison, so the order of reading matters. A comparison reads the rows, then the
// relay's checkpoint, then Kafka, and last the binlog after that checkpoint. Every row that the relay has not lost is
// then either in Kafka or in that part of the binlog, however far behind the relay is.
//
// There may be more rows than fit in memory. Each row and each record is therefore reduced to a few hashes, called an
// entry, and the entries are matched by sorting them on disk. First the rows from the tables are paired with their
// INSERTs from the binlog. Then rows are matched with records by content, the remaining rows by id, and in compacted
// topics by key. No step keeps a whole group of matching entries in memory.
//
// A report covers only the rows that could be read. It is Incomplete if the selection may include other rows, such as
// deleted rows whose binlog has been purged.
package verify

import (
	"context"
	"errors"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Verifier compares the rows of one source with Kafka. It is not safe for concurrent use.
type Verifier struct {
	Relay   string             // the relay's name
	Rows    *outboxread.Reader // reads rows from the tables and the binlog
	Cluster *kafkaread.Cluster // reads records from Kafka
	Kafka   publisher.Options  // the relay's producer settings, which a repair uses too
	// Checkpoint loads the relay's current checkpoint.
	Checkpoint func(context.Context) (*checkpoint.Checkpoint, error)
	// PolledTables describes the same tables as Rows.Tables, with the settings of poll mode. It replaces Rows.Tables if
	// the checkpoint shows that the relay polls.
	PolledTables []outboxread.Table
	// Marking has the after_publish settings with which a Report marks or deletes rows. It may be nil.
	Marking *afterpublish.Options
	// DeadLetterTopics are the topics to which the rules send poison rows. They need not exist.
	DeadLetterTopics []string
	// DeadLetterProgress loads the stored states of a topic's dead letters, such as which were redriven. It may be nil.
	DeadLetterProgress func(ctx context.Context, topic string) (*deadletter.Progress, error)
	// SkipsPoison reports whether the rule with the given index skips poison rows, and HaltsOnPoison whether the relay
	// halts at them.
	SkipsPoison, HaltsOnPoison func(rule int) bool
	// Rules are the current rules, in the format of the rule history. Compile turns earlier rules from that history into a
	// RuleSet, which builds the records that the relay would have published under those rules.
	Rules   rulehistory.Rules
	Compile func(rulehistory.Rules) *RuleSet
	// IDHeaders are the headers that may carry a row's id.
	IDHeaders []string
	// SharedIDs is set if several tables or sources may publish records with the same id to one topic.
	SharedIDs bool
	// OtherSources returns the transactions that the other sources in the configuration have executed, or nil if one of
	// those sources does not respond. The field itself is nil if there are no other sources.
	OtherSources func(context.Context) *gtid.Set
	TempDir      string               // the directory for the files in which entries are sorted
	Progress     *outboxread.Progress // reports progress to the user
}

// From says whether rows are read from the tables, from the binlog or from both.
type From string

// The values of --from.
const (
	FromAuto   From = "auto" // the tables, and the binlog if it can be used
	FromTable  From = "table"
	FromBinlog From = "binlog"
	FromBoth   From = "both"
)

// NeedsBinlog reports whether f explicitly asks for the binlog.
func (f From) NeedsBinlog() bool { return f == FromBinlog || f == FromBoth }

// Request says which rows to compare, and how.
type Request struct {
	outboxread.Selection

	From From
	// Partition, if set, selects the MySQL partition with that name in each table. The report is then Incomplete if
	// dropping the partition could lose a row.
	Partition string
	// ListedStatuses are the statuses whose rows Report.Each lists. Rows with other statuses are only counted.
	ListedStatuses []Status
	// Debezium compares the rows with the records that Debezium has published, including their Kafka partitions, to check
	// that the relay would publish the same. The checkpoint is not read.
	Debezium bool
	// Strict reports a row without a record as missing even if the rule history explains its absence, for example because
	// the row was skipped or an earlier rule ignored it.
	Strict bool
	// PreparesMarking collects the delivered rows that are not marked as published, for Report.MarkDelivered.
	PreparesMarking bool
	// OnlyUnmarked limits the report to the pending rows in the tables. A row that may be older than the relay's first
	// start is then not repaired, because an existing publisher may have sent it.
	OnlyUnmarked bool
	// IgnoresDeadLetters reports a row without a record as missing even if the row has a dead letter.
	IgnoresDeadLetters bool
	// DetectsChangedRows reports a row as missing, instead of in flight, if the row has changed since its INSERT and the
	// relay has not moved past that INSERT. At a halt, fix uses this to find out whether a poison row was corrected.
	DetectsChangedRows bool
	// Loss is the possible loss whose rows are selected, as set by RequestForLoss. A row that may be missing from Kafka is
	// then reported as missing if it may be part of the loss, and is otherwise left out of the report. A loss without an
	// ID need not be in the checkpoint.
	Loss *loss.Loss
	// OnlyIfRowsWereDeleted ends the comparison with ErrNoDeletedRows, before Kafka is read, if the binlog has no deleted
	// row from before the relay began to publish its table.
	OnlyIfRowsWereDeleted bool
	// StopsAtFirstRecord stops reading Kafka once each row has an equal record with its id. Report.Duplicates and
	// Finding.Copies may then be too low.
	StopsAtFirstRecord bool
	// GuessesColumn says that the user of a trace has not named the columns to search. A large table is then not searched
	// by a column that has no index.
	GuessesColumn bool
	// Halted says that the relay has halted at the selected rows, so records from before their commits need not be read.
	// It is meant for a request that lists ids and sets both StopsAtFirstRecord and Strict.
	Halted HaltedAt
	// Visit, if set, is called with the expected record of each row that is read from a table. rec is valid only during
	// the call.
	Visit func(table, id string, rec *router.Record)
}

// Verify compares the selected rows with Kafka. The caller must close the report.
func (v *Verifier) Verify(ctx context.Context, q Request) (*Report, error) {
	if q.Debezium {
		return v.verifyDebezium(ctx, q)
	}

	if q.From.NeedsBinlog() && v.Rows.Binlog == nil {
		return nil, errors.New("poll mode does not read the binlog; leave out --from")
	}

	// A MySQL partition is selected in the SELECT statement, so such a request reads only the tables.
	if q.Partition != "" {
		q.From = FromTable
	}
	return compareNormalizing(ctx, func() *run { return v.newRun(q) })
}
