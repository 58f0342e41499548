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
	maxIDRanges    = 100_000 // bounds the memory for the ids of one table
	maxShownIDGaps = 8
)

// UnverifiedTable says why a table may have lost rows that no comparison can see.
type UnverifiedTable struct {
	Table string // or the pattern of a rule
	// Why completes a sentence about the table, such as "lacks the ids 17,34".
	Why string
	// CleanupMayHaveDeleted is set if after_publish may have deleted such rows.
	CleanupMayHaveDeleted bool
}

// autoIncrementIDs are the AUTO_INCREMENT values of the rows that a comparison has read, from a table and from the binlog.
type autoIncrementIDs struct {
	outboxread.AutoIncrement

	ranges        []loss.IDRange
	tooManyRanges bool // there are too many gaps to keep

	lowest       uint64 // the lowest in the table; 0 for none
	lowestMicros int64  // the time of that row
	// idOneCommitMicros is the commit time of the first INSERT with the value 1; 0 if the binlog has none.
	idOneCommitMicros int64
	// highestBeforeLoss is the highest of a row in the table that the relay had published before the loss; 0 for none.
	highestBeforeLoss uint64
	// highestLongBeforeLoss is the highest that was published so long before the loss that no lower one was still uncommitted.
	highestLongBeforeLoss uint64
}

// loadCounters must precede the first row, so that every id below a counter is of a row that is read.
func (ts *tableSet) loadCounters(ctx context.Context) error {
	if !ts.isForLossWithoutIDs() {
		return nil
	}
	counters, err := ts.Rows.AutoIncrements(ctx)
	if err != nil {
		return err
	}
	for name, counter := range counters {
		ts.list[ts.numberOf(name)].autoIncrement = &autoIncrementIDs{AutoIncrement: counter}
	}
	return backoff.Sleep(ctx, outboxread.CommitDelay) // for the transactions that have taken the last ids
}

// add notes a row, and returns its value or 0.
func (s *autoIncrementIDs) add(row *outboxread.Row) uint64 {
	id := row.Integer(s.Column)
	if id == 1 && row.FromBinlog {
		s.idOneCommitMicros = cmp.Or(s.idOneCommitMicros, row.Micros)
	}
	if id == 0 || s.tooManyRanges {
		return id
	}
	if !row.FromBinlog && (s.lowest == 0 || id < s.lowest) {
		s.lowest, s.lowestMicros = id, row.Micros
	}
	if n := len(s.ranges); n > 0 && s.ranges[n-1].Last+1 == id {
		s.ranges[n-1].Last = id
		return id
	}
	s.ranges = append(s.ranges, loss.IDRange{First: id, Last: id})
	if len(s.ranges) >= 2*maxIDRanges {
		s.ranges = loss.NewIDRanges(s.ranges).Spans
		s.tooManyRanges = len(s.ranges) > maxIDRanges
	}
	return id
}

// trackPublishedBeforeLoss takes a row that has an equal record. Only the record's time counts, which is not the application's.
func (ts *tableSet) trackPublishedBeforeLoss(e, record *entry) {
	t := ts.list[e.table]
	if t.autoIncrement == nil || t.ruleSetsTime || e.commitMillis > 0 || !e.ids.has(hasID) || !record.record.has(wasPublishedByRelay) {
		return
	}
	s, began := t.autoIncrement, ts.request.Loss.From
	if record.millis > 0 && record.millis < began.UnixMilli()+roundingMillis {
		s.highestBeforeLoss = max(s.highestBeforeLoss, e.rowSerial)
	}
	if record.millis > 0 && record.millis < began.Add(-lookBackMargin).UnixMilli() {
		s.highestLongBeforeLoss = max(s.highestLongBeforeLoss, e.rowSerial)
	}
}

// describeIDGaps describes the ids that no row has, from one up to the counter. It returns "" if there are none.
func (s *autoIncrementIDs) describeIDGaps(from uint64) string {
	if s.tooManyRanges {
		return "is missing too many ids to list"
	}
	read := loss.NewIDRanges(s.ranges)
	earlier := read.Absent(loss.IDRange{First: from, Last: s.highestBeforeLoss}).Count()
	gaps := read.Absent(loss.IDRange{First: max(from, s.highestBeforeLoss), Last: s.Next - 1})
	var parts []string
	switch {
	case len(gaps.Spans) > maxShownIDGaps:
		last := loss.IDs{Spans: gaps.Spans[len(gaps.Spans)-maxShownIDGaps:]}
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

// UnverifiedTables returns the tables of Request.Loss that may have lost rows which the binlog lacks. Call it only if the report is
// Incomplete. It ignores the Doubts.
func (r *Report) UnverifiedTables(ctx context.Context) (gaps []UnverifiedTable, _ error) {
	run, l := r.run, *r.run.request.Loss
	withinBinlog := r.survivingRecords.lossBeganWithinBinlog() || run.binlogOutlastsRetention(ctx, l)
	if withinBinlog && !run.isPolling() && !slices.ContainsFunc(run.losses, mayIncludeUnreadRows) {
		return nil, nil
	}

	for _, rule := range run.Rows.Router.Tables() {
		exists := func(t outboxread.Table) bool { return rule.Covers(router.TableName(t.Name), run.Rows.FoldCase) }
		if !slices.ContainsFunc(run.Rows.Tables, exists) {
			gaps = append(gaps, UnverifiedTable{Table: rule.String(), Why: "does not exist, so it may have been dropped with its rows"})
		}
	}
	tables := slices.DeleteFunc(slices.Clone(run.Rows.Tables), func(t outboxread.Table) bool {
		return !lossIncludesTable(l, router.TableName(t.Name))
	})
	since := l.From
	if since.Unix() <= 0 && l.OfPublishedRows() { // such as that of a re-created topic
		since = run.builder.firstStart()
		var err error
		if tables, err = run.tablesNotFullyInBinlog(ctx, tables, since); err != nil {
			return nil, err
		}
	}
	for i := range tables {
		t := &tables[i]
		s := run.tables.list[run.tables.numberOf(t.Name)].autoIncrement
		hasRow := func(id uint64) (bool, error) { return run.Rows.HasRow(ctx, t, s.Column, id) }
		why, complete, err := explainUnverified(s, l, since, hasRow)
		if err != nil {
			return nil, err
		}
		// The relay deletes no row that it has not published, or that the audit has yet to read back.
		deletes := l.OfPublishedRows() && l.Reason != loss.Unaudited && t.MayHaveDeleted(since)
		if why != "" {
			gaps = append(gaps, UnverifiedTable{Table: router.TableName(t.Name).String(), Why: why, CleanupMayHaveDeleted: deletes && !complete})
		}
	}
	return gaps, nil
}

// explainUnverified returns Gap.Why for the rows of a table since a time, or "". complete is set if no id is absent.
func explainUnverified(
	s *autoIncrementIDs, l loss.Loss, since time.Time, hasRow func(id uint64) (bool, error),
) (why string, complete bool, err error) {
	if s == nil {
		return "has no AUTO_INCREMENT key that would reveal deleted rows", false, nil
	}
	first := cmp.Or(s.lowest, s.Next)
	from, hasRowBeforeLoss := max(s.highestLongBeforeLoss, first-1, 1), s.highestBeforeLoss > 0
	switch {
	case s.highestLongBeforeLoss > 0:
	case first == 1: // the application may write its time in any zone
		hasRowBeforeLoss = hasRowBeforeLoss || s.lowestMicros > 0 && s.lowestMicros < since.Add(-maxZoneDifference).UnixMicro()
	default: // a row that was not read is older than the loss in every zone
		older, err := hasRow(first - 1)
		if err != nil {
			return "", false, err
		}
		switch {
		case older:
			from, hasRowBeforeLoss = first, true
		case !l.OfPublishedRows() && !hasRowBeforeLoss:
			from = first // the rows before it were probably published, and then deleted
		case l.From.Unix() <= 0:
			from = 1
		}
	}
	idGaps := s.describeIDGaps(from)
	const noEarlierRow = "has no row that is known to be from before the loss"
	switch {
	case hasRowBeforeLoss:
		return idGaps, idGaps == "", nil
	case idGaps == "":
		return noEarlierRow, from == 1, nil
	}
	return idGaps + ", and " + noEarlierRow, false, nil
}

// tablesNotFullyInBinlog returns the tables without those of which the binlog has every row since the relay's first start.
func (r *run) tablesNotFullyInBinlog(
	ctx context.Context, tables []outboxread.Table, began time.Time,
) ([]outboxread.Table, error) {
	h := r.builder.ruleHistory.history
	if began.IsZero() || r.source.binlogOldest.IsZero() || h.Starts[0].Position == nil ||
		slices.ContainsFunc(r.losses, mayIncludeUnreadRows) {
		return tables, nil
	}
	created, err := r.Rows.CreationTimes(ctx, tables)
	// A table that is newer than the start may be a copy. One that had rows then may only have been rebuilt, unless
	// the binlog has its very first row.
	return slices.DeleteFunc(tables, func(t outboxread.Table) bool {
		content, _ := h.ContentAtStart(router.TableName(t.Name))
		s := r.tables.list[r.tables.numberOf(t.Name)].autoIncrement
		hasFirstRow := s != nil && s.idOneCommitMicros > 0 && s.idOneCommitMicros/1000 <= began.UnixMilli()
		noOlderRows := content.Empty || hasFirstRow

		at := created[t.Name]
		return noOlderRows && !at.Before(r.source.binlogOldest) && !at.After(began)
	}), err
}

// binlogOutlastsRetention reports whether the binlog that was read has every row that the topics of a loss would still keep.
// For example, with 30 days of binlog and a retention of 7, the rows that nobody can compare expired 23 days ago.
func (r *run) binlogOutlastsRetention(ctx context.Context, l loss.Loss) bool {
	h, from := r.builder.ruleHistory.history, r.source.binlogReadFrom
	if l.Reason != loss.KafkaTruncated || h == nil || from.IsZero() {
		return false
	}

	for _, name := range l.Topics {
		n, err := r.topics.numberOf(ctx, name, false)
		if err != nil || r.topics.list[n].Retention <= 0 {
			return false
		}

		kept := l.To.Add(-r.topics.list[n].Retention - lookBackMargin) // a record may be dated later than its row
		renewsOldRows := func(s rulehistory.Start) bool { return len(s.Snapshots) > 0 && s.At > kept.UnixMilli() }
		if from.After(kept) || slices.ContainsFunc(h.Starts, renewsOldRows) {
			return false
		}
	}
	return len(l.Topics) > 0
}

// mayIncludeUnreadRows reports whether a possible loss casts doubt on the binlog, and not only on Kafka.
func mayIncludeUnreadRows(l loss.Loss) bool { return !l.OfPublishedRows() }
