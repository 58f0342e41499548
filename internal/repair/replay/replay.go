// Package replay publishes past outbox rows again.
package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"outbox-relay/binlog"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/poisonrows/poisonread"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// Header marks each record of a replay.
const Header = republish.Header

// From says where rows are read.
type From uint8

// The origins of rows.
const (
	// FromAuto reads the binlog for a time range without a condition, and otherwise the tables. It fails if those may
	// have lost selected rows.
	FromAuto From = iota
	// FromTable reads the tables, and so accepts that deleted rows are left out.
	FromTable
	// FromBinlog reads the binlog. A condition must have the form of outboxread.Equality.
	FromBinlog
)

// Request says what to replay.
type Request struct {
	outboxread.Selection

	From      From
	OnlyTopic string // leaves out rows whose rule names another topic
	Topic     string // receives all records, instead of the rules' topics
	Rate      int    // records per second; 0 for no limit
}

// Replayer replays rows of one source.
type Replayer struct {
	Rows     *outboxread.Reader
	Cluster  *kafkaread.Cluster
	Kafka    kafka.Options
	Progress *outboxread.Progress
	Polls    func(context.Context) bool // whether the relay's checkpoint is that of poll mode
	// EarlierRules returns a reader with the rules that the relay had for a row of the binlog, or nil.
	EarlierRules func(context.Context, *outboxread.Row) *outboxread.Reader
	// MissingACLs returns the steps that grant what publishing to some topics is known to lack.
	MissingACLs func(ctx context.Context, topics []string) problem.Steps
	// Publishing, if not nil, sees each row that Run publishes, before Kafka has it. Kafka has them all only if Run
	// returns no error.
	OnPublish func(*outboxread.Row)
	// IDHeaders are as in poisonread.Reader.
	IDHeaders []string

	corrected *correctedRows // of the last Plan
	meter     recordsize.Meter
}

// Result counts the rows of a replay.
type Result struct {
	From      string           `json:"from"` // binlog or table
	Records   int64            `json:"records"`
	Topics    map[string]int64 `json:"topics"`
	Published int64            `json:"published"`
	Ignored   int64            `json:"ignored"`
	Poison    int64            `json:"poison"`
	Warnings  []string         `json:"warnings,omitempty"`
	// Undated counts the rows of tables that have no time, and so were left out of the range.
	Undated int64 `json:"undated"`
	// Incomplete is set if rows that may be in the selection were left out; Warnings say why.
	Incomplete bool `json:"incomplete"`
	// Unroutable counts the rows whose topic does not exist, or whose columns fit no rules.
	Unroutable int64 `json:"unroutable"`
	// Unsent names the poison and unroutable rows, and those that Kafka has rejected.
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

// Plan reads the rows and publishes nothing. It fails if an ACL is missing, or a topic that the replay requires.
func (r *Replayer) Plan(ctx context.Context, q Request) (Result, error) {
	q.Rate = 0
	r.corrected = &correctedRows{
		reader:  poisonread.Reader{Rules: r.Rows, Server: r.Rows, IDHeaders: r.IDHeaders},
		indexes: map[poisonrows.RowPosition]int{},
	}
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

func (r *Replayer) countRows(ctx context.Context, q Request) (Result, error) {
	r.Progress.Begin("counting rows")
	s, err := newSelector(q, r.Rows.Binlog == nil)
	if err != nil {
		return Result{}, err
	}

	err = r.forEachRecord(ctx, s, func(*outboxread.Row, *router.Record) error { return nil })
	s.result.Unsent = s.unsent.groups
	return s.result, err
}

// checkTargetTopic takes the result of describing a topic. It returns an error if the replay could not write to it.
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

// Run publishes the rows, and goes on after those that cannot be sent. The result is valid with an error too.
// The corrected rows that Plan has found take the places of their INSERTs.
func (r *Replayer) Run(ctx context.Context, q Request) (Result, error) {
	r.Progress.Begin("publishing rows")
	s, err := newSelector(q, r.Rows.Binlog == nil)
	if err != nil {
		return Result{}, err
	}
	p, err := republish.StartPublisher(ctx, r.Kafka)
	if err != nil {
		return Result{}, err
	}
	p.SkipsRejected = true
	p.OnSkip = func(poison *relay.Poison, rec *router.Record) {
		s.unsent.add(rec.Table, rowName(rec.Trace), poison.Reason, poison)
	}

	// The burst makes up for timers that fire late.
	limit := rate.NewLimiter(cmp.Or(rate.Limit(q.Rate), rate.Inf), max(q.Rate/100, 1))
	err = r.forEachRecord(ctx, s, func(row *outboxread.Row, rec *router.Record) error {
		if r.OnPublish != nil {
			r.OnPublish(row)
		}
		if !limit.Allow() {
			p.Flush()
			if err := limit.Wait(ctx); err != nil {
				return err
			}
		}
		rec.Trace = []byte(s.nameOf(row))
		return p.Publish(rec)
	})
	err = cmp.Or(err, p.Drain())
	p.Close()

	s.result.Published, s.result.Unsent = p.Acked(), s.unsent.groups
	if rejected := p.Rejected(); err == nil && rejected != nil {
		err = fmt.Errorf("%w: %w", ErrRejected, rejected)
	}
	return s.result, err
}

func (r *Replayer) forEachRecord(ctx context.Context, s *selector, publish func(*outboxread.Row, *router.Record) error) error {
	s.corrected, s.topics = r.corrected, map[string]kafkaread.Topic{}
	var rec router.Record
	err := r.readRows(ctx, s, func(row *outboxread.Row) error {
		r.Progress.Count()
		routed, err := r.buildOriginalOrCorrected(ctx, s, row, &rec)
		selected, err := s.selectRow(row, &rec, routed, err)
		if !selected {
			return err
		}
		return publish(row, &rec)
	})
	return cmp.Or(err, s.finish())
}

// checkBinlogCoversRange fails if the tables have a history that the binlog lacks, although nothing was purged.
func (r *Replayer) checkBinlogCoversRange(ctx context.Context, q Request, plan *Result) error {
	begin, err := r.Rows.OldestBinlogTime(ctx)
	if err != nil || !q.Since.Before(begin) {
		return err
	}
	if q.Since.IsZero() {
		plan.warn("rows from before the binlog are left out: it begins at " + begin.UTC().Format(time.RFC3339))
		return nil
	}
	r.Progress.Begin("looking for rows that are older than the binlog")
	text := "it begins at " + begin.UTC().Format(time.RFC3339)
	switch older, err := r.Rows.HasRowOlderThanBinlog(ctx, q.Selection, begin); {
	case err != nil:
		return err
	case older:
		return fmt.Errorf("%w: %s, and the tables have older rows", outboxread.ErrPurged, text)
	}
	plan.warn("the binlog does not go back as far as --since: " + text)
	return nil
}

// withBinlogAdvice adds advice to an error of reading the binlog.
func withBinlogAdvice(err error) error {
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok { // its hint is for the relay
		err = errors.New("cannot read the binlog: " + outboxread.HaltCause(halt))
	} else if !errors.Is(err, outboxread.ErrPurged) {
		return err
	}
	return fmt.Errorf("%w; choose a later time, or add --from table to replay the rows that are still in the table", err)
}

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

func (r *Replayer) readTable(
	ctx context.Context, t *outboxread.Table, s *selector, visit func(*outboxread.Row) error,
) error {
	if err := s.beginTable(t); err != nil {
		return err
	}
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
