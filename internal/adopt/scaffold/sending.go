package scaffold

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/naming"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// surveyedRows is how many rows at each end of a table are searched for one that is marked as sent.
const surveyedRows = 50_000

// sending is what a table shows of its present sender's work. watch and init both go by it. The conditions are SQL,
// and empty if the table does not show such rows.
type sending struct {
	sent   string
	unsent string
	failed string // the sender has given up
	// unfinished also has the rows in any status that the table does not show yet. It needs the status of a sent row.
	unfinished string
	// mayClaim and mayFail are the usual statuses that no sampled row has, but that the sender may set before it stops.
	mayClaim, mayFail string
	// open is set if unsent selects every row that is not finished, because no status of a new row is known.
	open bool
	// unclear is set if the table has a status, but the rows of unsent, or without it all rows, may have been sent.
	unclear bool

	status  string              // the column, if one status decides
	values  config.StatusValues // the pending and the published one; empty where it has none or several
	proved  bool                // the records show the published one
	assumed bool                // only the status of a new row suggests what the other code means
}

// meaning is what one value of a status says of its row.
type meaning uint8

const (
	meansUnknown meaning = iota
	meansPending
	meansClaimed
	meansSent
	meansFailed
	meansFinal // it is not to be sent
)

// readSending interprets the names, types and sampled values of the table's columns.
func (t *table) readSending() sending {
	if f, date := t.framework(), t.find("completion_date"); f != nil && f.name == modulith && isTime(date) {
		return t.readDate(date) // its status PUBLISHED is that of a new row
	}
	statuses, certain := t.statusColumns()
	dates := t.all(t.isCompletionDate)
	var byStatus, byDate []sending
	for i := 0; certain && i < len(statuses); i++ {
		byStatus = append(byStatus, t.readStatus(statuses[i]))
	}
	for _, c := range dates {
		byDate = append(byDate, t.readDate(c))
	}
	switch {
	case len(byStatus) == 1 && (byStatus[0].sent != "" || !byStatus[0].unclear):
		return byStatus[0]
	case len(statuses) == 0 && len(dates) == 1:
		return byDate[0]
	case len(statuses) == 0 && len(dates) == 0:
		setAtInsert := func(c *event.Column) bool { return isTime(c) && t.facts(c).Default != "" }
		return sending{unclear: len(slices.DeleteFunc(t.sentColumns(), setAtInsert)) > 0}
	}
	if agreed := agreement(byStatus); agreed.sent != "" {
		return agreed
	}
	return agreement(byDate)
}

// agreement takes a row for sent if all the columns that can show it do. Of any other row it knows nothing.
func agreement(readings []sending) sending {
	var marks []string
	for _, r := range readings {
		if r.sent != "" {
			marks = append(marks, r.sent)
		}
	}
	s := sending{unclear: true}
	switch len(marks) {
	case 0:
		return s
	case 1:
		s.sent = marks[0]
	default:
		s.sent = "(" + strings.Join(marks, ") AND (") + ")"
	}
	s.unsent = notTrue(s.sent)
	return s
}

func notTrue(condition string) string { return "(" + condition + ") IS NOT TRUE" }

func (t *table) isCompletionDate(c *event.Column) bool { return naming.IsCompletionDate(t.facts(c)) }

func (t *table) readDate(c *event.Column) sending {
	name := sqlname.Quote(c.Name)
	sent := name + " > 0"
	if isTime(c) {
		sent = (&outbox.Layout{PublishedAt: c}).Published()
	}
	// Some applications write a zero time for NULL.
	return sending{sent: sent, unsent: name + " IS NULL OR NOT (" + sent + ")"}
}

// readStatus needs no unsent row, which a healthy table does not have.
func (t *table) readStatus(c *event.Column) (s sending) {
	initial, recorded := t.facts(c).Default, ""
	if !naming.IsFlag(c) {
		initial, recorded = cmp.Or(t.recorded.Inserted[c.Name], initial), t.recorded.Now[c.Name]
	}
	proved := recorded != "" && recorded != initial

	values := slices.Concat(t.samples[c], c.Members)
	if initial != "" {
		values = append(values, initial)
	}
	if naming.IsFlag(c) && isNumber(c) {
		values = append(values, "0", "1")
	}
	byMeaning := map[meaning][]string{}
	for _, value := range slices.Compact(slices.Sorted(slices.Values(values))) {
		m := meaningOf(c, value)
		switch {
		case m != meansUnknown || !proved:
		case value == recorded:
			m = meansSent
		case value == initial:
			m = meansPending
		}
		byMeaning[m] = append(byMeaning[m], value)
	}
	unprovedCodes := isNumber(c) && !naming.IsFlag(c) && recorded == ""
	if codes := byMeaning[meansUnknown]; unprovedCodes && len(codes) == 2 && slices.Contains(codes, initial) {
		other := codes[1-slices.Index(codes, initial)]
		if other != null && !strings.HasPrefix(other, "-") {
			byMeaning = map[meaning][]string{meansPending: {initial}, meansSent: {other}}
			s.assumed = true
		}
	}
	if slices.Contains(byMeaning[meansSent], initial) {
		return sending{unclear: true}
	}
	pending, unknown := byMeaning[meansPending], byMeaning[meansUnknown]
	if len(pending) > 1 && !naming.IsFlag(c) { // a second word, such as SCHEDULED, may mean that the row is not due
		unknown = append(unknown, slices.DeleteFunc(slices.Clone(pending), func(v string) bool { return v == initial })...)
		pending = slices.DeleteFunc(pending, func(v string) bool { return v != initial })
	}
	s.sent, s.failed = hasStatus(c, byMeaning[meansSent]), hasStatus(c, byMeaning[meansFailed])
	s.unclear = slices.ContainsFunc(unknown, func(v string) bool { return slices.Contains(t.samples[c], v) })
	switch {
	case len(pending) > 0 && !s.unclear:
		s.unsent = hasStatus(c, slices.Concat(pending, byMeaning[meansClaimed]))
		s.mayClaim = hasUsualStatus(c, byMeaning[meansClaimed], pending[0], "PROCESSING SENDING IN_PROGRESS RETRY")
		s.mayFail = hasUsualStatus(c, byMeaning[meansFailed], pending[0], "FAILED ERROR")
	case s.sent != "":
		finished := slices.Concat(byMeaning[meansSent], byMeaning[meansFailed], byMeaning[meansFinal])
		s.unsent, s.open = notTrue(hasStatus(c, finished)), true
	default:
		return sending{unclear: true}
	}

	s.status, s.proved = c.Name, proved
	s.values = config.StatusValues{Pending: sole(pending), Published: sole(byMeaning[meansSent])}
	if naming.IsFlag(c) && isNumber(c) {
		s.values = flagValues(c)
	} else if s.sent != "" {
		s.unfinished = t.unfinished(c, byMeaning)
	}
	return s
}

// sole returns the only value, or "" if a rule could not name it.
func sole(values []string) string {
	if len(values) != 1 || values[0] == null {
		return ""
	}
	return values[0]
}

// unfinished returns sending.unfinished. Failed rows count as finished only if there are some, which init asks about.
func (t *table) unfinished(c *event.Column, byMeaning map[meaning][]string) string {
	unseen := func(value string) bool { return !slices.Contains(t.samples[c], value) }
	failed := slices.DeleteFunc(slices.Clone(byMeaning[meansFailed]), unseen)

	where := "NOT (" + hasStatus(c, slices.Concat(byMeaning[meansSent], failed, byMeaning[meansFinal])) + ")"
	if c.Nullable { // no index would serve IS NOT TRUE
		where += " OR " + hasStatus(c, []string{null})
	}
	return where
}

// hasUsualStatus returns the condition for some words, in the case of the pending status. It is empty if the table
// shows its own words for that meaning, or cannot have any.
func hasUsualStatus(c *event.Column, seen []string, pending, words string) string {
	if len(seen) > 0 || len(c.Members) > 0 || isNumber(c) || naming.IsFlag(c) {
		return ""
	}

	if pending == strings.ToLower(pending) {
		words = strings.ToLower(words)
	}
	return sqlname.Quote(c.Name) + " IN ('" + strings.ReplaceAll(words, " ", "', '") + "')"
}

// activity matches the first word of a status such as SEND_SUCCESS.
var activity = regexp.MustCompile(`(?i)^(send|publish|delivery|dispatch)[_ -]`)

func meaningOf(c *event.Column, value string) meaning {
	value = activity.ReplaceAllString(value, "")
	before, after := "0 b'0' n no f false", "1 b'1' y yes t true"
	if naming.HasWord(c.Name, naming.UnsentWords) {
		before, after = after, before
	} else {
		before += " " + null
	}
	switch isFlag := naming.IsFlag(c) && value != "-1"; {
	case isFlag && naming.Among(value, after), naming.Among(value, naming.SentValues):
		return meansSent
	case isFlag && naming.Among(value, before), naming.Among(value, pendingValues):
		return meansPending
	case naming.Among(value, claimedValues+" retry retrying"):
		return meansClaimed
	case naming.Among(value, failedValues+" fail failure"):
		return meansFailed
	case naming.Among(value, finalValues):
		return meansFinal
	}
	return meansUnknown
}

// hasStatus returns the condition of the rows with one of some values, readable where that needs no escapes.
func hasStatus(c *event.Column, values []string) string {
	name := sqlname.Quote(c.Name)
	var terms []string
	for _, value := range values {
		switch {
		case value == null:
			terms = append(terms, name+" IS NULL")
		case isNumber(c):
			terms = append(terms, name+" = "+value)
		case plainName.MatchString(value):
			terms = append(terms, name+" = '"+value+"'")
		default:
			terms = append(terms, name+" = "+sqlname.Literal(value))
		}
	}
	return strings.Join(terms, " OR ")
}

// learnStatuses adds to the samples the statuses of the rows that meet a condition.
func (t *table) learnStatuses(ctx context.Context, c *mysqlconn.Conn, where string, m *rowscan.Meter) error {
	const maxStatuses = 100
	statuses, _ := t.statusColumns()
	for _, column := range statuses {
		err := rowscan.Search(ctx, c, t.described, where, m, func(from string) error {
			rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf("SELECT DISTINCT %s%s LIMIT %d",
				fmt.Sprintf(statusText(column), sqlname.Quote(column.Name)), from, maxStatuses))
			values := slices.Concat(t.samples[column], slices.Concat(rows...))
			t.samples[column] = slices.Compact(slices.Sorted(slices.Values(values)))
			if err == nil && len(t.samples[column]) > maxStatuses {
				return rowscan.ErrStop
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// hasMarks reports whether a row meets sending.sent. The ends of a large table do, and keep this from reading all of
// one that nobody marks.
func (t *table) hasMarks(ctx context.Context, c *mysqlconn.Conn, sent string) (bool, error) {
	if sent == "" {
		return false, nil
	}
	newest := t.newestFirst()
	for _, order := range []string{newest, strings.TrimSuffix(newest, " DESC")} {
		marked, err := c.Rows(ctx, statementTimeout, fmt.Sprintf(
			"SELECT 1 FROM (SELECT (%s) AS sent FROM %s%s LIMIT %d) t WHERE sent LIMIT 1",
			sent, t.quotedName(), order, surveyedRows))
		if err != nil || len(marked) > 0 {
			return err == nil, err
		}
	}
	return false, nil
}
