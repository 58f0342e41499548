package mark

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
)

const (
	// maxEarly is how far published_at may precede created_at, which the application may write in another time zone. No
	// zone is more than 14 hours from UTC, and the rest is for its clock. A time that means "not yet" is far earlier.
	maxEarly = 15 * time.Hour
	// maxAhead is how far published_at may lie in the future. It covers any mistake of time zones.
	maxAhead = 48 * time.Hour
)

// dated returns the condition that published_at can be the time at which the row was published. Applications write zero
// times for "not yet". Without a status that time is the only proof of publishing, so it must also fit created_at.
func (t *Table) dated() string {
	at := quoted(t.PublishedAt)
	condition := at + " > '1970-01-02'"
	i := ColumnIndex(t.columns, cmp.Or(t.Policy.CreatedAt, "created_at"))
	if t.Status != nil || t.Policy.CreatedAt == unused || i < 0 || slices.Contains(t.touched, &t.columns[i]) {
		return condition
	}
	c := &t.columns[i]
	created := quoted(c)
	if c.Type == event.ColumnLong { // Unix seconds
		created = "FROM_UNIXTIME(" + created + ")"
	} else if !isInstant(c) {
		return condition
	}
	return fmt.Sprintf("%s AND (%s > %s + INTERVAL %d SECOND) IS NOT TRUE", condition, created, at, maxEarly/time.Second)
}

// expired returns the condition of rows that retention may delete.
func (t *Table) expired() string {
	return fmt.Sprintf("%s AND %s AND %s <= %s - INTERVAL %d SECOND",
		t.Published(), t.dated(), quoted(t.PublishedAt), t.Now(t.PublishedAt), t.Policy.Retention/time.Second)
}

// scanAges selects the next published rows: the key, and the seconds since publishing or NULL.
func (t *Table) scanAges(after string) string {
	age := fmt.Sprintf("IF(%s, TIMESTAMPDIFF(SECOND, %s, %s), NULL)",
		t.dated(), quoted(t.PublishedAt), t.quickNow(t.PublishedAt))
	return t.scan(age, t.Published(), after)
}

// publishedAge returns the expression for the seconds since a row was marked.
func (t *Table) publishedAge() string {
	return fmt.Sprintf("TIMESTAMPDIFF(SECOND, %s, %s)", quoted(t.PublishedAt), t.Now(t.PublishedAt))
}

// overdue returns for one result of scanAges how many seconds ago the row expired, and whether it has a valid time.
func (t *Table) overdue(values []string) (seconds int64, dated bool) {
	age, err := strconv.ParseInt(values[len(t.key)], 10, 64)
	return age - int64(t.Policy.Retention/time.Second), err == nil && age > -int64(maxAhead/time.Second)
}

// scan selects the key and one more value of the next rows that meet a condition.
func (t *Table) scan(value, where, after string) string {
	key := list(t.key, func(c *event.Column) string {
		if sortsByNumber(c) {
			return quoted(c) + " + 0"
		}
		return printed(c)
	})
	return fmt.Sprintf("SELECT %s, %s FROM %s WHERE %s AND %s ORDER BY %s LIMIT %d",
		key, value, sqlname.QuoteTable(t.Name), where, after, list(t.key, quoted), scanRows)
}

func sortsByNumber(c *event.Column) bool {
	return c.Type == event.ColumnEnum || c.Type == event.ColumnSet
}

// scanned returns the row for one result of scan.
func (t *Table) scanned(values []string) *row {
	r := &row{Key: slices.Clone(values[:len(t.key)])}
	for i, c := range t.key {
		if !sortsByNumber(c) {
			r.Key[i] = literal(c, values[i])
		}
	}
	return r
}

// describeKey names a row in a message, as an SQL condition that is safe to print.
func (t *Table) describeKey(r *row) string {
	parts := make([]string, len(t.key))
	for i, c := range t.key {
		var text []byte
		parts[i] = quoted(c) + " = " + r.Key[i]
		if _, err := fmt.Sscanf(r.Key[i], "_utf8mb4 x'%x'", &text); err == nil && plain(string(text)) {
			parts[i] = fmt.Sprintf("%s = '%s'", quoted(c), text)
		}
	}
	return strings.Join(parts, " AND ")
}

func plain(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' || r == '\'' || r == '\\' })
}

// keyAfter returns the condition that a row's key is greater than the literals.
func keyAfter(key []*event.Column, literals []string) string {
	if len(key) == 1 {
		return quoted(key[0]) + " > " + literals[0]
	}
	return fmt.Sprintf("(%s > %s OR %[1]s = %[2]s AND %s)", quoted(key[0]), literals[0], keyAfter(key[1:], literals[1:]))
}
