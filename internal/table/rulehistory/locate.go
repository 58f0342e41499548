package rulehistory

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/router"
)

// To classify an old row, verify and the audit must find out which rules applied to the row, and whether the relay had
// to publish the row at all. Otherwise a row from before the relay's first start would be reported as missing. This
// file compares a row with the boundaries in a History: the end of each rule Period, each Start at which tables got
// their rules, and the Move to another Kafka cluster. TableHistory.Locate is the entry point.
//
// There are two kinds of row. An INSERT from the binlog (row.FromBinlog) has a GTID, which gives an exact result. A row
// from a table has at most a time and an id, so the result can be "either side". For example, if the rules changed at
// 12:00 while the relay had only published up to 11:50, a row with the time 11:55 may belong to the old period or to
// the new period.
//
// Three functions return the side of a boundary, and each builds on the previous one. sideAt uses only a time. sideOf
// prefers the GTID. sideInTable, which applies only to a Start, also uses the contents of the row's table.

const (
	// commitSlackMillis allows for the difference between the clocks of MySQL and the relay. If a transaction's GTID is
	// before a boundary, but its commit is later than the boundary by more than this, it is a different transaction: the
	// server has reused the GTID, for example after a restore.
	commitSlackMillis = 2000
	// maxZoneDiffMillis is the greatest difference between two time zones. The zone of a row's time column is not known
	// for certain, so the row's time may be wrong by this much.
	maxZoneDiffMillis = 26 * 60 * 60 * 1000
)

// Row has the properties of an outbox row that show when the row was written.
type Row struct {
	// FromBinlog is set if the row is an INSERT from the binlog, and not a row that was read from its table. Only then do
	// Transaction and Number apply. Number is the row's index in the transaction.
	FromBinlog  bool
	Transaction gtid.GTID
	Number      int
	// WrittenMillis is the commit time of a row from the binlog. For a row from a table, it is the value of the row's time
	// column, or 0 if the row has no time.
	WrittenMillis int64
	// LooksSent is set if a column that the configuration does not name shows the row as published, such as the column
	// state = 'SENT' of an existing publisher.
	LooksSent bool
	// Values gives access to the row's columns.
	Values interface {
		// Integer returns the value of a column, or 0 if the value is not a positive integer.
		Integer(column string) uint64
		// MarkedMillis returns when the row was marked as published, or 0 if the row does not show that.
		MarkedMillis() int64
	}
}

// PeriodSet is a set of rule periods. Bit i stands for History.Periods[i]. A history has at most maxPeriods periods, so
// all of them fit.
type PeriodSet uint64

// Coverage says whether the history shows how a row had to be published, and if not, why not.
type Coverage uint8

// The values of Coverage.
const (
	// Recorded means that the recorded periods apply to the row.
	Recorded Coverage = iota
	// BeforeStart means that the row was written while the relay was not publishing its table.
	BeforeStart
	// BeforeSnapshot is like BeforeStart, but a snapshot later published the row, unless it had been deleted by then.
	BeforeSnapshot
	// BeforeMove means that the row's record is in the previous Kafka cluster.
	BeforeMove
	// AroundStart means that the row may be on either side of a start or a move.
	AroundStart
	// BeforeHistory means that the relay was running, but kept no history at the time of the row.
	BeforeHistory
	// RulesForgotten means that the row may belong to a period that has been dropped from the history.
	RulesForgotten
)

// RowLocation describes where a row is in a history.
type RowLocation struct {
	Coverage Coverage
	// CoverageIsCertain is set if Coverage is based on a binlog position or an AUTO_INCREMENT value, and not only on the
	// row's time column. It is never set for Recorded or AroundStart.
	CoverageIsCertain bool
	// MayPredateStart is set unless the row is certainly newer than the first start of its table. This differs from
	// Coverage: a row that was pending when a poller started predates the start, but is Recorded, because the relay had to
	// publish it.
	MayPredateStart bool
	// ExpectedPeriods are the periods in which the relay may have read the row, and in which the table had rules. If there
	// is no such period, the set has the next period in which the table had rules, whose snapshot may have read the row.
	// It is empty if there is none of those either.
	ExpectedPeriods PeriodSet
	// PossiblePeriods are the periods whose rules may explain a record of the row. They are the row's own periods, all
	// later periods, in which a replay may have published the row again, and the earlier periods that would apply if the
	// row's time were in another zone.
	PossiblePeriods PeriodSet
}

// boundarySide says on which side of a boundary a row is.
type boundarySide uint8

const (
	after      boundarySide = iota
	eitherSide              // there is not enough information to decide
	before
)

// sideOf returns the side of b on which a row is. It compares positions if both have one, and times otherwise.
func (b *Boundary) sideOf(row *Row) boundarySide {
	if !row.FromBinlog || b.Position == nil {
		return b.sideAt(row.WrittenMillis)
	}

	// A row is before b if its whole transaction is, or if the row is in the published part of a begun transaction.
	isBefore := b.Position.Contains(row.Transaction)
	for _, begun := range b.Begun {
		isBefore = isBefore || row.Number < begun.Rows && begun.GTID == row.Transaction.String()
	}

	// If the commit is later than b, the transaction has only reused a GTID from before b, so the row is after b.
	if isBefore && row.WrittenMillis <= max(b.At, b.EarliestAt)+commitSlackMillis {
		return before
	}
	return after
}

// sideAt returns the side of b on which a time is. A time of 0 is unknown, so it may be on either side.
func (b *Boundary) sideAt(millis int64) boundarySide {
	// A whole second may come from a column without fractional seconds, so the true time may be up to 999 ms away.
	var rounding int64
	if millis%1000 == 0 {
		rounding = 999
	}

	switch {
	case millis == 0:
		return eitherSide
	case millis+rounding <= b.EarliestAt:
		return before
	case millis-rounding > b.At:
		return after
	}
	return eitherSide
}

// sideInTable returns the side of a start on which a row is. Unlike sideOf, it also uses what the start has recorded
// about the contents of the row's table. The result "after" means that publishing the row was the relay's job from this
// start on, even if the row was written earlier. certain is true if a binlog position or an AUTO_INCREMENT value
// supports the result. The callers ignore certain if the result is "after".
//
// For example, a poller started when the table had the ids 1 to 100, of which 90 to 100 were pending. Row 101 is after
// the start, and row 50 is before it unless its time is later than the start. Row 95 is after the start if the row is
// still unmarked, or was marked after the start.
func (s *Start) sideInTable(table string, row *Row) (_ boundarySide, certain bool) {
	if s.At == 0 { // History.Since clears the time of a start that is older than all rows of interest
		return after, false
	}

	rowSide := s.sideOf(row)
	// In binlog mode, the side of an INSERT is final. It is certain if the start has a position to compare the GTID with.
	if row.FromBinlog && !s.Polled {
		return rowSide, s.Position != nil
	}

	// The row's time may be wrong, so also compare the row with the contents of the table at the start. The row is newer
	// than the start if the table was empty, or if the row's id is greater than any id that the table had.
	content, known := s.Contents[table]
	var autoIncrement uint64
	if content.Column != "" {
		autoIncrement = row.Values.Integer(content.Column)
	}
	switch {
	case rowSide == after, content.Empty, autoIncrement > content.Last:
		return after, false
	case autoIncrement > 0 && s.EarliestAt == s.At:
		// The id shows that the row existed at the start. The equal times show that the relay did not start from an older
		// binlog position, from which it might have published existing rows (see backdateStarts).
		rowSide = before
	}

	// A poller publishes the rows that are pending when it starts, however old they are. The row may have been one of them
	// if the table could not be read at the start (!known), or if the table had pending rows and the row's id does not
	// rule it out. An autoIncrement of 0 means that the row has no such id.
	amongPendingRows := content.Pending && (autoIncrement == 0 || autoIncrement >= content.FirstPending)
	mayHaveWaited := s.Polled && (!known || amongPendingRows)
	if !mayHaveWaited {
		return rowSide, autoIncrement > 0
	}

	// The row may have been pending at the start. If it is still unmarked, the relay has to publish it. Otherwise the time
	// of its mark decides. An INSERT does not count as unmarked, because it cannot show a mark that was set later.
	marked := row.Values.MarkedMillis()
	isUnmarked := marked == 0 && !row.FromBinlog && !row.LooksSent
	if known && isUnmarked {
		return after, false
	}
	return s.sideAt(marked), false
}

// mayHaveExisted reports whether a row may have been in its table at the start. Only an empty table, a greater id, or a
// time that is later than the start in every time zone rules that out.
func (s *Start) mayHaveExisted(table string, row *Row) bool {
	content := s.Contents[table]
	if s.At == 0 || content.Empty || row.WrittenMillis > s.At+maxZoneDiffMillis {
		return false
	}
	return content.Column == "" || row.Values.Integer(content.Column) <= content.Last
}

// TableHistory is a view of a History for the rows of one table.
type TableHistory struct {
	history        *History
	name           string
	watchedPeriods PeriodSet    // the periods in which the table had rules
	starts         []tableStart // the starts that include the table, oldest first
}

// tableStart is a Start that includes a particular table.
type tableStart struct {
	*Start

	snapshot bool // a snapshot published the table's existing rows at this start
}

// Table returns the view of h for one table. The view refers to h, so h must not change afterwards.
func (h *History) Table(name router.TableName) *TableHistory {
	t := &TableHistory{history: h, name: name.String()}
	for i, p := range h.Periods {
		if len(p.Rules.Of(name)) > 0 {
			t.watchedPeriods |= 1 << i
		}
	}

	for i := range h.Starts {
		if s := &h.Starts[i]; anyCovers(s.Tables, name) {
			t.starts = append(t.starts, tableStart{s, anyCovers(s.Snapshots, name)})
		}
	}
	return t
}

// WatchedSinceFirstStart reports whether the table already had rules when the history began.
func (t *TableHistory) WatchedSinceFirstStart() bool {
	return len(t.starts) > 0 && t.starts[0].Start == &t.history.Starts[0]
}

// Locate returns the periods to which a row may belong, and whether the history covers the row.
func (t *TableHistory) Locate(row *Row) (p RowLocation) {
	// Go through the periods, oldest first. Leave out a period if the row is after its end. Once the row is certainly
	// before the end of a period, the later periods are no longer expected, but only possible.
	isBefore := false // the row is certainly before the end of an earlier period
	for i, period := range t.history.Periods {
		rowSide := before // the current period has no end
		if period.End != nil {
			rowSide = period.End.sideOf(row)
		}

		if rowSide != after && !isBefore {
			p.ExpectedPeriods |= 1 << i
		}
		// A period that ended before the row is still possible if a wrong time zone could explain the difference. End is not
		// nil if rowSide is after.
		if rowSide != after || row.WrittenMillis <= period.End.At+maxZoneDiffMillis {
			p.PossiblePeriods |= 1 << i
		}
		isBefore = isBefore || rowSide == before
	}

	watched := p.ExpectedPeriods&t.watchedPeriods != 0
	p.Coverage, p.CoverageIsCertain = t.coverageOf(row, watched)
	p.MayPredateStart = len(t.starts) == 0 || t.starts[0].mayHaveExisted(t.name, row)

	// If the table had no rules at the time of the row, a snapshot may have read the row when the table next got rules.
	// The expected period is then the first later period in which the table had rules.
	if !watched {
		// ExpectedPeriods is not empty here, because no row is after the current period. Subtracting 1 sets all bits below
		// the first expected period, so the mask removes the periods before it. The mask also has the other expected periods,
		// but none of those is watched.
		later := t.watchedPeriods &^ (p.ExpectedPeriods - 1)
		p.ExpectedPeriods = later & -later // keeps only the lowest bit
	}
	p.ExpectedPeriods &= t.watchedPeriods
	return p
}

// coverageOf returns the Coverage of a row. watched says whether the table had rules in any period to which the row may
// belong. A row from before the start was never published, so neither a move nor dropped periods matter for it.
func (t *TableHistory) coverageOf(row *Row, watched bool) (_ Coverage, certain bool) {
	coverage, certain := t.coverageByStarts(row, watched)
	if coverage == BeforeStart {
		return coverage, certain
	}

	if move := t.history.Move; move != nil {
		rowSide, certain := move.sideInTable(t.name, row)
		// For a planned move, "checkpoint move" finishes the audit of the earlier rows in the old cluster. So if a row has a
		// time, and that time is not after the move, the row counts as before the move.
		checkedAtMove := rowSide == eitherSide && move.Planned && row.WrittenMillis != 0
		if rowSide == before || checkedAtMove {
			return BeforeMove, certain
		}
		if rowSide == eitherSide {
			return AroundStart, false
		}
	}

	// Unless the row is certainly after the last dropped period, its rules may be among those that were dropped.
	if forgottenUntil := t.history.ForgottenUntil; forgottenUntil != nil && forgottenUntil.sideOf(row) != after {
		return RulesForgotten, row.FromBinlog
	}
	return coverage, certain
}

// coverageByStarts returns the Coverage that follows from the table's starts alone. A table has several starts if its
// rules were removed and later added again.
//
// The oldest start that applies to the row decides. A row that is after that start is Recorded. For a row that is or
// may be older, the result depends on whether the relay published older rows: with a snapshot, or before it kept a
// history (RanWithoutHistory). If no start applies, the result is also Recorded: the history shows that the table had
// no rules for the row.
func (t *TableHistory) coverageByStarts(row *Row, watched bool) (_ Coverage, certain bool) {
	for _, s := range t.starts {
		rowSide, certain := s.sideInTable(t.name, row)
		switch {
		case rowSide == after && !watched:
			// The rules of this start had been removed by the time of the row, so try the next start.
		case rowSide == after, s.snapshot && !row.FromBinlog:
			// A row that is still in its table was also there when the snapshot ran, so the snapshot has published it.
			return Recorded, false
		case s.snapshot:
			// This is an INSERT, whose row may have been deleted before the snapshot ran.
			return BeforeSnapshot, certain
		case s.RanWithoutHistory:
			return BeforeHistory, certain
		case rowSide == eitherSide:
			return AroundStart, false
		default:
			return BeforeStart, certain
		}
	}
	return Recorded, false
}

// Skipped reports whether an operator has discarded a row, by skipping either the row or its topic. rec is the record
// that the rules yield for the row. position is the row's position header, without the "#" and the row number.
func (t *TableHistory) Skipped(row *Row, position []byte, rec *router.Record) bool {
	return slices.ContainsFunc(t.history.Skips, func(s Skip) bool {
		// The skip of a topic lists transactions, so only an INSERT from the binlog can be matched with it. The time test
		// rules out a later transaction that has reused one of the GTIDs.
		if s.Transactions != nil {
			return row.FromBinlog && s.Topic == rec.Topic && row.WrittenMillis <= s.At+commitSlackMillis &&
				s.Transactions.Contains(row.Transaction)
		}

		// The skip of one row has a position such as "GTID#3". name is the part before the row number.
		name := s.Position[:max(strings.LastIndexByte(s.Position, '#'), 0)]
		switch {
		case row.WrittenMillis > s.At+maxZoneDiffMillis, !bytes.Equal(s.ID, rec.ID), !strings.EqualFold(s.Table, t.name):
			// This is another row: it is newer than the skip in every time zone, or it has another id or table.
			return false
		case len(s.ID) > 0:
			// The id identifies a row from a table. An INSERT must also be in the skipped transaction. Ignore the row number,
			// which depends on which tables were watched.
			return !row.FromBinlog || name == string(position)
		}
		// The row has no id, so only its exact position identifies it.
		return s.Position == string(position) || s.Position == fmt.Sprintf("%s#%d", position, row.Number)
	})
}

// MayBeSkippedWith reports whether a row that was read from its table may be older than a skip of its topic. Only the
// row's INSERT could show whether the skip really included the row. If the topic exists by now, the row may instead
// have been published and then lost, so the caller must also check that the topic is still absent.
func (t *TableHistory) MayBeSkippedWith(row *Row, topic string) bool {
	return !row.FromBinlog && slices.ContainsFunc(t.history.Skips, func(s Skip) bool {
		return s.Transactions != nil && s.Topic == topic && row.WrittenMillis <= s.At+maxZoneDiffMillis
	})
}
