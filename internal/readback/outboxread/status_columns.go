package outboxread

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
)

// State is what the relay has recorded in a row.
type State uint8

// The states of a row.
const (
	Unmarked State = iota
	Published
	Failed
	UnknownStatus // in poll mode, a status that the relay neither writes nor polls
)

// statusColumns are the columns that the relay changes in a table. An index is -1 if there is no such column.
type statusColumns struct {
	status, publishedAt, lastError int
	published, failed              []byte
	pending, claimed               []byte
	statusName                     string
	publishedCondition             string                 // as an SQL condition
	equal                          func(a, b []byte) bool // as the server compares statuses
	mutable                        []int
	text                           []byte

	sentIndicator *outbox.SentMark // nil in poll mode, where the configuration alone says what is pending
	sentColumn    int
}

var caseSensitive = regexp.MustCompile(`_(bin|cs|ks)$`)

// caseMatters reports whether a column's values must be compared byte for byte.
func caseMatters(c *catalog.Column) bool {
	return c.DataType != "enum" && (c.CollationName == "" || caseSensitive.MatchString(c.CollationName))
}

func findStatusColumns(t *Table, described *catalog.Table) (*statusColumns, error) {
	columns := described.EventColumns()
	l, err := outbox.NewLayout(t.Policy, columns)
	if err != nil { // marking reports it, and comparing needs none of its columns
		lenient := t.Policy
		lenient.Action, lenient.Retention = outbox.Delete, 0
		l, err = outbox.NewLayout(lenient, columns)
	}
	if err != nil {
		return nil, err
	}
	index := func(c *event.Column) int {
		if c == nil {
			return -1
		}
		return outbox.ColumnIndex(columns, c.Name)
	}
	s := &statusColumns{
		status: index(l.Status), publishedAt: index(l.PublishedAt), lastError: index(l.LastError),
		published: []byte(l.Values.Published), failed: []byte(l.Values.Failed),
		pending: []byte(l.Values.Pending), claimed: []byte(t.ClaimedStatus), equal: bytes.EqualFold,
		publishedCondition: l.Published(), sentColumn: -1,
	}
	if sent := outbox.FindSentMark(t.Policy, described); sent != nil && t.ClaimedStatus == "" {
		s.sentIndicator, s.sentColumn = sent, index(sent.Column)
	}
	if l.Status != nil {
		s.statusName = l.Status.Name
		if caseMatters(&described.Columns[s.status]) {
			s.equal = bytes.Equal
		}
	}
	s.mutable = []int{s.status, s.publishedAt, s.lastError, index(l.Attempts)}
	for i, column := range described.Columns {
		if column.OnUpdate {
			s.mutable = append(s.mutable, i)
		}
	}
	for _, name := range t.ClaimColumns {
		s.mutable = append(s.mutable, outbox.ColumnIndex(columns, name))
	}
	s.mutable = slices.DeleteFunc(s.mutable, func(i int) bool { return i < 0 })
	for i, column := range described.Columns { // a generated column follows the generated ones that it reads
		expression := strings.ToLower(column.Expression)
		reads := func(other int) bool {
			return strings.Contains(expression, strings.ToLower(sqlname.Quote(columns[other].Name)))
		}
		if slices.ContainsFunc(s.mutable, reads) {
			s.mutable = append(s.mutable, i)
		}
	}
	return s, nil
}

// looksSent evaluates outbox.SentMark.Condition.
func (s *statusColumns) looksSent(row *Row) bool {
	switch {
	case s.sentIndicator == nil:
		return false
	case s.sentIndicator.Values == nil:
		const anyZone = 48 * time.Hour
		at := timeColumn{Column: &row.Table.Columns[s.sentColumn], index: s.sentColumn, zone: time.UTC}
		micros := at.micros(row.Cells)
		return micros > 0 && time.Until(time.UnixMicro(micros)) < anyZone
	}

	s.text = row.AppendText(s.text[:0], s.sentColumn)
	return s.sentIndicator.Has(string(s.text))
}

// state evaluates the conditions Published and Failed of an outbox.Layout.
func (s *statusColumns) state(row *Row) State {
	isSet := func(i int) bool { return i >= 0 && len(row.Cells[i].Raw) > 0 }
	s.text = s.text[:0]
	if isSet(s.status) {
		s.text, _ = value.Append(s.text, &row.Table.Columns[s.status], row.Cells[s.status].Raw)
	}
	hasStatus := func(status []byte) bool { return len(status) > 0 && s.equal(s.text, status) }
	switch {
	case hasStatus(s.published):
		return Published
	case s.status < 0 && isSet(s.publishedAt):
		at := timeColumn{Column: &row.Table.Columns[s.publishedAt], index: s.publishedAt, zone: time.UTC}
		if at.micros(row.Cells) > 0 {
			return Published
		}
		if len(s.claimed) > 0 { // a zero time is neither pending nor published
			return UnknownStatus
		}
	case hasStatus(s.failed), len(s.failed) == 0 && isSet(s.lastError):
		return Failed
	case len(s.claimed) > 0 && s.status >= 0 && !hasStatus(s.pending) && !hasStatus(s.claimed):
		return UnknownStatus
	}
	return Unmarked
}
