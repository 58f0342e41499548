// Package watch checks another relay, such as Debezium or a polling worker. It matches the rows of one outbox table
// with Kafka records by the event's id. It writes to neither server, takes no lease and joins no group.
package watch

import (
	"cmp"
	"context"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/command/outboxread"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// secondLook is the longest pause before the topics are read again for rows without a record.
const secondLook = 5 * time.Second

// Table names the columns that mean something. Any may be empty.
type Table struct {
	IDColumns   []string // that may hold the event's id
	TimeColumn  string
	Serial      string // the AUTO_INCREMENT column
	RouteColumn string // that seems to choose the topic
	// Pending is the SQL condition of the rows that the relay has yet to send.
	Pending string
	// UnclearStatus is set if a status column exists, but Pending could not be derived from it.
	UnclearStatus bool
}

// Request is what the user asks for.
type Request struct {
	Topics       []string // names, or patterns with *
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

	rows   *rowSource
	topics *topics
	judge  *judge

	seq        uint64 // of the last row of the binlog
	futureRows bool
	failed     bool // the last round
}

// Open finds the start of the period and the event's id. The Watcher works until ctx ends.
func Open(ctx context.Context, o Options) (_ *Watcher, err error) {
	cluster, err := o.Connect(ctx)
	if err != nil {
		return nil, err
	}
	w := &Watcher{Options: o, topics: &topics{cluster: cluster, patterns: o.Topics}}
	w.rows = &rowSource{Options: &w.Options, table: &o.Rows.Tables[0]}
	w.judge = &judge{
		Options: &w.Options, ledger: newLedger(o.TempDir), topics: w.topics, routes: newRoutes(), pending: o.Table.Pending,
	}
	defer func() {
		if err != nil {
			w.Close()
		}
	}()
	w.Progress.Begin("finding the period")
	if err := w.rows.findStart(ctx); err != nil {
		return nil, err
	}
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
	began := time.Now()
	if err := w.read(ctx); err != nil {
		return nil, err
	}
	if err := w.lookAgain(ctx); err != nil {
		return nil, err
	}
	if report, err = w.judge.conclude(ctx, began); err != nil {
		return nil, err
	}
	w.annotate(report)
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
	if err := w.rows.readBinlog(ctx, addRow); err != nil {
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

// readHeld enters the rows that the table shows as not yet sent. Without a status, those are all its rows.
func (w *Watcher) readHeld(ctx context.Context) error {
	j := w.judge
	if j.keepsRows {
		return nil
	}
	var from uint64
	if j.pending != "" {
		from = j.survey.lowestSerial
	}
	j.heldScan = time.Now().UnixMicro()
	w.Progress.Begin("reading the rows that wait")
	return w.rows.readHeld(ctx, cmp.Or(j.pending, "TRUE"), from, func(row *outboxread.Row) error {
		w.Progress.Count()
		return j.ledger.addHeld(ctx, hashID(rowField(row, w.Matching.ID.Column)), j.heldScan)
	})
}

// annotate says what was not checked.
func (w *Watcher) annotate(r *Report) {
	j := w.judge
	r.Topics, r.Notes, r.Binlog = w.topics.names(), w.rows.notes(), !j.tableOnly
	r.Complete = w.rows.unread == ""
	if j.sharedIDs && len(w.Matching.Content) == 0 {
		r.Complete = false
		r.Notes = append(r.Notes, "different events in these topics have the same id, so another table's record can "+
			"hide a loss; choose an id that is unique with --id and --id-column")
	}
	if j.tableOnly && j.pending == "" && 10*r.Counts.Delivered < j.strangers {
		r.Complete = false
		r.Notes = append(r.Notes, "few records have a row in the table; if the relay deletes rows, only the binlog "+
			"can show a loss")
	}
	if n := r.Counts.RecordsWithoutID; n > 0 {
		r.Notes = append(r.Notes, quote.Counted(n, "record has", "records have")+" no "+w.Matching.ID.Record.String()+
			" and cannot be matched")
	}
	if c := r.Counts; c.Missing+c.Unknown+c.Waiting > 0 && w.topics.hasWildcard() {
		r.Notes = append(r.Notes, "a wildcard matches only the topics that the Kafka user may Describe; if a topic is "+
			"not listed, allow Describe and Read on it")
	}
	if w.Table.UnclearStatus {
		r.Notes = append(r.Notes, "the table's status does not show which rows were sent; say so with --pending")
	}
	const smallestZoneOffset = 30 * time.Minute
	if w.futureRows || j.tableOnly && r.Delay != nil && r.Delay.P50 >= smallestZoneOffset.Seconds() {
		r.Notes = append(r.Notes, w.Table.TimeColumn+" is far from the present or from the records' timestamps; if the "+
			"application writes it in another zone than the server's, pass --time-zone")
	}
}
