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
	Foreign // in poll mode, a status that the relay neither writes nor polls
)

// marks are the columns that the relay changes in a table. An index is -1 if there is no such column.
type marks struct {
	status, publishedAt, lastError int
	published, failed              []byte
	pending, claimed               []byte
	statusName                     string
	isPublished                    string                 // as an SQL condition
	equal                          func(a, b []byte) bool // as the server compares statuses
	mutable                        []int
	text                           []byte

	sent       *outbox.SentMark // nil in poll mode, where the configuration alone says what is pending
	sentColumn int
}

var caseSensitive = regexp.MustCompile(`_(bin|cs|ks)$`)

// caseMatters reports whether a column's values must be compared byte for byte.
func caseMatters(c *catalog.Column) bool {
	return c.DataType != "enum" && (c.CollationName == "" || caseSensitive.MatchString(c.CollationName))
}

func findMarks(t *Table, described *catalog.Table) (*marks, error) {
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
	m := &marks{
		status: index(l.Status), publishedAt: index(l.PublishedAt), lastError: index(l.LastError),
		published: []byte(l.Values.Published), failed: []byte(l.Values.Failed),
		pending: []byte(l.Values.Pending), claimed: []byte(t.Claimed), equal: bytes.EqualFold,
		isPublished: l.Published(), sentColumn: -1,
	}
	if sent := outbox.FindSentMark(t.Policy, described); sent != nil && t.Claimed == "" {
		m.sent, m.sentColumn = sent, index(sent.Column)
	}
	if l.Status != nil {
		m.statusName = l.Status.Name
		if caseMatters(&described.Columns[m.status]) {
			m.equal = bytes.Equal
		}
	}
	m.mutable = []int{m.status, m.publishedAt, m.lastError, index(l.Attempts)}
	for i, column := range described.Columns {
		if column.OnUpdate {
			m.mutable = append(m.mutable, i)
		}
	}
	for _, name := range t.ClaimColumns {
		m.mutable = append(m.mutable, outbox.ColumnIndex(columns, name))
	}
	m.mutable = slices.DeleteFunc(m.mutable, func(i int) bool { return i < 0 })
	for i, column := range described.Columns { // a generated column follows the generated ones that it reads
		expression := strings.ToLower(column.Expression)
		reads := func(other int) bool {
			return strings.Contains(expression, strings.ToLower(sqlname.Quote(columns[other].Name)))
		}
		if slices.ContainsFunc(m.mutable, reads) {
			m.mutable = append(m.mutable, i)
		}
	}
	return m, nil
}

// callsSent evaluates outbox.SentMark.Condition.
func (m *marks) callsSent(row *Row) bool {
	switch {
	case m.sent == nil:
		return false
	case m.sent.Values == nil:
		const anyZone = 48 * time.Hour
		at := timeColumn{Column: &row.Table.Columns[m.sentColumn], index: m.sentColumn, zone: time.UTC}
		micros := at.micros(row.Cells)
		return micros > 0 && time.Until(time.UnixMicro(micros)) < anyZone
	}

	m.text = row.AppendText(m.text[:0], m.sentColumn)
	return m.sent.Has(string(m.text))
}

// state evaluates the conditions Published and Failed of an outbox.Layout.
func (m *marks) state(row *Row) State {
	set := func(i int) bool { return i >= 0 && len(row.Cells[i].Raw) > 0 }
	m.text = m.text[:0]
	if set(m.status) {
		m.text, _ = value.Append(m.text, &row.Table.Columns[m.status], row.Cells[m.status].Raw)
	}
	is := func(status []byte) bool { return len(status) > 0 && m.equal(m.text, status) }
	switch {
	case is(m.published):
		return Published
	case m.status < 0 && set(m.publishedAt):
		at := timeColumn{Column: &row.Table.Columns[m.publishedAt], index: m.publishedAt, zone: time.UTC}
		if at.micros(row.Cells) > 0 {
			return Published
		}
		if len(m.claimed) > 0 { // a zero time is neither pending nor published
			return Foreign
		}
	case is(m.failed), len(m.failed) == 0 && set(m.lastError):
		return Failed
	case len(m.claimed) > 0 && m.status >= 0 && !is(m.pending) && !is(m.claimed):
		return Foreign
	}
	return Unmarked
}
