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
	// reuseMillis is how long after a boundary a commit can seem to be, by another clock. A later one has reused its GTID.
	reuseMillis = 2000
	// zoneMillis is the greatest difference between two time zones.
	zoneMillis = 26 * 60 * 60 * 1000
)

// Row is what shows when a row was written.
type Row struct {
	// Logged is set for an INSERT in the binlog, which is row Number of Transaction.
	Logged      bool
	Transaction gtid.GTID
	Number      int
	// Written is the commit time of a logged row, and otherwise the row's own time, or 0.
	Written int64
	// Sent is set if its table calls it sent, in a column that the configuration does not name.
	Sent   bool
	Values interface {
		// Integer returns the value of a column, or 0.
		Integer(column string) uint64
		// MarkedMillis returns when the row was marked as published, or 0.
		MarkedMillis() int64
	}
}

// PeriodSet has bit i for History.Periods[i].
type PeriodSet uint64

// Era says whether the history covers a row.
type Era uint8

// The eras of a row.
const (
	Recorded       Era = iota
	BeforeStart        // the relay was not publishing its table
	BeforeSnapshot     // likewise, but a snapshot has published it unless it was deleted by then
	BeforeMove         // its record is in another Kafka cluster
	AroundStart        // it may be before a start or a move, or after it
	BeforeResuming     // the relay kept no history then
	BeforeHorizon      // the rules of its time may be forgotten
)

// Place is where a row is in a history.
type Place struct {
	Era Era
	// Proved is set if Era rests on a position or an AUTO_INCREMENT value, and not on the row's own time alone.
	Proved bool
	// Inherited is set unless the row is surely newer than the first start for its table. Unlike Era, it does not ask
	// whether the relay was to publish the row.
	Inherited bool
	// Due are the periods in which the relay may have passed the row, with rules for its table. There may be none.
	Due PeriodSet
	// Possible also has those in which a replay may have published it, or that another time zone would make due.
	Possible PeriodSet
}

// side says on which side of a boundary a row is.
type side uint8

const (
	after side = iota
	either
	before
)

func (b *Boundary) sideOf(row *Row) side {
	if !row.Logged || b.Position == nil {
		return b.sideAt(row.Written)
	}
	passed := b.Position.Contains(row.Transaction)
	for _, begun := range b.Begun {
		passed = passed || row.Number < begun.Rows && begun.GTID == row.Transaction.String()
	}
	if passed && row.Written <= max(b.At, b.Passed)+reuseMillis {
		return before
	}
	return after
}

func (b *Boundary) sideAt(millis int64) side {
	var rounding int64
	if millis%1000 == 0 { // the column may have no fractions
		rounding = 999
	}
	switch {
	case millis == 0:
		return either
	case millis+rounding <= b.Passed:
		return before
	case millis-rounding > b.At:
		return after
	}
	return either
}

// locate is sideOf, with what the start knows about the row's table. proved is as in Place.
func (s *Start) locate(table string, row *Row) (_ side, proved bool) {
	if s.At == 0 {
		return after, false
	}
	found := s.sideOf(row)
	if row.Logged && !s.Polled {
		return found, s.Position != nil
	}
	content, known := s.Contents[table]
	var serial uint64
	if content.Column != "" {
		serial = row.Values.Integer(content.Column)
	}
	switch {
	case found == after, content.Empty, serial > content.Last:
		return after, false
	case serial > 0 && s.Passed == s.At: // it existed, and the binlog had no backlog
		found = before
	}
	amongPendingRows := content.Pending && (serial == 0 || serial >= content.FirstPending)
	mayHaveWaited := s.Polled && (!known || amongPendingRows)
	if !mayHaveWaited {
		return found, serial > 0
	}
	marked := row.Values.MarkedMillis()
	isUnmarked := marked == 0 && !row.Logged && !row.Sent // an INSERT cannot show the mark that its row got later
	if known && isUnmarked {
		return after, false
	}
	return s.sideAt(marked), false
}

// mayHaveFound reports whether a row may have been in its table at the start. Its time may be in any zone.
func (s *Start) mayHaveFound(table string, row *Row) bool {
	content := s.Contents[table]
	if s.At == 0 || content.Empty || row.Written > s.At+zoneMillis {
		return false
	}
	return content.Column == "" || row.Values.Integer(content.Column) <= content.Last
}

// Table is the history of one table.
type Table struct {
	history *History
	name    string
	watched PeriodSet
	starts  []tableStart
}

type tableStart struct {
	*Start

	snapshot bool
}

// Table returns the history of a table. h must not change afterwards.
func (h *History) Table(name router.TableName) *Table {
	t := &Table{history: h, name: name.String()}
	for i, p := range h.Periods {
		if len(p.Rules.Of(name)) > 0 {
			t.watched |= 1 << i
		}
	}
	for i := range h.Starts {
		if s := &h.Starts[i]; anyCovers(s.Tables, name) {
			t.starts = append(t.starts, tableStart{s, anyCovers(s.Snapshots, name)})
		}
	}
	return t
}

// FromFirstStart reports whether the table has had rules since the history began.
func (t *Table) FromFirstStart() bool {
	return len(t.starts) > 0 && t.starts[0].Start == &t.history.Starts[0]
}

// Locate returns the place of a row.
func (t *Table) Locate(row *Row) (p Place) {
	passed := false
	for i, period := range t.history.Periods {
		found := before
		if period.End != nil {
			found = period.End.sideOf(row)
		}
		if found != after && !passed {
			p.Due |= 1 << i
		}
		if found != after || row.Written <= period.End.At+zoneMillis {
			p.Possible |= 1 << i
		}
		passed = passed || found == before
	}
	watched := p.Due&t.watched != 0
	p.Era, p.Proved = t.eraOf(row, watched)
	p.Inherited = len(t.starts) == 0 || t.starts[0].mayHaveFound(t.name, row)
	if !watched { // a snapshot may have read it when its table got rules
		later := t.watched &^ (p.Due - 1)
		p.Due = later & -later
	}
	p.Due &= t.watched
	return p
}

func (t *Table) eraOf(row *Row, watched bool) (_ Era, proved bool) {
	era, proved := t.eraByStarts(row, watched)
	if era == BeforeStart {
		return era, proved
	}
	if move := t.history.Move; move != nil {
		found, proved := move.locate(t.name, row)
		checkedAtMove := found == either && move.Planned && row.Written != 0
		if found == before || checkedAtMove {
			return BeforeMove, proved
		}
		if found == either {
			return AroundStart, false
		}
	}
	if horizon := t.history.Horizon; horizon != nil && horizon.sideOf(row) != after {
		return BeforeHorizon, row.Logged
	}
	return era, proved
}

func (t *Table) eraByStarts(row *Row, watched bool) (_ Era, proved bool) {
	for _, s := range t.starts {
		found, proved := s.locate(t.name, row)
		switch {
		case found == after && !watched: // the table had lost its rules
		case found == after, s.snapshot && !row.Logged:
			return Recorded, false
		case s.snapshot:
			return BeforeSnapshot, proved
		case s.Resumed:
			return BeforeResuming, proved
		case found == either:
			return AroundStart, false
		default:
			return BeforeStart, proved
		}
	}
	return Recorded, false
}

// Skipped reports whether an operator has dropped a row. position is as in the row's record, without its number.
func (t *Table) Skipped(row *Row, position []byte, rec *router.Record) bool {
	return slices.ContainsFunc(t.history.Skips, func(s Skip) bool {
		if s.Transactions != nil {
			return row.Logged && s.Topic == rec.Topic && row.Written <= s.At+reuseMillis &&
				s.Transactions.Contains(row.Transaction)
		}
		name := s.Position[:max(strings.LastIndexByte(s.Position, '#'), 0)]
		switch {
		case row.Written > s.At+zoneMillis, !bytes.Equal(s.ID, rec.ID), !strings.EqualFold(s.Table, t.name):
			return false
		case len(s.ID) > 0: // the number of a row depends on which tables are watched
			return !row.Logged || name == string(position)
		}
		return s.Position == string(position) || s.Position == fmt.Sprintf("%s#%d", position, row.Number)
	})
}

// MayBeSkippedWith reports whether a row of the table may be older than a skip of its topic. Only its INSERT could show
// whether it was waiting then. Once the topic exists, the row may instead have been published and lost.
func (t *Table) MayBeSkippedWith(row *Row, topic string) bool {
	return !row.Logged && slices.ContainsFunc(t.history.Skips, func(s Skip) bool {
		return s.Transactions != nil && s.Topic == topic && row.Written <= s.At+zoneMillis
	})
}
