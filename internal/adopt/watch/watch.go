// Package watch checks another relay, such as Debezium or a polling worker. It matches the rows of one outbox table
// with Kafka records by the event's id or content. It writes to neither server, takes no lease and joins no group.
package watch

import (
	"context"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
)

// secondLook is the longest pause before the topics are read again for rows without a record.
const secondLook = 5 * time.Second

// Table names the columns that mean something. Any may be empty.
type Table struct {
	Columns     []string // all of them
	Key         []string // that tell rows apart
	IDColumns   []string // that may hold the event's id
	TimeColumn  string
	NamedTime   bool   // the user has chosen TimeColumn, so it need not follow the INSERTs
	Serial      string // the AUTO_INCREMENT column
	RouteColumn string // that seems to choose the topic
	TypeColumn  string // that seems to hold the event's type
	Newest      uint64 // the newest rows have a higher Serial
	// Where is the SQL condition of the rows that the relay is meant to send.
	Where string
	// Pending is the SQL condition of the rows that the relay has yet to send.
	Pending string
	// UnclearStatus is set if a status column exists, but Pending could not be derived from it.
	UnclearStatus bool
}

// Request is what the user asks for.
type Request struct {
	Topics       []string   // names, or patterns with *
	RuleTopics   RuleTopics // used if Topics is empty
	Since, Until time.Time
	Late         time.Duration // how long a row may take
	ID           Pair          // sampling finds a side that is zero
	Follow       bool          // Round is called more than once
	Metrics      *Metrics      // may be nil
	Progress     *outboxread.Progress
}

// inPeriod takes Unix microseconds. Some servers log whole seconds.
func (r *Request) inPeriod(at int64) bool {
	return at >= r.Since.Truncate(time.Second).UnixMicro() && (r.Until.IsZero() || at < r.Until.UnixMicro())
}

// Options configure a Watcher.
type Options struct {
	Request

	Table Table
	Rows  *outboxread.Reader // of one table
	// Connect opens the Kafka cluster. It is called again after a round has failed.
	Connect func(context.Context) (*kafkaread.Cluster, error)
	TempDir string
}

// Watcher compares a table with topics. One goroutine uses it, and closes it.
type Watcher struct {
	Options

	Matching Matching

	rows    *rowSource
	topics  *topics
	judge   *judge
	changes changes
	alone   aloneTally

	seq        uint64 // of the last row of the binlog
	futureRows bool
	failed     bool // the last round
}

// Open finds the start of the period and how to match rows and records. The Watcher works until ctx ends.
func Open(ctx context.Context, o Options) (_ *Watcher, err error) {
	cluster, err := o.Connect(ctx)
	if err != nil {
		return nil, err
	}
	w := &Watcher{Options: o, alone: aloneTally{}}
	w.topics = &topics{cluster: cluster, patterns: o.Topics, rules: o.RuleTopics}
	w.changes.columns = o.Table.Columns
	w.rows = &rowSource{Options: &w.Options, table: &o.Rows.Tables[0]}
	w.judge = newJudge(w)
	defer func() {
		if err != nil {
			w.Close()
		}
	}()
	w.Progress.Begin("finding the period")
	if err := w.rows.findStart(ctx); err != nil {
		return nil, err
	}
	w.rows.findFloor(ctx)
	w.topics.since = o.Since
	if err := w.topics.discover(ctx); err != nil {
		return nil, err
	}
	if w.Matching, err = w.chooseMatching(ctx); err != nil {
		return nil, err
	}
	w.judge.tableOnly = w.rows.withoutBinlog != ""
	if w.judge.tableOnly && o.Table.TimeColumn == "" {
		w.topics.rewind()
	}
	return w, nil
}

// Close disconnects, and drops the temporary files.
func (w *Watcher) Close() {
	w.rows.close()
	w.judge.ledger.close()
	w.topics.cluster.Close()
}

// Round compares the rows and records that exist now. It pauses for up to Late before it reports a row without a
// record. With Follow it may be called again, also after an error, and then reports only new findings.
func (w *Watcher) Round(ctx context.Context) (report *Report, err error) {
	defer func() { w.failed = err != nil }()
	if w.failed { // the password or the brokers may have changed
		cluster, err := w.Connect(ctx)
		if err != nil {
			return nil, err
		}
		w.topics.use(cluster)
	}
	w.judge.began = time.Now().UnixMicro()
	if err := w.read(ctx); err != nil {
		return nil, err
	}
	if err := w.lookAgain(ctx); err != nil {
		return nil, err
	}
	if report, err = w.judge.conclude(ctx); err != nil {
		return nil, err
	}
	w.annotate(report)
	w.alone.addTo(report)
	if w.Metrics != nil {
		w.Metrics.show(report)
	}
	return report, nil
}

// read reads the rows before the records, so that the record of a delivered row is not too new to be read.
func (w *Watcher) read(ctx context.Context) error {
	addRow := func(row *outboxread.Row) error { return w.addRow(ctx, row) }
	w.Progress.Begin("reading the table")
	if err := w.rows.readTable(ctx, addRow); err != nil {
		return err
	}
	w.Progress.Begin("reading the binlog")
	if err := w.alone.undoIfFails(func() error { return w.rows.readBinlog(ctx, addRow) }); err != nil {
		return err
	}
	return w.readAndSurvey(ctx)
}

func (w *Watcher) recordVisitor(ctx context.Context) recordVisitor {
	w.Progress.Begin("reading the topics")
	return func(p *partition, m *sarama.ConsumerMessage) error { return w.addRecord(ctx, p, m) }
}

func (w *Watcher) readAndSurvey(ctx context.Context) error {
	now := time.Now()
	if err := w.topics.read(ctx, w.recordVisitor(ctx)); err != nil {
		return err
	}
	w.Progress.Begin("comparing")
	return w.judge.takeSurvey(ctx, now)
}

// lookAgain gives the rows without a record every chance to be explained.
func (w *Watcher) lookAgain(ctx context.Context) error {
	j := w.judge
	// Without another round, only waiting shows whether a row of unknown age is new.
	for _, longest := range []time.Duration{secondLook, w.Late} {
		if w.Follow || j.survey.awaited == 0 {
			break
		}
		if err := w.pause(ctx, min(longest, time.Until(time.UnixMicro(j.survey.awaited)))); err != nil {
			return err
		}
		if err := w.readAndSurvey(ctx); err != nil {
			return err
		}
	}
	if j.survey.suspects == 0 {
		return nil
	}
	if err := w.topics.lookBack(ctx, w.recordVisitor(ctx)); err != nil {
		return err
	}
	if err := w.readHeld(ctx); err != nil {
		return err
	}
	if err := j.takeSurvey(ctx, time.UnixMicro(j.survey.at)); err != nil {
		return err
	}
	j.keepsRows = j.keepsRows || j.pending == "" && j.survey.showsKeptRows()
	if err := w.pause(ctx, min(secondLook, w.Late)); err != nil {
		return err
	}
	return w.topics.read(ctx, w.recordVisitor(ctx))
}

func (w *Watcher) pause(ctx context.Context, d time.Duration) error {
	w.Progress.Begin("waiting for records that may be on their way")
	return backoff.Sleep(ctx, d)
}

// readHeld enters the rows that the table shows as not yet sent. Without a status, those are all its rows. It also
// enters those that have met Table.Where only as they were inserted.
func (w *Watcher) readHeld(ctx context.Context) error {
	j := w.judge
	j.heldScan = time.Now().UnixMicro()
	w.Progress.Begin("reading the rows that wait")
	read := func(entry uint64, where string, from uint64) error {
		return w.rows.readHeld(ctx, where, from, func(row *outboxread.Row) error {
			w.Progress.Count()
			return j.ledger.addState(ctx, w.rowFingerprint(row).hash, w.Table.identify(row), entry, j.heldScan)
		})
	}
	if w.Table.Where != "" && !j.tableOnly {
		if err := read(entryExcluded, "("+w.Table.Where+"\n) IS NOT TRUE", j.survey.lowestSerial); err != nil {
			return err
		}
	}
	switch {
	case j.keepsRows:
		return nil
	case j.pending == "":
		return read(entryHeld, "TRUE", 0)
	}
	return read(entryHeld, j.pending, j.survey.lowestSerial)
}
