package outbox

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/naming"
)

// SentMark is how an earlier sender has marked its rows, where after_publish does not say so: state = 'SENT' under
// {action: delete}, for example. It rests on names alone. So it may keep a row from being listed or sent again, but
// the relay never writes the column, and deletes no row because of it.
type SentMark struct {
	Column *event.Column
	// Values are those of a sent row, in lower case. They are nil if the column has the time of sending.
	Values []string
}

// FindSentMark returns nil if a table has no such column or several, or if the policy leaves nothing to guess.
func FindSentMark(p Policy, t *catalog.Table) *SentMark {
	if p.Values.Published != "" || p.Columns.Status == Unused {
		return nil
	}

	var statuses, dates []*SentMark
	for i := range t.Columns {
		c := &t.Columns[i]
		isStatus := strings.EqualFold(c.Name, p.Columns.Status) || p.Columns.Status == "" && naming.IsSendingStatus(&c.Column)

		switch {
		case isStatus:
			if values := sentValues(&c.Column); len(values) > 0 {
				statuses = append(statuses, &SentMark{Column: &c.Column, Values: values})
			}
		case p.Columns.PublishedAt == "" && naming.IsCompletionDate(c):
			dates = append(dates, &SentMark{Column: &c.Column})
		}
	}

	switch {
	case len(statuses) == 1:
		m := statuses[0]
		if !m.Has(p.Values.Pending) && !m.Has(bare(t.Column(m.Column.Name).Default)) { // or new rows look sent
			return m
		}
	case len(statuses) == 0 && len(dates) == 1:
		return dates[0]
	}
	return nil
}

// bare returns the DEFAULT of a BIT(1) as a number.
func bare(initial string) string { return strings.TrimSuffix(strings.TrimPrefix(initial, "b'"), "'") }

// sentValues returns the values that a status can have, and that mean "sent". A numeric code has none.
func sentValues(c *event.Column) []string {
	values := naming.SentValues
	switch {
	case !naming.IsFlag(c):
	case naming.HasWord(c.Name, naming.UnsentWords):
		values = "0 n no f false"
	default:
		values += " 1 y yes t true"
	}

	fits := IsInteger(c) || IsString(c) && !IsBinary(c) || c.Type == event.ColumnEnum
	l := Layout{Status: c}
	return slices.DeleteFunc(strings.Fields(values), func(v string) bool { return !fits || !l.Holds(v) })
}

// Has reports whether a status is one of Values.
func (m *SentMark) Has(status string) bool { return NameIndex(m.Values, status) >= 0 }

// Condition returns the SQL that selects the sent rows.
func (m *SentMark) Condition() string {
	switch name := Quoted(m.Column); {
	case IsInstant(m.Column):
		return (&Layout{PublishedAt: m.Column}).plausible()
	case m.Values == nil:
		return name + " > 0"
	case IsInteger(m.Column):
		return name + " = " + m.Values[0]
	default:
		return fmt.Sprintf("LOWER(%s) IN ('%s')", name, strings.Join(m.Values, "', '"))
	}
}

// NotFailed returns what to append to a condition, so that it spares the rows that the sender has given up.
// Some workers set the time of publishing in those too. m may be nil.
func (m *SentMark) NotFailed() string {
	if m == nil || m.Values == nil || IsInteger(m.Column) {
		return ""
	}
	return fmt.Sprintf(" AND (LOWER(%s) IN ('failed', 'error', 'dead')) IS NOT TRUE", Quoted(m.Column))
}

// ConditionLike is Condition for the rows that have the status of one sent row. An index can serve it.
func (m *SentMark) ConditionLike(status string) string {
	if IsInteger(m.Column) || !m.Has(status) {
		return m.Condition()
	}
	return fmt.Sprintf("%s = '%s'", Quoted(m.Column), status)
}
