package outbox

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
)

// plausible returns the condition that published_at is a time at which the row can have been published. Applications
// also write a zero time, or one in the far future, for "not yet".
func (l *Layout) plausible() string {
	return fmt.Sprintf("%s BETWEEN '1970-01-02' AND NOW() + INTERVAL 2 DAY", Quoted(l.PublishedAt))
}

// Unknown returns the condition of rows that are neither pending, published, failed, nor in one of the other
// statuses. An index on the status, or else on published_at, serves it.
func (l *Layout) Unknown(others ...string) string {
	if l.Status == nil {
		if l.PublishedAt == nil {
			return Never
		}
		return "(NOT (" + l.plausible() + "))"
	}
	known := slices.DeleteFunc(append([]string{l.Values.Pending, l.Values.Published, l.Values.Failed}, others...),
		func(status string) bool { return !l.Holds(status) })
	values, test := known, "NOT IN"
	if members := l.Status.Members; l.Status.Type == event.ColumnEnum && members != nil {
		// The optimizer has no range for NOT IN on an ENUM. The empty value is that of an invalid INSERT.
		values = slices.DeleteFunc(append([]string{""}, members...), func(member string) bool {
			return slices.ContainsFunc(known, func(status string) bool { return l.spell(status) == member })
		})
		test = "IN"
	}
	if len(values) == 0 {
		return "TRUE"
	}
	return fmt.Sprintf("(%s %s (%s) OR %[1]s IS NULL)", Quoted(l.Status), test, List(values, l.StatusLiteral))
}

// StateText returns the SQL for the text of a row's status, or else of its published_at. One of them must exist.
func (l *Layout) StateText() string {
	if l.Status == nil {
		return Printed(l.PublishedAt)
	}
	return Printed(l.Status)
}

// RecordsSuccess reports whether a published row can be told from a pending one.
func (l *Layout) RecordsSuccess() bool { return l.Published() != Never }

// spell returns a status as the ENUM has it, which matters under a case-sensitive collation.
func (l *Layout) spell(status string) string {
	members := l.Status.Members
	if i := NameIndex(members, status); i >= 0 && !slices.Contains(members, status) {
		return members[i]
	}
	return status
}

var integerBits = map[event.ColumnType]int{
	event.ColumnTiny: 8, event.ColumnShort: 16, event.ColumnInt24: 24, event.ColumnLong: 32, event.ColumnLongLong: 64,
}

// holdsInteger reports whether text is a number in the range of an integer or BIT column.
func holdsInteger(c *event.Column, text string) bool {
	var err error
	switch {
	case c.Type == event.ColumnBit:
		_, err = strconv.ParseUint(text, 10, int(c.Meta))
	case c.Unsigned:
		_, err = strconv.ParseUint(text, 10, integerBits[c.Type])
	default:
		_, err = strconv.ParseInt(text, 10, integerBits[c.Type])
	}
	return err == nil
}

// Default returns the DEFAULT of one of the Layout's columns; "" if it has none.
func (t *Table) Default(c *event.Column) string {
	if c == nil {
		return ""
	}
	return t.Described.Column(c.Name).Default
}

// CheckNewRows returns an error if the server itself can make an unpublished row look published.
func (t *Table) CheckNewRows() error {
	c := t.Status
	switch {
	case c != nil && t.Default(c) != "" && strings.EqualFold(t.Default(c), t.Values.Published):
	case c == nil && t.PublishedAt != nil && (t.Default(t.PublishedAt) != "" || t.Touches(t.PublishedAt.Name)):
		c = t.PublishedAt
	default:
		return nil
	}
	return Misfit(fmt.Sprintf("the DEFAULT or ON UPDATE of column %q makes unpublished rows look published", c.Name),
		"remove that DEFAULT or ON UPDATE, or correct after_publish.columns or after_publish.values")
}

// Touches reports whether a column has ON UPDATE CURRENT_TIMESTAMP.
func (l *Layout) Touches(name string) bool {
	return slices.ContainsFunc(l.Touched, func(c *event.Column) bool { return c.Name == name })
}
