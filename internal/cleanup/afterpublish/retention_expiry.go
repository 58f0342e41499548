package afterpublish

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
)

const (
	// maxBeforeCreation is how far published_at may precede created_at, which the application may write in another time zone. No
	// zone is more than 14 hours from UTC, and the rest is for its clock. A time that means "not yet" is far earlier.
	maxBeforeCreation = 15 * time.Hour
	// maxInFuture is how far published_at may lie in the future. It covers any mistake of time zones.
	maxInFuture = 48 * time.Hour
)

// validPublishedAtSQL returns the condition that published_at can be the time at which the row was published. Applications write zero
// times for "not yet". Without a status that time is the only proof of publishing, so it must also fit created_at.
func (t *Table) validPublishedAtSQL() string {
	at := outbox.Quoted(t.PublishedAt)
	condition := at + " > '1970-01-02'"
	i := outbox.ColumnIndex(t.Columns, cmp.Or(t.Policy.CreatedAt, "created_at"))
	hasCreationTime := t.Policy.CreatedAt != outbox.Unused && i >= 0 && !slices.Contains(t.Touched, &t.Columns[i])
	if t.Status != nil || !hasCreationTime {
		return condition
	}
	c := &t.Columns[i]
	created := outbox.Quoted(c)
	if c.Type == event.ColumnLong { // Unix seconds
		created = "FROM_UNIXTIME(" + created + ")"
	} else if !outbox.IsInstant(c) {
		return condition
	}
	return fmt.Sprintf("%s AND (%s > %s + INTERVAL %d SECOND) IS NOT TRUE", condition, created, at, maxBeforeCreation/time.Second)
}

// expiredSQL returns the condition of rows that retention may delete.
func (t *Table) expiredSQL() string {
	return fmt.Sprintf("%s AND %s AND %s <= %s - INTERVAL %d SECOND",
		t.Published(), t.validPublishedAtSQL(), outbox.Quoted(t.PublishedAt), t.Now(t.PublishedAt), t.Policy.Retention/time.Second)
}

// publishedAgeQuery searches for the published rows that meet some more conditions, each with AND before it. It selects the seconds
// since publishing, or NULL.
func (t *Table) publishedAgeQuery(conditions string) scanQuery {
	s := scanQuery{where: t.Published() + conditions}
	s.extraSQL = fmt.Sprintf("IF(%s, TIMESTAMPDIFF(SECOND, %s, %s), NULL)",
		t.validPublishedAtSQL(), outbox.Quoted(t.PublishedAt), t.QuickNow(t.PublishedAt))
	if t.Status != nil {
		s.stateSQL = t.Published()
	}
	return s
}

// publishedAgeSQL returns the expression for the seconds since a row was marked.
func (t *Table) publishedAgeSQL() string {
	return fmt.Sprintf("TIMESTAMPDIFF(SECOND, %s, %s)", outbox.Quoted(t.PublishedAt), t.Now(t.PublishedAt))
}

// secondsExpired returns for one result of ages how many seconds ago the row expired, and whether it has a valid time.
func (t *Table) secondsExpired(values []string) (seconds int64, hasValidTime bool) {
	age, err := strconv.ParseInt(values[len(t.Key)], 10, 64)
	return age - int64(t.Policy.Retention/time.Second), err == nil && age > -int64(maxInFuture/time.Second)
}

// describeKey names a row in a message, as an SQL condition that is safe to print.
func (t *Table) describeKey(r *row) string {
	parts := make([]string, len(t.Key))
	for i, c := range t.Key {
		parts[i] = outbox.Quoted(c) + " = " + readableLiteral(r.Key[i])
	}
	return strings.Join(parts, " AND ")
}

// readableLiteral returns a literal with its text in quotes, if that is safe to print.
func readableLiteral(literal string) string {
	var text []byte
	if _, err := fmt.Sscanf(literal, "_utf8mb4 x'%x'", &text); err == nil && sqlname.Plain(string(text)) {
		return "'" + string(text) + "'"
	}
	return literal
}
