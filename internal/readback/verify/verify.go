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
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup/mark"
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
	Marking *mark.Options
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
	// List are the statuses whose rows Report.Each lists.
	List []Status
	// Debezium compares with the records that Debezium has published, and with their partitions. It reads no checkpoint.
	Debezium bool
	// Strict accepts nothing in the relay's history as a reason for a row's absence, not even an earlier rule.
	Strict bool
	// Marks prepares Report.MarkDelivered.
	Marks bool
	// OnlyUnmarked reports only the pending rows of the tables. It repairs none that may be older than the first start.
	OnlyUnmarked bool
	// PastDeadLetters takes a row for missing although it has a dead letter.
	PastDeadLetters bool
	// PastInserts takes a row for missing if its values are not those of the INSERT that the relay has yet to pass.
	PastInserts bool
	// Loss is the possible loss that the selection stands for; see RequestOf. A row that Kafka may lack is then missing
	// if it may be part of the loss, and is otherwise left out. A loss without an ID need not be in the checkpoint.
	Loss *loss.Loss
	// Brief stops reading once each row has an equal record with its id. Duplicates and copies are then too low.
	Brief bool
	// Halted bounds a Brief and Strict request for named rows.
	Halted Halted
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

// run is one comparison.
type run struct {
	*Verifier
	coverage

	request   Request
	began     time.Time
	hasher    hasher
	unpaired  *sorter // rows by table and id; nil unless both the tables and the binlog are read
	entries   *sorter // by content
	topics    names[topic]
	tables    names[table]
	losses    loss.List // that overlap the selection
	origins   *origins
	past      past
	polled    *checkpoint.Checkpoint                    // see assumePolling
	inspected map[*outboxread.Table]bool                // see inspectPartition
	rows      int64                                     // read so far
	oldest    int64                                     // time of the oldest row, in milliseconds; 0 if one has no time
	onRow     func(*outboxread.Row, *description) error // for Trace
	window    *Window                                   // nil unless the caller supplies the rows

	leftovers *leftoverRun // nil except for CompareLeftovers
	filter    *rowFilter   // drops the records of other rows
	sought    sought
	hints     Hints

	digests   *digests                          // nil unless it is a Window that has yet to look at Kafka
	described kafkaread.Lookup[kafkaread.Topic] // for topicOf
	values    normalizer

	normalizes   bool // the values of records; see compareNormalizing
	valuesDiffer bool // between a row and a record with its id and key

	named      bool            // the request lists its rows
	repeatable map[uint64]bool // contents of named rows; see withEquals

	ruleTopics   map[ruleID][]string // see topicsOfRule
	keyWidths    map[string]int      // columns in the key of each table; 0 until a row has an owner
	firstCommits map[gtid.GTID]int64 // of the binlog's rows, by server; only during a possible loss

	letters     map[rowName]letter
	naming      map[location]bool   // those that are in letters, or were
	ahead       map[uint64]bool     // see noteAhead
	rejected    map[int64]string    // see noteRejected
	corrections map[int64]*Location // by seq; nil for a row that was sought in vain

	again        Rows // reads the rows for a repair
	searchTopics func(context.Context, topicSearch, func(*sarama.ConsumerMessage)) error

	deadLettersHidden bool   // by an open transaction
	noProgress        string // why it is not known whether the relay will publish a row
	halts             bool   // the relay cannot pass a row in flight
	unreadable        bool   // the binlog has transactions whose rows it does not show
	incomplete        bool   // some selected rows could not be examined
	notes             []string
	doubts            []string // see Report.Doubts

	hasVagueRow bool // no single record can settle one of the rows; see canBeProved
}

func (v *Verifier) newRun(q Request) *run {
	r := &run{
		Verifier: v, request: q, began: time.Now(), hasher: hasher{idHeaders: v.IDHeaders, sharedIDs: v.SharedIDs},
		entries: newSorter(v.TempDir), oldest: math.MaxInt64, inspected: map[*outboxread.Table]bool{},
		named: q.Named != nil, repeatable: map[uint64]bool{}, filter: &rowFilter{thorough: true}, hints: Hints{},
		keyWidths: map[string]int{}, firstCommits: map[gtid.GTID]int64{}, ruleTopics: map[ruleID][]string{},
		letters: map[rowName]letter{}, ahead: map[uint64]bool{}, corrections: map[int64]*Location{},
		naming: map[location]bool{}, rejected: map[int64]string{}, searchTopics: v.readRuleTopics,
	}
	r.again = r.ownRows()
	for _, t := range v.Rows.Tables {
		r.keyWidths[t.Name.String()] = 0
	}
	return r
}

func (r *run) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.notes, text) {
		r.notes = append(r.notes, text)
	}
}

func (r *run) compare(ctx context.Context) (*Report, error) {
	defer r.entries.Close()
	if err := r.loadLosses(ctx); err != nil {
		return nil, err
	}
	if err := r.loadCounters(ctx); err != nil {
		return nil, err
	}
	if q := &r.request; r.readsBinlog() && q.From != FromBinlog && (q.ID == "" || q.IDColumn != "") {
		r.unpaired = newSorter(r.TempDir)
		defer r.unpaired.Close()
	}
	if err := r.withEquals(r.eachRow)(ctx, r.rowAdder(ctx)); err != nil {
		return nil, err
	}
	scanned := time.Now()
	position := r.loadCheckpoint(ctx)
	r.setLandmarks()
	if err := cmp.Or(r.pairRows(ctx), r.checkReach(ctx), r.loadOrigins(ctx, scanned)); err != nil {
		return nil, err
	}
	return r.lookUp(ctx, func() error { return r.addInFlight(ctx, position, scanned) })
}

// names numbers tables or topics, so that entries need not hold their names.
type names[T any] struct {
	index map[string]int32
	list  []*T
}

func (n *names[T]) add(name string, item *T) int32 {
	if n.index == nil {
		n.index = map[string]int32{}
	}
	n.index[name] = int32(len(n.list))
	n.list = append(n.list, item)
	return n.index[name]
}
