package verify

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Where no binlog covers a possible loss, only AUTO_INCREMENT ids can show that no row was deleted. They must have no
// gap, and must continue those from before the loss, because a TRUNCATE starts them again.

const (
	maxSpans  = 100_000 // bounds the memory for the ids of one table
	shownGaps = 8
)

// Gap says why a table may have lost rows that no comparison can see.
type Gap struct {
	Table string // or the pattern of a rule
	// Why completes a sentence about the table, such as "lacks the ids 17,34".
	Why string
	// Deleted is set if after_publish may have deleted such rows.
	Deleted bool
}

// serials are the AUTO_INCREMENT values of the rows that a comparison has read, from a table and from the binlog.
type serials struct {
	outboxread.AutoIncrement

	spans    []loss.IDRange
	overflow bool // there are too many gaps to keep

	first       uint64 // the lowest in the table; 0 for none
	firstMicros int64  // the time of that row
	// openedMicros is the commit time of the first INSERT with the value 1; 0 if the binlog has none.
	openedMicros int64
	// witness is the highest of a row in the table that the relay had published before the loss; 0 for none.
	witness uint64
	// settled is the highest that was published so long before the loss that no lower one was still uncommitted.
	settled uint64
}

// loadCounters must precede the first row, so that every id below a counter is of a row that is read.
func (ts *tableSet) loadCounters(ctx context.Context) error {
	if !ts.scopesLoss() {
		return nil
	}
	counters, err := ts.Rows.AutoIncrements(ctx)
	if err != nil {
		return err
	}
	for name, counter := range counters {
		ts.list[ts.numberOf(name)].serials = &serials{AutoIncrement: counter}
	}
	return backoff.Sleep(ctx, outboxread.CommitDelay) // for the transactions that have taken the last ids
}

// add notes a row, and returns its value or 0.
func (s *serials) add(row *outboxread.Row) uint64 {
	id := row.Integer(s.Column)
	if id == 1 && row.FromBinlog {
		s.openedMicros = cmp.Or(s.openedMicros, row.Micros)
	}
	if id == 0 || s.overflow {
		return id
	}
	if !row.FromBinlog && (s.first == 0 || id < s.first) {
		s.first, s.firstMicros = id, row.Micros
	}
	if n := len(s.spans); n > 0 && s.spans[n-1].Last+1 == id {
		s.spans[n-1].Last = id
		return id
	}
	s.spans = append(s.spans, loss.IDRange{First: id, Last: id})
	if len(s.spans) >= 2*maxSpans {
		s.spans = loss.NewIDRanges(s.spans).Spans
		s.overflow = len(s.spans) > maxSpans
	}
	return id
}

// noteWitness takes a row that has an equal record. Only the record's time counts, which is not the application's.
func (ts *tableSet) noteWitness(e, record *entry) {
	t := ts.list[e.table]
	if t.serials == nil || t.ruleSetsTime || e.committed > 0 || !e.ids.has(hasID) || !record.record.has(relayed) {
		return
	}
	s, began := t.serials, ts.request.Loss.From
	if record.millis > 0 && record.millis < began.UnixMilli()+timeRounding {
		s.witness = max(s.witness, e.rowKey)
	}
	if record.millis > 0 && record.millis < began.Add(-lookBack).UnixMilli() {
		s.settled = max(s.settled, e.rowKey)
	}
}

// lacking describes the ids that no row has, from one up to the counter. It returns "" if there are none.
func (s *serials) lacking(from uint64) string {
	if s.overflow {
		return "is missing too many ids to list"
	}
	read := loss.NewIDRanges(s.spans)
	earlier := read.Absent(loss.IDRange{First: from, Last: s.witness}).Count()
	gaps := read.Absent(loss.IDRange{First: max(from, s.witness), Last: s.Next - 1})
	var parts []string
	switch {
	case len(gaps.Spans) > shownGaps:
		last := loss.IDs{Spans: gaps.Spans[len(gaps.Spans)-shownGaps:]}
		parts = append(parts, fmt.Sprintf("%d ids, the last of them %s", gaps.Count(), last))
	case !gaps.IsZero():
		parts = append(parts, fmt.Sprintf("the %s %s", quote.Plural(gaps.Count(), "id", "ids"), gaps))
	}
	if earlier > 0 {
		parts = append(parts, quote.Count(earlier, "id")+
			" from just before the loss, which an open transaction may have been using")
	}
	if len(parts) == 0 {
		return ""
	}
	return "is missing " + strings.Join(parts, ", and ")
}

// Gaps returns the tables of Request.Loss that may have lost rows which the binlog lacks. Call it only if the report is
// Incomplete. It ignores the Doubts.
func (r *Report) Gaps(ctx context.Context) (gaps []Gap, _ error) {
	run, l := r.run, *r.run.request.Loss
	withinBinlog := r.survivors.boundLoss() || run.outlastsRetention(ctx, l)
	if withinBinlog && !run.polls() && !slices.ContainsFunc(run.losses, mayBeUnread) {
		return nil, nil
	}

	for _, rule := range run.Rows.Router.Tables() {
		exists := func(t outboxread.Table) bool { return rule.Covers(router.TableName(t.Name), run.Rows.FoldCase) }
		if !slices.ContainsFunc(run.Rows.Tables, exists) {
			gaps = append(gaps, Gap{Table: rule.String(), Why: "does not exist, so it may have been dropped with its rows"})
		}
	}
	tables := slices.DeleteFunc(slices.Clone(run.Rows.Tables), func(t outboxread.Table) bool {
		return !namesTable(l, router.TableName(t.Name))
	})
	since := l.From
	if since.Unix() <= 0 && l.OfPublishedRows() { // such as that of a re-created topic
		since = run.builder.firstStart()
		var err error
		if tables, err = run.notAllInBinlog(ctx, tables, since); err != nil {
			return nil, err
		}
	}
	for i := range tables {
		t := &tables[i]
		s := run.tables.list[run.tables.numberOf(t.Name)].serials
		hasRow := func(id uint64) (bool, error) { return run.Rows.HasRow(ctx, t, s.Column, id) }
		why, complete, err := gapOf(s, l, since, hasRow)
		if err != nil {
			return nil, err
		}
		// The relay deletes no row that it has not published, or that the audit has yet to read back.
		deletes := l.OfPublishedRows() && l.Reason != loss.Unaudited && t.MayHaveDeleted(since)
		if why != "" {
			gaps = append(gaps, Gap{Table: router.TableName(t.Name).String(), Why: why, Deleted: deletes && !complete})
		}
	}
	return gaps, nil
}

// gapOf returns Gap.Why for the rows of a table since a time, or "". complete is set if no id is absent.
func gapOf(
	s *serials, l loss.Loss, since time.Time, hasRow func(id uint64) (bool, error),
) (why string, complete bool, err error) {
	if s == nil {
		return "has no AUTO_INCREMENT key that would reveal deleted rows", false, nil
	}
	first := cmp.Or(s.first, s.Next)
	from, continues := max(s.settled, first-1, 1), s.witness > 0
	switch {
	case s.settled > 0:
	case first == 1: // the application may write its time in any zone
		continues = continues || s.firstMicros > 0 && s.firstMicros < since.Add(-zoneSpan).UnixMicro()
	default: // a row that was not read is older than the loss in every zone
		older, err := hasRow(first - 1)
		if err != nil {
			return "", false, err
		}
		switch {
		case older:
			from, continues = first, true
		case !l.OfPublishedRows() && !continues:
			from = first // the rows before it were probably published, and then deleted
		case l.From.Unix() <= 0:
			from = 1
		}
	}
	lacking := s.lacking(from)
	const unproved = "has no row that is known to be from before the loss"
	switch {
	case continues:
		return lacking, lacking == "", nil
	case lacking == "":
		return unproved, from == 1, nil
	}
	return lacking + ", and " + unproved, false, nil
}

// notAllInBinlog returns the tables without those of which the binlog has every row since the relay's first start.
func (r *run) notAllInBinlog(
	ctx context.Context, tables []outboxread.Table, began time.Time,
) ([]outboxread.Table, error) {
	h := r.builder.past.history
	if began.IsZero() || r.source.binlogBegin.IsZero() || h.Starts[0].Position == nil ||
		slices.ContainsFunc(r.losses, mayBeUnread) {
		return tables, nil
	}
	created, err := r.Rows.CreationTimes(ctx, tables)
	// A table that is newer than the start may be a copy. One that had rows then may only have been rebuilt, unless
	// the binlog has its very first row.
	return slices.DeleteFunc(tables, func(t outboxread.Table) bool {
		content, _ := h.ContentAtStart(router.TableName(t.Name))
		s := r.tables.list[r.tables.numberOf(t.Name)].serials
		hasFirstRow := s != nil && s.openedMicros > 0 && s.openedMicros/1000 <= began.UnixMilli()
		noOlderRows := content.Empty || hasFirstRow

		at := created[t.Name]
		return noOlderRows && !at.Before(r.source.binlogBegin) && !at.After(began)
	}), err
}

// outlastsRetention reports whether the binlog that was read has every row that the topics of a loss would still keep.
// For example, with 30 days of binlog and a retention of 7, the rows that nobody can compare expired 23 days ago.
func (r *run) outlastsRetention(ctx context.Context, l loss.Loss) bool {
	h, from := r.builder.past.history, r.source.binlogFrom
	if l.Reason != loss.KafkaTruncated || h == nil || from.IsZero() {
		return false
	}

	for _, name := range l.Topics {
		n, err := r.topics.numberOf(ctx, name, false)
		if err != nil || r.topics.list[n].Retention <= 0 {
			return false
		}

		kept := l.To.Add(-r.topics.list[n].Retention - lookBack) // a record may be dated later than its row
		renewsOldRows := func(s rulehistory.Start) bool { return len(s.Snapshots) > 0 && s.At > kept.UnixMilli() }
		if from.After(kept) || slices.ContainsFunc(h.Starts, renewsOldRows) {
			return false
		}
	}
	return len(l.Topics) > 0
}

// mayBeUnread reports whether a possible loss casts doubt on the binlog, and not only on Kafka.
func mayBeUnread(l loss.Loss) bool { return !l.OfPublishedRows() }
