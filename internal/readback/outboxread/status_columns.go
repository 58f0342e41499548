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

// The relay can record the outcome of publishing in the row itself, in columns such as status and published_at. Code
// that compares a table with Kafka needs two facts about those columns. One is the row's State, such as published or
// failed. The other is which columns the relay may have changed, because a record that is rebuilt from those columns
// can differ from the published record.
//
// Package outbox defines the same states as SQL conditions (outbox.Layout), and the two definitions must agree.

// State is the outcome of publishing that a row's status columns record.
type State uint8

// The states of a row.
const (
	Unmarked      State = iota // the row is marked neither as published nor as failed
	Published                  // the row is marked as published
	Failed                     // the row is marked as failed
	UnknownStatus              // in poll mode, the row has a status that the relay neither writes nor polls for
)

// statusColumns describes the columns that the relay changes in one table, and the values that it writes. A column's
// index is the same in the table's definition and in a Row's Cells. Only one goroutine may use a statusColumns.
type statusColumns struct {
	status, publishedAt, lastError int                    // column indexes; -1 if the table has no such column
	published, failed              []byte                 // values of the status column; empty if unused
	pending, claimed               []byte                 // likewise; claimed is set only in poll mode
	statusName                     string                 // the name of the status column
	publishedCondition             string                 // SQL that is true for a row that is marked as published
	equal                          func(a, b []byte) bool // compares two statuses as the column's collation does
	mutable                        []int                  // the indexes of all columns that the relay may change
	text                           []byte                 // a buffer that is reused for each row

	// sentIndicator describes a column in which an existing publisher seems to have marked the rows that it sent, such as
	// state = 'SENT'. It is nil if there is no such column. It is also nil in poll mode, where only the configuration
	// defines which rows are pending.
	sentIndicator *outbox.SentMark
	sentColumn    int // the index of that column, or -1
}

// caseSensitive matches the names of the collations that distinguish upper and lower case.
var caseSensitive = regexp.MustCompile(`_(bin|cs|ks)$`)

// caseMatters reports whether a column's values must be compared byte for byte. That applies to a column with a
// case-sensitive collation or without any collation, unless the column is an ENUM.
func caseMatters(c *catalog.Column) bool {
	return c.DataType != "enum" && (c.CollationName == "" || caseSensitive.MatchString(c.CollationName))
}

// findStatusColumns finds the status columns of t in the table's definition, described. It does no I/O.
func findStatusColumns(t *Table, described *catalog.Table) (*statusColumns, error) {
	columns := described.EventColumns()
	layout, err := outbox.NewLayout(t.Policy, columns)
	// NewLayout finds the policy's columns, and leaves nil for those that the table does not have. It fails if the table
	// lacks a column that marking or retention needs. The marker reports that problem, and rows can be compared without
	// the column. So try again with a policy that deletes, which requires no status columns. A configured column that is
	// absent or has the wrong type fails the second attempt too.
	if err != nil {
		lenient := t.Policy
		lenient.Action, lenient.Retention = outbox.Delete, 0
		layout, err = outbox.NewLayout(lenient, columns)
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
		status: index(layout.Status), publishedAt: index(layout.PublishedAt), lastError: index(layout.LastError),
		published: []byte(layout.Values.Published), failed: []byte(layout.Values.Failed),
		pending: []byte(layout.Values.Pending), claimed: []byte(t.ClaimedStatus), equal: bytes.EqualFold,
		publishedCondition: layout.Published(), sentColumn: -1,
	}

	// FindSentMark returns nil if the policy has a published status, or unless exactly one column is a likely candidate.
	if sent := outbox.FindSentMark(t.Policy, described); sent != nil && t.ClaimedStatus == "" {
		s.sentIndicator, s.sentColumn = sent, index(sent.Column)
	}
	if layout.Status != nil {
		s.statusName = layout.Status.Name
		if caseMatters(&described.Columns[s.status]) {
			s.equal = bytes.Equal
		}
	}

	// Collect the columns that the relay may change: those that marking sets, every ON UPDATE column, which the server
	// changes whenever the relay updates a row, and those that the poller sets when it claims a row. Absent columns have
	// the index -1, and are removed.
	s.mutable = []int{s.status, s.publishedAt, s.lastError, index(layout.Attempts)}
	for i, column := range described.Columns {
		if column.OnUpdate {
			s.mutable = append(s.mutable, i)
		}
	}
	for _, name := range t.ClaimColumns {
		s.mutable = append(s.mutable, outbox.ColumnIndex(columns, name))
	}
	s.mutable = slices.DeleteFunc(s.mutable, func(i int) bool { return i < 0 })

	// A generated column changes if it depends on a column that changes, which shows as a quoted name in its expression.
	// One loop finds indirect dependencies too, because a generated column can refer only to generated columns that are
	// defined before it.
	for i, column := range described.Columns {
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

// looksSent reports whether an existing publisher seems to have marked the row as sent. That is only a guess from a
// column's name and values, whereas Published refers to the columns and values of the relay's policy, so such a row is
// still Unmarked. The method is the Go equivalent of the SQL in outbox.SentMark.Condition.
func (s *statusColumns) looksSent(row *Row) bool {
	switch {
	case s.sentIndicator == nil:
		return false
	case s.sentIndicator.Values == nil:
		// The column has the time of sending. Its zone is unknown, so a time up to two days in the future still counts.
		const anyZone = 48 * time.Hour
		at := timeColumn{Column: &row.Table.Columns[s.sentColumn], index: s.sentColumn, zone: time.UTC}
		micros := at.micros(row.Cells)
		return micros > 0 && time.Until(time.UnixMicro(micros)) < anyZone
	}

	s.text = row.AppendText(s.text[:0], s.sentColumn)
	return s.sentIndicator.Has(string(s.text))
}

// state returns the row's State. It is the Go counterpart of the SQL conditions Published and Failed of outbox.Layout.
//
// A table records the outcome in one of three ways:
//   - With a status column, the status decides.
//   - Without one, a row is published if published_at has a time.
//   - With neither column, no row is ever Published.
//
// In all three, an error text in last_error marks a failure if no failed status is configured. Published is tested
// first, so a published row that still has an old error text does not count as failed.
func (s *statusColumns) state(row *Row) State {
	// A NULL has no bytes, so it is not set, and a NULL status equals none of the configured statuses.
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
		// micros is 0 for a zero time, which applications write for "not yet". Such a row does not count as failed either,
		// because the SQL condition Failed requires a NULL here. The zone hardly matters for this test.
		at := timeColumn{Column: &row.Table.Columns[s.publishedAt], index: s.publishedAt, zone: time.UTC}
		if at.micros(row.Cells) > 0 {
			return Published
		}
		if len(s.claimed) > 0 { // the poller treats a zero time as neither pending nor published
			return UnknownStatus
		}
	case hasStatus(s.failed), len(s.failed) == 0 && isSet(s.lastError):
		return Failed
	case len(s.claimed) > 0 && s.status >= 0 && !hasStatus(s.pending) && !hasStatus(s.claimed):
		// The poller selects only pending and claimed rows, so it will not publish a row with any other status.
		return UnknownStatus
	}
	return Unmarked
}
