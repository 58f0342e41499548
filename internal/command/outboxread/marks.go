package outboxread

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/mark"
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
}

func findMarks(ctx context.Context, c *mysqlconn.Conn, t *Table, columns []event.Column) (*marks, error) {
	l, err := mark.NewLayout(t.Policy, columns)
	if err != nil {
		return nil, err
	}
	index := func(c *event.Column) int {
		if c == nil {
			return -1
		}
		return mark.ColumnIndex(columns, c.Name)
	}
	m := &marks{
		status: index(l.Status), publishedAt: index(l.PublishedAt), lastError: index(l.LastError),
		published: []byte(l.Values.Published), failed: []byte(l.Values.Failed),
		pending: []byte(l.Values.Pending), claimed: []byte(t.Claimed), equal: bytes.EqualFold,
		isPublished: l.Published(),
	}
	if l.Status != nil {
		m.statusName = l.Status.Name
	}
	m.mutable = []int{m.status, m.publishedAt, m.lastError, index(l.Attempts)}
	facts, err := c.Rows(ctx, askTimeout, fmt.Sprintf("SELECT COLUMN_NAME, LOWER(EXTRA) LIKE '%%on update%%', "+
		"DATA_TYPE <> 'enum' AND IFNULL(COLLATION_NAME REGEXP '_(bin|cs|ks)$', 1), GENERATION_EXPRESSION "+
		"FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s ORDER BY ORDINAL_POSITION",
		sqlname.Literal(t.Name.Schema), sqlname.Literal(t.Name.Name)))
	for _, column := range facts {
		name, automatic, caseMatters := column[0], column[1] == "1", column[2] == "1"
		if automatic {
			m.mutable = append(m.mutable, mark.ColumnIndex(columns, name))
		}
		if caseMatters && name == m.statusName {
			m.equal = bytes.Equal
		}
	}
	for _, name := range t.ClaimColumns {
		m.mutable = append(m.mutable, mark.ColumnIndex(columns, name))
	}
	m.mutable = slices.DeleteFunc(m.mutable, func(i int) bool { return i < 0 })
	for _, column := range facts { // a generated column follows the generated ones that it reads
		reads := func(i int) bool {
			return strings.Contains(strings.ToLower(column[3]), strings.ToLower(sqlname.Quote(columns[i].Name)))
		}
		if i := mark.ColumnIndex(columns, column[0]); i >= 0 && slices.ContainsFunc(m.mutable, reads) {
			m.mutable = append(m.mutable, i)
		}
	}
	return m, err
}

// state evaluates the conditions Published and Failed of a mark.Layout.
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
