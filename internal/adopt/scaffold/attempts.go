package scaffold

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/naming"
	"outbox-relay/internal/table/rowscan"
)

// This file is about senders that set their completion date at every attempt, and record its outcome elsewhere. The
// date alone would then count the rows that await a retry as sent.

const (
	successWords = naming.SentValues + " successfully publish send"
	failureWords = "error errors err exception failure failed fail"
)

// outcome is a column that may say that an attempt has failed.
type outcome struct {
	column *event.Column
	failed string // SQL
	isFlag bool   // it is set after a success
}

// soleDate returns the completion date of a table that has no other mark, or nil.
func (t *table) soleDate() *event.Column {
	if statuses, _ := t.statusColumns(); len(statuses) > 0 || t.isQueue {
		return nil
	}
	return t.only(t.isCompletionDate)
}

// outcomes returns the columns beside soleDate that are named like the result of an attempt.
func (t *table) outcomes() (found []outcome) {
	date := t.soleDate()
	for _, c := range t.all(func(c *event.Column) bool { return date != nil && c != date }) {
		name := sqlname.Quote(c.Name)
		isCounter := naming.HasWord(c.Name, "count attempts retries tries")
		isBoolean := (c.Type == event.ColumnTiny || c.Type == event.ColumnBit) && !isCounter
		ofFailure := naming.HasWord(c.Name, failureWords)
		isNextAttempt := naming.HasWord(c.Name, "retry next") && !naming.HasWord(c.Name, "last")

		switch {
		case ofFailure && isNumber(c):
			found = append(found, outcome{column: c, failed: name + " <> 0"})
		case ofFailure:
			found = append(found, outcome{column: c, failed: "LENGTH(" + name + ") > 0"})
		case isBoolean && naming.HasWord(c.Name, successWords):
			found = append(found, outcome{column: c, failed: name + " IS NOT TRUE", isFlag: true})
		case isTime(c) && c.Nullable && isNextAttempt && t.hasRecords:
			found = append(found, outcome{column: c, failed: name + " IS NOT NULL"})
		}
	}
	return found
}

// FindAttempts asks about each table whose date may also mark failed attempts. Call it after ProveStatus, and before
// TakeOver. m follows the counting, and may be nil.
func (p *Proposal) FindAttempts(ctx context.Context, c *mysqlconn.Conn, m *rowscan.Meter) error {
	for _, t := range p.tables {
		date := t.soleDate()
		if date != nil && t.pending == "" {
			retried, err := t.findRetried(ctx, c, t.readDate(date).sent, m)
			if err != nil {
				return fmt.Errorf("table %s: looking for failed attempts: %w", t.rule.Table, err)
			}
			p.askAboutAttempts(t, retried)
		}
	}

	for _, pattern := range p.patterns { // its tables need the same rule
		for _, t := range pattern.tables {
			for _, twin := range pattern.tables {
				if len(t.mayRetry) > len(twin.mayRetry) && t.sameDefinition(twin) {
					t.mayRetry = twin.mayRetry
				}
			}
		}
	}
	for _, t := range p.tables {
		if p.Config.Source.Polls() {
			p.pollAttempts(t)
		}
	}
	p.writeRules()
	return nil
}

// findRetried returns the conditions of dated rows that may await a retry. An error that no such row has yet needs no
// question: it goes into t.mayRetry, which at worst repeats a row that fails and then succeeds after init.
func (t *table) findRetried(
	ctx context.Context, c *mysqlconn.Conn, dated string, m *rowscan.Meter,
) (retried []string, err error) {
	marked, err := t.hasMarks(ctx, c, dated)
	first := func(value string, rows []string) string {
		var found [][]string
		if err == nil && len(rows) > 0 {
			found, err = c.Rows(ctx, statementTimeout,
				fmt.Sprintf("SELECT %s FROM %s WHERE (%s) AND %s", value, t.quotedName(), anyOf(rows), dated))
		}
		return strings.Join(slices.Concat(found...), "")
	}
	most := func(rows []string, where string) bool { return first("AVG(("+where+") IS TRUE) > 0.5", rows) == "1" }
	some := func(rows []string, where string) bool { return first("MAX("+where+")", rows) == "1" }
	sent, stamped := t.recorded.Sent, t.recorded.Stamped

	for _, o := range t.outcomes() {
		outlastsSuccess := !o.isFlag && some(sent, o.failed) && !some(stamped, o.failed)
		if outlastsSuccess || most(sent, o.failed) || err != nil {
			continue
		}

		var n rowCount
		if marked && !o.isFlag {
			n, err = t.count(ctx, c, dated+" AND "+o.failed, m)
		}
		if n > 0 || marked && o.isFlag {
			retried = append(retried, o.failed)
		} else {
			t.mayRetry = append(t.mayRetry, o.failed)
		}
	}
	if len(retried) > 0 || len(stamped) == 0 {
		return retried, err
	}

	if t.recorded.Gone {
		return []string{dated}, err
	}

	// No name explains the rows without a record. A column that has one value in all sent rows may.
	for _, column := range t.all(func(c *event.Column) bool { return c != t.soleDate() && !c.IsJSON() }) {
		text := fmt.Sprintf(statusText(column), sqlname.Quote(column.Name))
		usual := first(fmt.Sprintf("IF(COUNT(DISTINCT %s) = 1, MIN(%[1]s), '')", text), sent)
		if !plainName.MatchString("_"+usual) || usual == "" {
			continue
		}
		if differs := notTrue(hasStatus(column, []string{usual})); most(stamped, differs) {
			retried = append(retried, differs)
		}
	}
	if len(retried) == 0 {
		retried = []string{anyOf(stamped)}
	}
	return retried, err
}

func anyOf(conditions []string) string { return strings.Join(conditions, " OR ") }

// askAboutAttempts offers each result of findRetried, and the date alone.
func (p *Proposal) askAboutAttempts(t *table, retried []string) {
	if len(retried) == 0 {
		return
	}
	date := t.soleDate()
	undated := t.readDate(date).unsent

	var answers []Answer
	for _, where := range retried {
		reading := fmt.Sprintf("it does, and rows are unsent where %.100s", where)
		answers = append(answers, Answer{reading, "--pending", where + " OR " + undated})
	}
	answers = append(answers, Answer{"no row with that time is to be published", "--pending", undated})

	text := t.step("does the existing publisher also set %s when an attempt fails?", date.Name)
	if n := len(t.recorded.Stamped); n > 0 {
		text += fmt.Sprintf(" It is set in %s without a record.", rowCount(n))
	}
	p.question(text, answers...)
}

// markByFlag makes the flag that the user has chosen the status, if a new row has 0 there. It reports whether it did.
func (t *table) markByFlag(a *config.AfterPublish) bool {
	for _, o := range t.outcomes() {
		initial := t.facts(o.column).Default
		startsUnset := naming.Among(initial, "0 b'0'") || initial == "" && !o.column.Nullable
		if o.isFlag && startsUnset && slices.Contains(strings.FieldsFunc(t.pending, endsName), o.column.Name) {
			a.Columns.Status, a.Values = o.column.Name, flagValues(o.column)
			return true
		}
	}
	return false
}

func endsName(r rune) bool { return strings.ContainsRune("` ()=<>!", r) }

// pollAttempts sees to the unsent rows that have a date. Polling goes by the marks alone, and takes no condition.
func (p *Proposal) pollAttempts(t *table) {
	date, retried := t.soleDate(), anyOf(t.mayRetry)+t.pending
	switch {
	case retried == "", t.markByFlag(&t.rule.AfterPublish):
	case date == nil:
		p.ask(t, "polling goes by the status, and not by --pending; make those rows pending before you start the relay")
	case t.hasRows() && retried != t.readDate(date).unsent:
		name := sqlname.Quote(date.Name)
		t.warn("polling leaves out failed attempts that have set %s; once the existing publisher has stopped, "+
			"run: UPDATE %s SET %s = DEFAULT WHERE %s", date.Name, t.quotedName(), name, retried)
	}
}
