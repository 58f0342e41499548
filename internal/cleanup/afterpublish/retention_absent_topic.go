package afterpublish

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// Retention scans a table for published rows that have expired, and deletes them. But it keeps a row whose topic is
// absent, which means that Kafka no longer lists the topic. That row may be the only copy of its event, so an operator
// must either publish the row again or delete it. This file counts the kept rows, and builds the problem that the
// status shows. The problem includes a DELETE for the operator.
//
// That DELETE should select only the rows of the absent topic, but the topic is usually not a column. So the first kept
// row serves as an example. Suppose that the rule's topic is outbox.{type}, and that the first kept row has type
// 'order' and is found at 12:00. The DELETE then selects the published rows with type = 'order' that were marked by
// 12:00.

// maxPrintedValueLength is the length, in bytes, of the longest column value that may appear in the operator's DELETE.
const maxPrintedValueLength = 256

// absentTopicRows describes the expired rows that one scan of a table has kept because their topic is absent. The
// embedded rowCount has the number of all those rows (rows), and an SQL condition for the first row (firstKey), such as
// "`id` = 7". The other fields also describe only the first row, so if several topics are absent, the operator deals
// with one topic at a time.
type absentTopicRows struct {
	rowCount

	// topic is the absent topic of the first row. It is empty if the rules do not show which topic that row went to.
	topic string
	// discardSQL is the WHERE condition of the operator's DELETE. It selects the published rows that went to the same
	// topic as the first row.
	discardSQL string
	// coversAllExpired is set if no SQL condition can identify the rows of that topic. discardSQL then selects all expired
	// rows of the table instead.
	coversAllExpired bool
}

// add counts r, an expired row of table t that is kept. writer.rowsWithExistingTopics calls add after it has routed the
// row and found the topic absent. absence has that topic, and the rule period whose rules chose the topic.
//
// For the first row, add also builds discardSQL. Only then does it call sameTopicSQL, which must return the result of
// topicRules.sameTopicSQL for r.
func (kept *absentTopicRows) add(t *Table, r *row, absence *topicAbsence, sameTopicSQL func() string) {
	kept.rowCount.add(1, func() string { return t.describeKey(r) })
	if kept.rows > 1 {
		return
	}

	// Select only the rows that are marked as published and have a valid published_at.
	kept.topic, kept.discardSQL = absence.topic, t.Published()+" AND "+t.validPublishedAtSQL()

	// Narrow the condition to the rows of the same topic. If SQL cannot express that, narrow it to the rows that have
	// expired. until is the latest published_at that the DELETE selects.
	until := time.Now()
	if sameTopic := sameTopicSQL(); sameTopic == "" {
		until, kept.coversAllExpired = until.Add(-t.Policy.Retention), true
	} else {
		kept.discardSQL += " AND " + sameTopic
	}

	// If the rules that chose the topic were replaced before until, the rows that were marked later may have gone to
	// another topic. So stop at the end of those rules' period. Covers is false for a time after that end, and period is
	// nil if no rule covers the table. markTimeTolerance allows for the time between publishing and marking a row, and the
	// two extra seconds allow for rounding.
	if absence.period != nil && !absence.period.Covers(until.Add(-markTimeTolerance)) {
		until = absence.period.Until.Add(markTimeTolerance + 2*time.Second)
	}

	// Add "published_at <= until". The limit is a fixed time, so the DELETE never selects newer rows, however late the
	// operator runs it. The condition compares the row's age with the seconds since until, because the expression for the
	// age already accounts for the column's time zone. Unix rounds down, so one second is added to include a row that was
	// marked just before until.
	kept.discardSQL += fmt.Sprintf(" AND %s >= UNIX_TIMESTAMP() - %d", t.publishedAgeSQL(), until.Unix()+1)
}

// absentTopicRowsChanged reports whether the rows that earlier scans kept for an absent topic must be examined again.
// Its receiver is one turn of retention's work on one table.
//
// Most scans are quick scans, which start behind the kept rows at the beginning of the table, and reuse the count of
// those rows (keptAtHead). The status would then show the problem for up to an hour after the operator has resolved it.
// So before a quick scan starts, this method looks for the two signs of a resolution: the first kept row is gone, or
// its topic exists again.
func (s *retentionTurn) absentTopicRowsChanged(ctx context.Context) bool {
	kept := &s.keptAtHead.absentTopic
	if kept.rows == 0 {
		return false
	}

	// A failed query counts as a missing row. That is harmless: the scan starts from the beginning of the table, and
	// reports the error if it occurs again.
	firstRow, _ := s.w.query(ctx, "SELECT 1 FROM "+s.t.ByKey()+" WHERE "+kept.firstKey)
	if len(firstRow) == 0 {
		return true
	}

	// If the row's topic is unknown (empty), there is no topic to ask the survey about.
	topicIsBack := kept.topic != "" && !s.c.o.Topics.Absent(kept.topic)
	return topicIsBack
}

// sameTopicSQL returns an SQL condition for the rows that the rules of the given period send to the same topic as
// example. The receiver has the current and earlier rules of one table, reduced to their conditions and topic
// templates.
//
// Two rows get the same topic if they are equal in all columns that those conditions and templates read. So the result
// compares those columns with the values of example, as in "`type` = 'order' AND `region` IS NULL". The result is
// "TRUE" if the topic depends on no column. It is "" if there is no usable condition, for example if the topic is taken
// from a field of the payload.
func (r *topicRules) sameTopicSQL(example *binlog.Row, period *cleanup.RulePeriod) string {
	// A rule's binding tells which columns the rule reads. A rule that no longer fits the table has no binding. The
	// binding of a Debezium rule (buildsWholeRecord) also reads the columns of the key and the value. In both cases, the
	// columns that determine the topic are unknown.
	periodRules := slices.DeleteFunc(slices.Clone(r.rules), func(rule topicRule) bool { return rule.period != period })
	hasUnknownTopicColumns := func(rule topicRule) bool { return rule.binding == nil || rule.buildsWholeRecord }
	if len(periodRules) == 0 || slices.ContainsFunc(periodRules, hasUnknownTopicColumns) {
		return ""
	}

	var terms []string
	key := newBatch(example.Table).Key
	for i, cell := range example.Cells {
		c := &example.Table.Columns[i]

		// Leave out the columns that no rule reads. Also leave out the row's id: every binding reads the id, whatever the
		// topic is, and comparing the id would select only the example row.
		isID := strings.EqualFold(c.Name, "id") || slices.Equal(key, []string{c.Name})
		if isID || !slices.ContainsFunc(periodRules, func(rule topicRule) bool { return rule.binding.Reads(i) }) {
			continue
		}

		if cell.State == event.CellNull {
			terms = append(terms, outbox.Quoted(c)+" IS NULL")
			continue
		}

		// Return no condition if the value cannot be printed, or if it looks like a payload. The topic would depend on only a
		// part of a payload, so comparing the whole payload would miss the other rows of the topic.
		text, err := new(value.Printer).Append(nil, c, cell.Raw)
		isDocument := c.Type == event.ColumnJSON || len(text) > maxPrintedValueLength || strings.HasPrefix(string(text), "{")
		if err != nil || cell.State != event.CellValue || isDocument {
			return ""
		}
		terms = append(terms, outbox.Quoted(c)+" = "+readableLiteral(sqlLiteral(c, string(text))))
	}

	return cmp.Or(strings.Join(terms, " AND "), "TRUE")
}

// absentTopicProblem returns the problem for the rows that the last finished scan kept because of an absent topic. The
// steps offer two choices: restore the topic and publish the rows again, or delete the rows.
func (s *retentionTurn) absentTopicProblem() problem.Problem {
	// Like retention's own DELETE, the operator's DELETE excludes the rows that have an unpublished UPDATE.
	kept, table := &s.keptLastScan.absentTopic, s.t.Name
	where := kept.discardSQL + s.exceptUpdated()

	// If the table also has expired rows that match no rule, those rows may belong to another program, and a DELETE of all
	// expired rows would remove them too. In that case, offer to delete only the first kept row.
	if kept.coversAllExpired && s.keptLastScan.unmatched > 0 {
		where = kept.firstKey
	}

	why := "its topic " + kept.topic + " was deleted, or the relay is no longer allowed to describe it"
	if kept.topic == "" {
		why = "a topic to which the relay has published no longer exists, and the rules do not show whether this row " +
			"went to that topic"
	}

	name := router.TableName(table).String()
	deleteSQL := fmt.Sprintf("DELETE FROM %s WHERE %s LIMIT 10000", sqlname.QuoteTable(table), where)

	p := problem.New(problem.RetentionFailing,
		fmt.Sprintf("table %s keeps %s that may be missing from Kafka, the first with %s: %s",
			name, quote.Count(kept.rows, "expired row"), kept.firstKey, why),
		problem.Run(problem.Fix, "to restore the events, first stop the relay from deleting rows with",
			"outbox-relay pause"),
		problem.Run(problem.Publish, "create the topic again or restore its ACLs, then publish the rows with",
			"outbox-relay verify --table "+quote.Shell(name)+" --from table --since 1970-01-01T00:00:00Z --repair"),
		problem.Run(problem.Finish, "if you created the topic again, status then reports that as well, "+
			"so that you can restore its older rows; resume publishing with", "outbox-relay resume"),
		problem.Run(problem.GiveUp, "if consumers do not need the rows, repeat this statement until it deletes no row",
			"SET time_zone = '+00:00'; "+sqlname.ForOperator(deleteSQL)))
	p.Reason, p.Subject, p.Topic = string(cleanup.TopicAbsent), name, kept.topic
	p.Rows = problem.Rows{Table: name, Count: int64(kept.rows)}
	return p
}
