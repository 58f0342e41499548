package rulehistory

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/router"
)

const (
	// commitSlackMillis is how long after a boundary a commit can seem to be, by another clock. A later one has reused its GTID.
	commitSlackMillis = 2000
	// maxZoneDiffMillis is the greatest difference between two time zones.
	maxZoneDiffMillis = 26 * 60 * 60 * 1000
)

// Row is what shows when a row was written.
type Row struct {
	// FromBinlog is set for an INSERT in the binlog, which is row Number of Transaction.
	FromBinlog  bool
	Transaction gtid.GTID
	Number      int
	// WrittenMillis is the commit time of a logged row, and otherwise the row's own time, or 0.
	WrittenMillis int64
	// LooksSent is set if its table calls it sent, in a column that the configuration does not name.
	LooksSent bool
	Values    interface {
		// Integer returns the value of a column, or 0.
		Integer(column string) uint64
		// MarkedMillis returns when the row was marked as published, or 0.
		MarkedMillis() int64
	}
}

// PeriodSet has bit i for History.Periods[i].
type PeriodSet uint64

// Coverage says whether the history covers a row.
type Coverage uint8

// The eras of a row.
const (
	Recorded       Coverage = iota
	BeforeStart             // the relay was not publishing its table
	BeforeSnapshot          // likewise, but a snapshot has published it unless it was deleted by then
	BeforeMove              // its record is in another Kafka cluster
	AroundStart             // it may be before a start or a move, or after it
	BeforeHistory           // the relay kept no history then
	RulesForgotten          // the rules of its time may be forgotten
)

// RowLocation is where a row is in a history.
type RowLocation struct {
	Coverage Coverage
	// CoverageIsCertain is set if Era rests on a position or an AUTO_INCREMENT value, and not on the row's own time alone.
	CoverageIsCertain bool
	// MayPredateStart is set unless the row is surely newer than the first start for its table. Unlike Era, it does not ask
	// whether the relay was to publish the row.
	MayPredateStart bool
	// ExpectedPeriods are the periods in which the relay may have passed the row, with rules for its table. There may be none.
	ExpectedPeriods PeriodSet
	// PossiblePeriods also has those in which a replay may have published it, or that another time zone would make due.
	PossiblePeriods PeriodSet
}

// boundarySide says on which side of a boundary a row is.
type boundarySide uint8

const (
	after boundarySide = iota
	eitherSide
	before
)

func (b *Boundary) sideOf(row *Row) boundarySide {
	if !row.FromBinlog || b.Position == nil {
		return b.sideAt(row.WrittenMillis)
	}
	isBefore := b.Position.Contains(row.Transaction)
	for _, begun := range b.Begun {
		isBefore = isBefore || row.Number < begun.Rows && begun.GTID == row.Transaction.String()
	}
	if isBefore && row.WrittenMillis <= max(b.At, b.EarliestAt)+commitSlackMillis {
		return before
	}
	return after
}

func (b *Boundary) sideAt(millis int64) boundarySide {
	var rounding int64
	if millis%1000 == 0 { // the column may have no fractions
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

// locate is sideOf, with what the start knows about the row's table. proved is as in Place.
func (s *Start) locate(table string, row *Row) (_ boundarySide, certain bool) {
	if s.At == 0 {
		return after, false
	}
	rowSide := s.sideOf(row)
	if row.FromBinlog && !s.Polled {
		return rowSide, s.Position != nil
	}
	content, known := s.Contents[table]
	var autoIncrement uint64
	if content.Column != "" {
		autoIncrement = row.Values.Integer(content.Column)
	}
	switch {
	case rowSide == after, content.Empty, autoIncrement > content.Last:
		return after, false
	case autoIncrement > 0 && s.EarliestAt == s.At: // it existed, and the binlog had no backlog
		rowSide = before
	}
	amongPendingRows := content.Pending && (autoIncrement == 0 || autoIncrement >= content.FirstPending)
	mayHaveWaited := s.Polled && (!known || amongPendingRows)
	if !mayHaveWaited {
		return rowSide, autoIncrement > 0
	}
	marked := row.Values.MarkedMillis()
	isUnmarked := marked == 0 && !row.FromBinlog && !row.LooksSent // an INSERT cannot show the mark that its row got later
	if known && isUnmarked {
		return after, false
	}
	return s.sideAt(marked), false
}

// mayHaveExisted reports whether a row may have been in its table at the start. Its time may be in any zone.
func (s *Start) mayHaveExisted(table string, row *Row) bool {
	content := s.Contents[table]
	if s.At == 0 || content.Empty || row.WrittenMillis > s.At+maxZoneDiffMillis {
		return false
	}
	return content.Column == "" || row.Values.Integer(content.Column) <= content.Last
}

// TableHistory is the history of one table.
type TableHistory struct {
	history        *History
	name           string
	watchedPeriods PeriodSet
	starts         []tableStart
}

type tableStart struct {
	*Start

	snapshot bool
}

// Table returns the history of a table. h must not change afterwards.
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

// WatchedSinceFirstStart reports whether the table has had rules since the history began.
func (t *TableHistory) WatchedSinceFirstStart() bool {
	return len(t.starts) > 0 && t.starts[0].Start == &t.history.Starts[0]
}

// Locate returns the place of a row.
func (t *TableHistory) Locate(row *Row) (p RowLocation) {
	isBefore := false
	for i, period := range t.history.Periods {
		rowSide := before
		if period.End != nil {
			rowSide = period.End.sideOf(row)
		}
		if rowSide != after && !isBefore {
			p.ExpectedPeriods |= 1 << i
		}
		if rowSide != after || row.WrittenMillis <= period.End.At+maxZoneDiffMillis {
			p.PossiblePeriods |= 1 << i
		}
		isBefore = isBefore || rowSide == before
	}
	watched := p.ExpectedPeriods&t.watchedPeriods != 0
	p.Coverage, p.CoverageIsCertain = t.coverageOf(row, watched)
	p.MayPredateStart = len(t.starts) == 0 || t.starts[0].mayHaveExisted(t.name, row)
	if !watched { // a snapshot may have read it when its table got rules
		later := t.watchedPeriods &^ (p.ExpectedPeriods - 1)
		p.ExpectedPeriods = later & -later
	}
	p.ExpectedPeriods &= t.watchedPeriods
	return p
}

func (t *TableHistory) coverageOf(row *Row, watched bool) (_ Coverage, certain bool) {
	coverage, certain := t.coverageByStarts(row, watched)
	if coverage == BeforeStart {
		return coverage, certain
	}
	if move := t.history.Move; move != nil {
		rowSide, certain := move.locate(t.name, row)
		checkedAtMove := rowSide == eitherSide && move.Planned && row.WrittenMillis != 0
		if rowSide == before || checkedAtMove {
			return BeforeMove, certain
		}
		if rowSide == eitherSide {
			return AroundStart, false
		}
	}
	if forgottenUntil := t.history.ForgottenUntil; forgottenUntil != nil && forgottenUntil.sideOf(row) != after {
		return RulesForgotten, row.FromBinlog
	}
	return coverage, certain
}

func (t *TableHistory) coverageByStarts(row *Row, watched bool) (_ Coverage, certain bool) {
	for _, s := range t.starts {
		rowSide, certain := s.locate(t.name, row)
		switch {
		case rowSide == after && !watched: // the table had lost its rules
		case rowSide == after, s.snapshot && !row.FromBinlog:
			return Recorded, false
		case s.snapshot:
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

// Skipped reports whether an operator has dropped a row. position is as in the row's record, without its number.
func (t *TableHistory) Skipped(row *Row, position []byte, rec *router.Record) bool {
	return slices.ContainsFunc(t.history.Skips, func(s Skip) bool {
		if s.Transactions != nil {
			return row.FromBinlog && s.Topic == rec.Topic && row.WrittenMillis <= s.At+commitSlackMillis &&
				s.Transactions.Contains(row.Transaction)
		}
		name := s.Position[:max(strings.LastIndexByte(s.Position, '#'), 0)]
		switch {
		case row.WrittenMillis > s.At+maxZoneDiffMillis, !bytes.Equal(s.ID, rec.ID), !strings.EqualFold(s.Table, t.name):
			return false
		case len(s.ID) > 0: // the number of a row depends on which tables are watched
			return !row.FromBinlog || name == string(position)
		}
		return s.Position == string(position) || s.Position == fmt.Sprintf("%s#%d", position, row.Number)
	})
}

// MayBeSkippedWith reports whether a row of the table may be older than a skip of its topic. Only its INSERT could show
// whether it was waiting then. Once the topic exists, the row may instead have been published and lost.
func (t *TableHistory) MayBeSkippedWith(row *Row, topic string) bool {
	return !row.FromBinlog && slices.ContainsFunc(t.history.Skips, func(s Skip) bool {
		return s.Transactions != nil && s.Topic == topic && row.WrittenMillis <= s.At+maxZoneDiffMillis
	})
}
