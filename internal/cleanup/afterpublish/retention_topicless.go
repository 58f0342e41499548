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

// maxRouteText is the longest value of a column that printed SQL compares.
const maxRouteText = 256

// topicless are the expired rows of a table that retention keeps, because their topic is absent.
type topicless struct {
	tally

	topic   string // of the first; see missedTopic
	removal string // the condition for the rows that were sent there
	broad   bool   // it has all expired rows instead
}

func (k *topicless) add(t *Table, r *row, missed *missedTopic, sameRoute func() string) {
	k.tally.add(1, func() string { return t.describeKey(r) })
	if k.rows > 1 {
		return
	}

	// The condition selects no later rows, however late it is pasted.
	k.topic, k.removal = missed.topic, t.Published()+" AND "+t.dated()
	until := time.Now()
	if route := sameRoute(); route == "" {
		until, k.broad = until.Add(-t.Policy.Retention), true
	} else {
		k.removal += " AND " + route
	}
	if missed.era != nil && !missed.era.Covers(until.Add(-markSlack)) {
		until = missed.era.Until.Add(markSlack + 2*time.Second) // ages are rounded
	}
	k.removal += fmt.Sprintf(" AND %s >= UNIX_TIMESTAMP() - %d", t.publishedAge(), until.Unix()+1)
}

// topiclessChanged reports whether quick walks skip rows whose topic is back, or whose first has been deleted.
func (s *sweep) topiclessChanged(ctx context.Context) bool {
	kept := &s.skipped.topicless
	if kept.rows == 0 {
		return false
	}

	first, _ := s.w.query(ctx, "SELECT 1 FROM "+s.t.ByKey()+" WHERE "+kept.first) // the walk meets any error again
	if len(first) == 0 {
		return true
	}
	topicIsBack := kept.topic != "" && !s.c.o.Topics.Absent(kept.topic)
	return topicIsBack
}

// sameRoute returns the condition for the rows that the rules of an era send where they send r. It is empty if SQL
// cannot say that, as for a topic from a payload.
func (r *topicRules) sameRoute(of *binlog.Row, era *cleanup.Era) string {
	own := slices.DeleteFunc(slices.Clone(r.rules), func(rule topicRule) bool { return rule.era != era })
	hasUnknownTopicColumns := func(rule topicRule) bool { return rule.binding == nil || rule.whole }
	if len(own) == 0 || slices.ContainsFunc(own, hasUnknownTopicColumns) {
		return ""
	}

	var terms []string
	key := newBatch(of.Table, nil).Key
	for i, cell := range of.Cells {
		c := &of.Table.Columns[i]
		isID := strings.EqualFold(c.Name, "id") || slices.Equal(key, []string{c.Name}) // every binding reads it
		if isID || !slices.ContainsFunc(own, func(rule topicRule) bool { return rule.binding.Reads(i) }) {
			continue
		}
		if cell.State == event.CellNull {
			terms = append(terms, outbox.Quoted(c)+" IS NULL")
			continue
		}

		text, err := new(value.Printer).Append(nil, c, cell.Raw)
		isDocument := c.Type == event.ColumnJSON || len(text) > maxRouteText || strings.HasPrefix(string(text), "{")
		if err != nil || cell.State != event.CellValue || isDocument {
			return ""
		}
		terms = append(terms, outbox.Quoted(c)+" = "+readable(literal(c, string(text))))
	}
	return cmp.Or(strings.Join(terms, " AND "), "TRUE")
}

// topiclessProblem lists the rows that the last walk has kept.
func (s *sweep) topiclessProblem() problem.Problem {
	k, table := &s.last.topicless, s.t.Name
	where := k.removal + s.exceptUpdated()
	if k.broad && s.last.unmatched > 0 { // those may be the rows of another program
		where = k.first
	}

	why := "its topic " + k.topic + " was deleted, or the relay is no longer allowed to describe it"
	if k.topic == "" {
		why = "a topic to which the relay has published no longer exists, and the rules do not show whether this row " +
			"went to that topic"
	}
	name := router.TableName(table).String()
	remove := fmt.Sprintf("DELETE FROM %s WHERE %s LIMIT 10000", sqlname.QuoteTable(table), where)

	p := problem.New(problem.RetentionFailing,
		fmt.Sprintf("table %s keeps %s that may be missing from Kafka, the first with %s: %s",
			name, quote.Count(k.rows, "expired row"), k.first, why),
		problem.Run(problem.Fix, "to restore the events, first stop the relay from deleting rows with",
			"outbox-relay pause"),
		problem.Run(problem.Publish, "create the topic again or restore its ACLs, then publish the rows with",
			"outbox-relay verify --table "+quote.Shell(name)+" --from table --since 1970-01-01T00:00:00Z --repair"),
		problem.Run(problem.Finish, "if you created the topic again, status then reports that as well, "+
			"so that you can restore its older rows; resume publishing with", "outbox-relay resume"),
		problem.Run(problem.GiveUp, "if consumers do not need the rows, repeat this statement until it deletes no row",
			"SET time_zone = '+00:00'; "+sqlname.ForOperator(remove)))
	p.Reason, p.Subject, p.Topic = string(cleanup.TopicAbsent), name, k.topic
	p.Rows = problem.Rows{Table: name, Count: int64(k.rows)}
	return p
}
