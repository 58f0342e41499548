package replay

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

const (
	maxTopics       = 10_000
	maxPoisonListed = 20 // with their whole errors
)

// selector decides which of the rows that one pass reads are published, and accounts for the others. It does no I/O.
type selector struct {
	Request

	isPollMode bool // the source is in poll mode
	result     Result
	unsent     unsentCollector

	corrected *correctedRows             // may be nil
	topics    map[string]kafkaread.Topic // that were described

	rowsFound           int64
	rowsMayBeDeleted    bool                           // a table that was read may have lost selected rows
	targetHasOwnRows    bool                           // a rule sends rows to Request.Topic
	hasRedirectedRows   bool                           // a rule sends rows elsewhere
	rowsByTimeCertainty map[outboxread.TimeMatch]int64 // of the rows of the table that is being read
}

func newSelector(q Request, polls bool) (*selector, error) {
	s := &selector{Request: q, isPollMode: polls, result: Result{From: "binlog", Topics: map[string]int64{}}}
	suitsBinlog := q.Where == "" && !q.Since.IsZero() && !polls
	switch {
	case q.From == FromBinlog && polls:
		return nil, errors.New("poll mode does not read the binlog; add --set source.mode=binlog, or leave out --from")
	case q.From == FromBinlog && q.Where != "":
		var ok bool
		if s.IDColumn, s.ID, ok = outboxread.ParseEquality(q.Where); !ok {
			return nil, errors.New(`--from binlog needs a --where of the form "column = 'value'"`)
		}
	case q.From == FromTable, q.From == FromAuto && !suitsBinlog:
		s.result.From = "table"
	}
	return s, nil
}

// selectRow reports whether a row is published, given the results of building its record. It sets the record's topic.
func (s *selector) selectRow(row *outboxread.Row, rec *router.Record, routed bool, err error) (bool, error) {
	s.rowsFound++
	result := &s.result
	poison, isPoison := errors.AsType[*router.Poison](err)
	unroutable, isUnroutable := errors.AsType[unroutableError](err)
	topicUnknown := err != nil && rec.Topic == ""
	switch {
	case err != nil && !isPoison && !isUnroutable:
		return false, err
	case s.OnlyTopic != "" && rec.Topic != s.OnlyTopic && !topicUnknown:
		return false, nil
	case isPoison:
		s.unsent.add(rec.Table, s.nameOf(row), string(poison.Reason), err)
		result.Poison++
		if result.Poison <= maxPoisonListed {
			result.warn("left out: " + err.Error())
		}
		return false, nil
	case !routed && err == nil:
		result.Ignored++
		return false, nil
	case s.isPollMode && (row.State == outboxread.Unmarked || row.State == outboxread.UnknownStatus):
		result.warn("rows that the relay has not marked are left out, since they may be delayed or withdrawn")
		return false, nil
	case isUnroutable:
		s.unsent.add(rec.Table, s.nameOf(row), unroutable.reason, err)
		result.Unroutable++
		return false, nil
	case !row.Ordered:
		result.warn("table " + rec.Table + " is read in key order, which is not commit order; set snapshot.order_by")
	}
	s.targetHasOwnRows = s.targetHasOwnRows || rec.Topic == s.Topic
	if rec.Topic != s.Topic {
		rec.Topic, s.hasRedirectedRows = cmp.Or(s.Topic, rec.Topic), true
	}
	result.Records++
	result.Topics[rec.Topic]++
	if len(result.Topics) > maxTopics {
		return false, fmt.Errorf("the rows have more than %d topics; select fewer rows", maxTopics)
	}
	return true, nil
}

func (s *selector) nameOf(row *outboxread.Row) rowName {
	if s.corrected.hasState(row, poisonrows.Gone) {
		return deletedPrefix + nameOf(row)
	}
	return nameOf(row)
}

// finish completes the result after the last row. It returns an error if the request is probably a mistake.
func (s *selector) finish() error {
	if absent := s.IDs.Count() - s.rowsFound; absent > 0 {
		text := fmt.Sprintf("%d of the ids match no row of the %s", absent, s.result.From)
		if s.rowsMayBeDeleted {
			text += "; " + s.deletedRowsAdvice() + ", unless their inserted values cannot be published"
		}
		s.result.warnIncomplete(text)
	}
	switch {
	case s.rowsFound > 0 || s.Where == "":
	case s.From == FromBinlog:
		return fmt.Errorf("no row of the binlog has exactly that value in a column %q", s.IDColumn)
	case s.From == FromAuto && s.rowsMayBeDeleted:
		return s.deletedRowsError()
	}
	if s.targetHasOwnRows && s.hasRedirectedRows { // the operator has probably taken --topic for a filter
		return fmt.Errorf("--topic would mix rows of other topics into %s; to replay only its own, use --only-topic", s.Topic)
	}
	return nil
}

// warnUnreadBinlog notes the first part of the binlog that does not show its rows.
func (s *selector) warnUnreadBinlog(l loss.Loss) {
	if !s.result.Incomplete {
		s.result.warnIncomplete("rows that the binlog does not show are left out: " + l.Detail)
	}
}

// beginTable notes the rows that a table may no longer have. It returns an error if the replay must not begin.
func (s *selector) beginTable(t *outboxread.Table) error {
	const deleted = "rows that after_publish has deleted are not replayed from the table"
	s.rowsByTimeCertainty = map[outboxread.TimeMatch]int64{}
	if !t.MayHaveDeleted(s.Since) {
		return nil
	}
	s.rowsMayBeDeleted = true
	column, _, _ := outboxread.ParseEquality(s.Where)
	switch {
	case s.IDs != nil, s.From == FromAuto && strings.EqualFold(column, "id"): // finish notices an absent row
	case s.From == FromTable:
		s.result.warn(deleted)
	case s.Where == "":
		s.result.warnIncomplete(deleted + "; read them with --set source.mode=binlog, or add --from table to accept that")
	case t.Policy.Action == outbox.Delete:
		return s.deletedRowsError()
	default:
		s.result.warn(deleted + "; " + s.deletedRowsAdvice())
	}
	return nil
}

func (s *selector) deletedRowsError() error {
	return errors.New("--where reads the table, from which after_publish deletes rows, so nothing was published; " +
		s.deletedRowsAdvice() + ", or add --from table to replay the rows that remain")
}

// deletedRowsAdvice says how to replay the selected rows that are no longer in their tables.
func (s *selector) deletedRowsAdvice() string {
	advice := "to read the binlog, add --from binlog"
	if s.isPollMode {
		advice += " --set source.mode=binlog"
	}
	if _, _, ok := outboxread.ParseEquality(s.Where); !ok && s.Where != "" {
		advice += ` with a --where of the form "column = 'value'"`
	}
	return advice
}

// inRange reports whether a row of a table is certain to be in the time range.
func (s *selector) inRange(t *outboxread.Table, row *outboxread.Row) bool {
	isUndatedAndUnpublished := row.TimeMatch == outboxread.TimeMissing && row.State != outboxread.Published
	if s.isPollMode && isUndatedAndUnpublished && t.MarksTimeIn(s.TimeColumn) {
		return false // polling has not published it, so it is in no range
	}
	s.rowsByTimeCertainty[row.TimeMatch]++
	return row.TimeMatch == outboxread.TimeInRange
}

// endTable notes the rows that inRange has left out in doubt.
func (s *selector) endTable(t *outboxread.Table, dating outboxread.TimeSource) {
	if n := s.rowsByTimeCertainty[outboxread.TimeMissing]; n > 0 {
		s.result.Undated += n
		s.result.warnIncomplete(fmt.Sprintf("%s of table %s %s no %s and %s left out; select them with --where alone",
			quote.Count(n, "row"), t.Name, quote.Plural(n, "has", "have"), dating.Column, quote.Plural(n, "is", "are")))
	}
	if s.rowsByTimeCertainty[outboxread.TimeInOtherZone] > 0 {
		zone := fmt.Sprintf("%s is read in the server's time zone (%s), and other rows are in the range in another zone; "+
			"set poll.time_zone", dating.Column, dating.AssumedZone)
		// Marking writes its column in that zone, so an empty range is no sign of a wrong one.
		if s.rowsByTimeCertainty[outboxread.TimeInRange] == 0 && !t.MarksTimeIn(dating.Column) {
			s.result.warnIncomplete(zone)
		}
		s.result.warn(zone)
	}
}
