// Package replay publishes past outbox rows again, for the replay command and for fix. It reads the rows from the
// binlog or from their tables, builds their records with the relay's rules, and adds a header that marks each as a
// replay.
//
// Published records cannot be taken back, so a replay has two phases. [Replayer.Plan] reads the rows without
// publishing, counts them, and checks the topics and ACLs. [Replayer.Run] then reads the rows again and publishes them.
// Both use forEachRecord, which builds each row's record (build_record.go) and asks a selector (selector.go) whether to
// publish it. If an INSERT cannot be published but the row was corrected in its table, the corrected row is published
// instead (corrected_rows.go).
package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/time/rate"

	"outbox-relay/binlog"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/repair/poisonread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// From says where a replay reads its rows.
type From uint8

// The places from which rows can be read.
const (
	// FromAuto reads the binlog if the request has a start time and no SQL condition, and the source is not in poll mode.
	// Otherwise it reads the tables. If the cleanup may have deleted selected rows from those tables, the replay fails or
	// warns.
	FromAuto From = iota
	// FromTable reads the tables. By choosing it, the operator accepts that deleted rows are left out.
	FromTable
	// FromBinlog reads the binlog. MySQL cannot evaluate a condition there, so only "column = 'value'" is supported.
	FromBinlog
)

// Request says what to replay.
type Request struct {
	outboxread.Selection

	From      From
	OnlyTopic string // if set, only the rows that their rule sends to this topic are replayed
	Topic     string // if set, all records go to this topic instead of the topics of their rules
	Rate      int    // records per second; 0 for no limit
}

// Replayer replays rows of one source. It keeps state from Plan to Run, so it must not be used concurrently.
//
// Poll mode shows in two places. Rows.Binlog is nil if this command is configured for poll mode. Polls tells whether
// the relay itself polls, which can differ if the operator runs the replay with --set source.mode=binlog.
type Replayer struct {
	Rows     *outboxread.Reader         // reads the rows and builds their records
	Cluster  *kafkaread.Cluster         // describes the topics
	Kafka    publisher.Options          // configures the publisher
	Progress *outboxread.Progress       // reports the current phase and the number of rows read
	Polls    func(context.Context) bool // reports whether the relay's checkpoint was written in poll mode
	// EarlierRules returns a reader with the rules that applied when a row of the binlog was written, or nil if those
	// rules are unknown.
	EarlierRules func(context.Context, *outboxread.Row) *outboxread.Reader
	// MissingACLs returns the steps that grant the ACLs which are known to be missing for publishing to the topics.
	MissingACLs func(ctx context.Context, topics []string) problem.Steps
	// OnPublish, if not nil, is called for each row just before Run publishes it. The rows are certain to be in Kafka only
	// if Run then returns no error.
	OnPublish func(*outboxread.Row)
	// IDHeaders are the headers in which a record can carry its row's id, as in poisonread.Reader.
	IDHeaders []string

	corrected *correctedRows // the corrected rows that the last Plan has found
	meter     recordsize.Meter
}

// Result counts the rows of a replay.
type Result struct {
	From      string           `json:"from"`      // what was read, "binlog" or "table"; see newSelector
	Records   int64            `json:"records"`   // the rows that are selected for publishing
	Topics    map[string]int64 `json:"topics"`    // Records, by topic
	Published int64            `json:"published"` // the records that Kafka has acknowledged
	Ignored   int64            `json:"ignored"`   // the rows that the rules ignore
	Poison    int64            `json:"poison"`    // the rows that a rule or a schema rejects
	Warnings  []string         `json:"warnings,omitempty"`
	// Undated counts the table rows that were left out of a time range because their time column has no value.
	Undated int64 `json:"undated"`
	// Incomplete is set if rows that may belong to the selection were left out. Warnings has the reasons.
	Incomplete bool `json:"incomplete"`
	// Unroutable counts the rows whose topic does not exist, or whose columns do not fit the rules.
	Unroutable int64 `json:"unroutable"`
	// Unsent lists the poison rows, the unroutable rows, and the rows whose records Kafka has rejected.
	Unsent []*UnsentGroup `json:"unsent,omitempty"`
}

func (r *Result) warn(text string) {
	if !slices.Contains(r.Warnings, text) {
		r.Warnings = append(r.Warnings, text)
	}
}

func (r *Result) warnIncomplete(warning string) {
	r.warn(warning)
	r.Incomplete = true
}

// Plan reads and counts the rows, and publishes nothing. It also finds the corrected rows that a later Run publishes.
//
// Plan fails if an ACL is missing, or if a required topic does not exist and will not be created. A topic is required
// if the request names it, and every topic is required if OnPublish is set. The rows of any other absent topic are only
// counted as Unroutable.
func (r *Replayer) Plan(ctx context.Context, q Request) (Result, error) {
	q.Rate = 0
	r.corrected = &correctedRows{
		reader:  poisonread.Reader{Rules: r.Rows, Server: r.Rows, IDHeaders: r.IDHeaders},
		indexes: map[permit.RowPosition]int{},
	}

	// The first count collects the INSERTs that cannot be published. If there are any, look for their corrected rows, and
	// count again with those.
	plan, err := r.countRows(ctx, q)
	if err == nil && len(r.corrected.rows) > 0 {
		r.Progress.Begin("looking for corrected rows")
		if failed := r.corrected.lookUpInTables(ctx, q.Selection); failed != nil {
			plan.warn("cannot look for corrected rows in the tables: " + failed.Error())
		} else {
			plan, err = r.countRows(ctx, q)
		}
	}

	if err == nil && plan.From == "binlog" {
		if r.Polls(ctx) {
			plan.warn(outboxread.PollModeWarning)
		}
		err = withBinlogAdvice(r.checkBinlogCoversRange(ctx, q, &plan))
	}
	if err != nil || plan.Records == 0 {
		return plan, err
	}

	topics := slices.Sorted(maps.Keys(plan.Topics))
	if grants := r.MissingACLs(ctx, topics); len(grants) > 0 {
		return plan, problem.Wrap(errors.New("the Kafka user is missing ACLs, so nothing was published"), grants...)
	}
	for _, name := range topics {
		t, err := r.Cluster.Describe(ctx, name)
		if err := r.checkTargetTopic(&plan, name, t, err); err != nil {
			return plan, err
		}
	}
	return plan, nil
}

// countRows reads the rows as Run would, and returns the counts without publishing anything.
func (r *Replayer) countRows(ctx context.Context, q Request) (Result, error) {
	r.Progress.Begin("counting rows")
	// Rows.Binlog is nil in poll mode.
	s, err := newSelector(q, r.Rows.Binlog == nil)
	if err != nil {
		return Result{}, err
	}

	err = r.forEachRecord(ctx, s, func(*outboxread.Row, *router.Record) error { return nil })
	s.result.Unsent = s.unsent.groups
	return s.result, err
}

// checkTargetTopic checks a topic to which the replay would publish. t and err are the results of describing the topic,
// where zero partitions without an error mean that the topic does not exist. checkTargetTopic returns an error if the
// replay could not write to the topic, and adds a warning to plan if the topic may be compacted.
func (r *Replayer) checkTargetTopic(plan *Result, name string, t kafkaread.Topic, err error) error {
	switch {
	case err != nil && t.Partitions == 0:
		return err
	case err != nil:
		plan.warn("cannot tell whether the topic is compacted: " + err.Error())
	case t.Partitions == 0 && !r.createsTopics():
		return errNoTopic(name)
	case t.Compacted:
		plan.warn("topic " + name + ` is compacted, so replayed rows will replace newer values of their keys; ` +
			`"outbox-relay verify --repair" avoids that`)
	}
	return nil
}

// ErrRejected means that a replay has reached its end, but Kafka has rejected some of its records.
var ErrRejected = errors.New("Kafka has rejected rows")

// Run publishes the selected rows. It does not repeat Plan's final checks of the ACLs and of the binlog's start. If the
// last Plan has found a corrected row for an INSERT, Run publishes that row in place of the INSERT.
//
// Run continues after a row that cannot be published, and lists that row in Result.Unsent. If Kafka has rejected a
// record and nothing else has failed, the error wraps ErrRejected. The result is valid even with an error.
func (r *Replayer) Run(ctx context.Context, q Request) (Result, error) {
	r.Progress.Begin("publishing rows")
	s, err := newSelector(q, r.Rows.Binlog == nil)
	if err != nil {
		return Result{}, err
	}
	pub, err := republish.StartPublisher(ctx, r.Kafka)
	if err != nil {
		return Result{}, err
	}
	// The publisher continues after Kafka has rejected a record. List that record's row as unsent.
	pub.OnSkip = func(bad *poison.Poison, rec *router.Record) {
		s.unsent.add(rec.Table, rowName(rec.Trace), bad.Reason, bad)
	}

	// The burst allows 10 ms worth of records at once, so that timers that fire late do not lower the rate.
	limit := rate.NewLimiter(cmp.Or(rate.Limit(q.Rate), rate.Inf), max(q.Rate/100, 1))
	err = r.forEachRecord(ctx, s, func(row *outboxread.Row, rec *router.Record) error {
		if r.OnPublish != nil {
			r.OnPublish(row)
		}
		if !limit.Allow() {
			// Send the enqueued records now, so that they do not wait in a batch during the pause.
			pub.Flush()
			if err := limit.Wait(ctx); err != nil {
				return err
			}
		}

		// Trace carries the row's name to OnSkip, in case Kafka rejects the record.
		rec.Trace = []byte(s.listedName(row))
		return pub.Publish(rec)
	})

	// Drain waits for Kafka's acknowledgements. It runs after an error too, so that Published counts what was sent.
	err = cmp.Or(err, pub.Drain())
	pub.Close()

	s.result.Published, s.result.Unsent = pub.Acked(), s.unsent.groups
	if rejected := pub.Rejected(); err == nil && rejected != nil {
		err = fmt.Errorf("%w: %w", ErrRejected, rejected)
	}
	return s.result, err
}

// forEachRecord reads the rows, builds their records, and calls publish for each row that s selects. The record is
// reused for the next row.
func (r *Replayer) forEachRecord(
	ctx context.Context, s *selector, publish func(*outboxread.Row, *router.Record) error,
) error {
	s.corrected, s.topics = r.corrected, map[string]kafkaread.Topic{}
	var rec router.Record
	err := r.readRows(ctx, s, func(row *outboxread.Row) error {
		r.Progress.Count()
		// routed is false without an error if the rules ignore the row. selectRow counts the row in the result, and redirects
		// rec to Request.Topic. It absorbs the error of a poison or unroutable row, and returns an error only if the replay
		// must stop.
		routed, err := r.buildOriginalOrCorrected(ctx, s, row, &rec)
		selected, err := s.selectRow(row, &rec, routed, err)
		if !selected {
			return err
		}
		return publish(row, &rec)
	})
	// finish adds the last warnings. It fails if the request is probably a mistake, such as a --topic that was meant as a
	// filter.
	return cmp.Or(err, s.finish())
}

// checkBinlogCoversRange handles a time range that starts before the oldest binlog file. Even if no binlog was purged,
// the tables can have older rows, for example after a restore from a backup. The replay would miss those rows without
// any sign. So checkBinlogCoversRange fails if the request has a start time and the tables have selected rows that are
// older than the binlog. For any other range that starts too early, it adds a warning to plan.
func (r *Replayer) checkBinlogCoversRange(ctx context.Context, q Request, plan *Result) error {
	begin, err := r.Rows.OldestBinlogTime(ctx)
	// A request without a start time has a zero Since, which also counts as starting before the binlog.
	if err != nil || !q.Since.Before(begin) {
		return err
	}

	if q.Since.IsZero() {
		plan.warn("rows from before the binlog are left out: it begins at " + quote.UTC(begin))
		return nil
	}

	r.Progress.Begin("looking for rows that are older than the binlog")
	text := "it begins at " + quote.UTC(begin)
	switch older, err := r.Rows.HasRowOlderThanBinlog(ctx, q.Selection, begin); {
	case err != nil:
		return err
	case older:
		return fmt.Errorf("%w: %s, and the tables have older rows", outboxread.ErrPurged, text)
	}
	plan.warn("the binlog does not go back as far as --since: " + text)
	return nil
}

// withBinlogAdvice adds advice to an error which means that the binlog is purged or unreadable. It returns any other
// error unchanged.
func withBinlogAdvice(err error) error {
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok { // drop its hint, which is meant for a halted relay
		err = errors.New("cannot read the binlog: " + outboxread.HaltCause(halt))
	} else if !errors.Is(err, outboxread.ErrPurged) {
		return err
	}
	return fmt.Errorf("%w; choose a later time, or add --from table to replay the rows that are still in the table", err)
}

// readRows calls visit for each row of the request, from the binlog or from the tables as s has chosen.
func (r *Replayer) readRows(ctx context.Context, s *selector, visit func(*outboxread.Row) error) error {
	if s.result.From == "binlog" {
		r.Rows.OnUnreadable = s.warnUnreadBinlog
		defer func() { r.Rows.OnUnreadable = nil }()
		return withBinlogAdvice(r.Rows.ReadBinlog(ctx, s.Selection, visit))
	}

	for i := range r.Rows.Tables {
		if t := &r.Rows.Tables[i]; s.Covers(t.Name) {
			if err := r.readTable(ctx, t, s, visit); err != nil {
				return err
			}
		}
	}
	return nil
}

// readTable calls visit for each row of a table that matches the request and is certain to be in its time range.
// beginTable warns or fails if the cleanup may have deleted selected rows. endTable warns about the rows that inRange
// has left out because their time is missing or depends on the time zone. dating is the column and zone that were used.
func (r *Replayer) readTable(
	ctx context.Context, t *outboxread.Table, s *selector, visit func(*outboxread.Row) error,
) error {
	if err := s.beginTable(t); err != nil {
		return err
	}

	// Read the rows in the order in which they were written. With a rate limit, each transaction reads at most one
	// second's worth of rows, so that a slow replay does not keep a transaction open for long.
	how := outboxread.Scan{InOrder: true, ChunkRows: s.Rate}
	dating, err := r.Rows.ReadTable(ctx, t, s.Selection, how, func(row *outboxread.Row) error {
		if !s.inRange(t, row) {
			return nil
		}
		return visit(row)
	})
	s.endTable(t, dating)
	return err
}
