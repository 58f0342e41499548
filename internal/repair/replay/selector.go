package replay

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// This file decides where a replay reads its rows, and which of them it publishes. An operator who asks for a replay
// assumes that it is complete, so rows must not be left out silently. They can be missing because they cannot be
// published, because the cleanup has deleted them from their table, or because their time is unknown. The selector
// counts such rows, and either adds a warning, marks the result as incomplete too, or fails the replay.

const (
	maxTopics       = 10_000 // a replay fails if its rows have more topics
	maxPoisonListed = 20     // the number of poison rows that get a warning with their full error
)

// selector decides which rows of one read are published, and counts the others. It does no I/O. The Replayer creates a
// selector for each read, and calls selectRow for each row and finish at the end. For a table, it also calls
// beginTable, inRange and endTable.
type selector struct {
	Request

	isPollMode bool // the source is configured for poll mode
	result     Result
	unsent     unsentCollector // the rows that could not be published

	corrected *correctedRows             // the states of the poison rows in their tables; nil unless Plan was called
	topics    map[string]kafkaread.Topic // caches the descriptions of topics for Replayer.checkTopic

	rowsFound           int64                          // the number of calls of selectRow
	rowsMayBeDeleted    bool                           // the cleanup may have deleted selected rows from a table
	targetHasOwnRows    bool                           // a selected row's rule sends it to Request.Topic
	hasRedirectedRows   bool                           // a selected row's rule sends it to another topic
	rowsByTimeCertainty map[outboxread.TimeMatch]int64 // counts the current table's rows by the result of the time check
}

// newSelector chooses between the binlog and the tables, and stores the choice in result.From. polls says whether the
// source is in poll mode. It returns an error if the request asks for the binlog but cannot be served from it.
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

// selectRow reports whether a row is to be published, and counts the row in the result. If the request has a Topic,
// selectRow redirects rec to that topic. It returns an error only if the replay must stop.
//
// routed and err are the results of building rec. routed is false without an error if the rules ignore the row. Two
// errors affect only this row: a router.Poison, and an unroutableError, which means that the row's columns do not fit
// the rules or that its topic does not exist. After either error, rec.Table is set, and rec.Topic is empty if the topic
// could not be determined. Any other error stops the replay.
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
		// A failed row whose topic is unknown may belong to OnlyTopic, so it is reported by a later case.
		return false, nil
	case isPoison:
		s.unsent.add(rec.Table, s.listedName(row), string(poison.Reason), err)
		result.Poison++
		if result.Poison <= maxPoisonListed {
			result.warn("left out: " + err.Error())
		}
		return false, nil
	case !routed && err == nil:
		result.Ignored++
		return false, nil
	// In poll mode, the status column shows whether the relay has handled a row. This row is still pending, or has a
	// status that the relay neither writes nor polls for. The application may have delayed or withdrawn it.
	case s.isPollMode && (row.State == outboxread.Unmarked || row.State == outboxread.UnknownStatus):
		result.warn("rows that the relay has not marked are left out, since they may be delayed or withdrawn")
		return false, nil
	case isUnroutable:
		s.unsent.add(rec.Table, s.listedName(row), unroutable.reason, err)
		result.Unroutable++
		return false, nil
	// The row comes from a table that is read in key order. Unlike in the other cases, the row is still published.
	case !row.Ordered:
		result.warn("table " + rec.Table + " is read in key order, which is not commit order; set snapshot.order_by")
	}

	// The two flags let finish detect a --topic that would mix rows. If the request has no Topic, rec keeps its topic.
	// hasRedirectedRows is then set although nothing is redirected, which is harmless because targetHasOwnRows stays
	// false.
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

// listedName returns the name under which a row is listed if it cannot be published. That is nameOf(row), which has the
// row's id or else its binlog position. A prefix is added if the row is known to be deleted, because no command can
// then publish it from its table.
func (s *selector) listedName(row *outboxread.Row) rowName {
	if s.corrected.hasState(row, permit.Gone) {
		return deletedPrefix + nameOf(row)
	}
	return nameOf(row)
}

// finish completes the result after the last row. It returns an error if the request is probably a mistake.
func (s *selector) finish() error {
	// IDs.Count is a lower bound for the number of rows that the request lists by id, and 0 if it lists none.
	if absent := s.IDs.Count() - s.rowsFound; absent > 0 {
		text := fmt.Sprintf("%d of the ids match no row of the %s", absent, s.result.From)
		if s.rowsMayBeDeleted {
			text += "; " + s.deletedRowsAdvice() + ", unless their inserted values cannot be published"
		}
		s.result.warnIncomplete(text)
	}

	switch {
	case s.rowsFound > 0 || s.Where == "": // only a condition that matches nothing is suspicious
	case s.From == FromBinlog:
		return fmt.Errorf("no row of the binlog has exactly that value in a column %q", s.IDColumn)
	// The condition matched nothing, the operator did not choose the table, and the cleanup may have deleted the rows.
	case s.From == FromAuto && s.rowsMayBeDeleted:
		return s.deletedRowsError()
	}

	// If some of the rows belong to the topic anyway, the operator has probably mistaken --topic for a filter.
	if s.targetHasOwnRows && s.hasRedirectedRows {
		return fmt.Errorf("--topic would mix rows of other topics into %s; to replay only its own, use --only-topic", s.Topic)
	}
	return nil
}

// warnUnreadBinlog is called for a part of the binlog whose rows cannot be read. It adds a warning only if the result
// is not yet incomplete, so only the first such part is reported.
func (s *selector) warnUnreadBinlog(l loss.Loss) {
	if !s.result.Incomplete {
		s.result.warnIncomplete("rows that the binlog does not show are left out: " + l.Detail)
	}
}

// beginTable is called before a table is read. If the cleanup may have deleted selected rows from the table, it adds a
// warning, or returns an error if the replay must not go ahead. MayHaveDeleted is true if the table's policy deletes
// rows at once, or keeps them for less time than has passed since --since.
func (s *selector) beginTable(t *outboxread.Table) error {
	const deleted = "rows that after_publish has deleted are not replayed from the table"
	s.rowsByTimeCertainty = map[outboxread.TimeMatch]int64{}
	if !t.MayHaveDeleted(s.Since) {
		return nil
	}

	s.rowsMayBeDeleted = true
	column, _, _ := outboxread.ParseEquality(s.Where)
	switch {
	case s.IDs != nil, s.From == FromAuto && strings.EqualFold(column, "id"):
		// The rows are selected by id, so finish can tell whether any is missing.
	case s.From == FromTable:
		// The operator has chosen the table, and so has accepted that deleted rows are left out.
		s.result.warn(deleted)
	// From here on, the operator has not chosen the table. Without a condition, FromAuto reads a table only because it
	// cannot use the binlog, as in poll mode.
	case s.Where == "":
		s.result.warnIncomplete(deleted + "; read them with --set source.mode=binlog, or add --from table to accept that")
	case t.Policy.Action == outbox.Delete:
		// Published rows are deleted, so the condition would probably find only a part of the intended rows.
		return s.deletedRowsError()
	default:
		// Published rows are marked, and only the old ones are deleted.
		s.result.warn(deleted + "; " + s.deletedRowsAdvice())
	}
	return nil
}

func (s *selector) deletedRowsError() error {
	return errors.New("--where reads the table, from which after_publish deletes rows, so nothing was published; " +
		s.deletedRowsAdvice() + ", or add --from table to replay the rows that remain")
}

// deletedRowsAdvice returns the advice on how to replay selected rows that are no longer in their tables.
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

// inRange reports whether a row of a table is certain to be in the requested time range, and counts the rows for
// endTable. The reader also returns rows whose time is uncertain. Their TimeMatch is TimeMissing if they have no time,
// and TimeInOtherZone if they are outside the range in the assumed time zone, but may be inside it in another.
func (s *selector) inRange(t *outboxread.Table, row *outboxread.Row) bool {
	// MarksTimeIn is true if the range applies to the column in which the relay writes the time of publication. A row that
	// the poller has not published yet has no such time. The row is in no range, so it needs no warning.
	isUndatedAndUnpublished := row.TimeMatch == outboxread.TimeMissing && row.State != outboxread.Published
	if s.isPollMode && isUndatedAndUnpublished && t.MarksTimeIn(s.TimeColumn) {
		return false
	}
	s.rowsByTimeCertainty[row.TimeMatch]++
	return row.TimeMatch == outboxread.TimeInRange
}

// endTable is called after a table is read. It warns about the rows that inRange has left out although they may be in
// the range: rows without a time, and rows that would be in the range in another time zone. dating says which column
// and time zone were used.
func (s *selector) endTable(t *outboxread.Table, dating outboxread.TimeSource) {
	if n := s.rowsByTimeCertainty[outboxread.TimeMissing]; n > 0 {
		s.result.Undated += n
		s.result.warnIncomplete(fmt.Sprintf("%s of table %s %s no %s and %s left out; select them with --where alone",
			quote.Count(n, "row"), t.Name, quote.Plural(n, "has", "have"), dating.Column, quote.Plural(n, "is", "are")))
	}

	if s.rowsByTimeCertainty[outboxread.TimeInOtherZone] > 0 {
		zone := fmt.Sprintf("%s is read in the server's time zone (%s), and other rows are in the range in another zone; "+
			"set poll.time_zone", dating.Column, dating.AssumedZone)
		// If no row at all is in the range, the assumed time zone is probably wrong, so the result is incomplete. That does
		// not apply to the column that the relay writes when it marks a row, because the relay uses the assumed zone.
		if s.rowsByTimeCertainty[outboxread.TimeInRange] == 0 && !t.MarksTimeIn(dating.Column) {
			s.result.warnIncomplete(zone)
		}
		s.result.warn(zone)
	}
}
