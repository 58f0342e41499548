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

// maxPrintedValueLength is the longest value of a column that printed SQL compares.
const maxPrintedValueLength = 256

// absentTopicRows are the expired rows of a table that retention keeps, because their topic is absent.
type absentTopicRows struct {
	rowCount

	topic            string // of the first; see topicAbsence
	discardSQL       string // the condition for the rows that were sent there
	coversAllExpired bool   // it has all expired rows instead
}

func (kept *absentTopicRows) add(t *Table, r *row, absence *topicAbsence, sameTopicSQL func() string) {
	kept.rowCount.add(1, func() string { return t.describeKey(r) })
	if kept.rows > 1 {
		return
	}

	// The condition selects no later rows, however late it is pasted.
	kept.topic, kept.discardSQL = absence.topic, t.Published()+" AND "+t.validPublishedAtSQL()
	until := time.Now()
	if sameTopic := sameTopicSQL(); sameTopic == "" {
		until, kept.coversAllExpired = until.Add(-t.Policy.Retention), true
	} else {
		kept.discardSQL += " AND " + sameTopic
	}
	if absence.period != nil && !absence.period.Covers(until.Add(-markTimeTolerance)) {
		until = absence.period.Until.Add(markTimeTolerance + 2*time.Second) // ages are rounded
	}
	kept.discardSQL += fmt.Sprintf(" AND %s >= UNIX_TIMESTAMP() - %d", t.publishedAgeSQL(), until.Unix()+1)
}

// absentTopicRowsChanged reports whether quick walks skip rows whose topic is back, or whose first has been deleted.
func (s *retentionTurn) absentTopicRowsChanged(ctx context.Context) bool {
	kept := &s.keptAtHead.absentTopic
	if kept.rows == 0 {
		return false
	}

	firstRow, _ := s.w.query(ctx, "SELECT 1 FROM "+s.t.ByKey()+" WHERE "+kept.firstKey) // the walk meets any error again
	if len(firstRow) == 0 {
		return true
	}
	topicIsBack := kept.topic != "" && !s.c.o.Topics.Absent(kept.topic)
	return topicIsBack
}

// sameTopicSQL returns the condition for the rows that the rules of an era send where they send r. It is empty if SQL
// cannot say that, as for a topic from a payload.
func (r *topicRules) sameTopicSQL(example *binlog.Row, period *cleanup.RulePeriod) string {
	periodRules := slices.DeleteFunc(slices.Clone(r.rules), func(rule topicRule) bool { return rule.period != period })
	hasUnknownTopicColumns := func(rule topicRule) bool { return rule.binding == nil || rule.buildsWholeRecord }
	if len(periodRules) == 0 || slices.ContainsFunc(periodRules, hasUnknownTopicColumns) {
		return ""
	}

	var terms []string
	key := newBatch(example.Table, nil).Key
	for i, cell := range example.Cells {
		c := &example.Table.Columns[i]
		isID := strings.EqualFold(c.Name, "id") || slices.Equal(key, []string{c.Name}) // every binding reads it
		if isID || !slices.ContainsFunc(periodRules, func(rule topicRule) bool { return rule.binding.Reads(i) }) {
			continue
		}
		if cell.State == event.CellNull {
			terms = append(terms, outbox.Quoted(c)+" IS NULL")
			continue
		}

		text, err := new(value.Printer).Append(nil, c, cell.Raw)
		isDocument := c.Type == event.ColumnJSON || len(text) > maxPrintedValueLength || strings.HasPrefix(string(text), "{")
		if err != nil || cell.State != event.CellValue || isDocument {
			return ""
		}
		terms = append(terms, outbox.Quoted(c)+" = "+readableLiteral(sqlLiteral(c, string(text))))
	}
	return cmp.Or(strings.Join(terms, " AND "), "TRUE")
}

// absentTopicProblem lists the rows that the last walk has kept.
func (s *retentionTurn) absentTopicProblem() problem.Problem {
	kept, table := &s.keptLastScan.absentTopic, s.t.Name
	where := kept.discardSQL + s.exceptUpdated()
	if kept.coversAllExpired && s.keptLastScan.unmatched > 0 { // those may be the rows of another program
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
