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

// This file builds the SQL that decides whether a marked row has expired. A row expires when its published_at is older
// than the retention, but published_at cannot always be trusted. For example, some applications write a zero time for
// "not published yet". Such a row looks decades old, and deleting it would lose its event. So retention deletes a row
// only if its published_at is plausible, and reports the other rows as "undated".

const (
	// maxBeforeCreation is how much earlier than created_at a valid published_at can be. The application may write
	// created_at in another time zone. No zone is more than 14 hours from UTC, and one more hour allows for a wrong clock.
	// A placeholder time that means "not published yet" is far earlier than that.
	maxBeforeCreation = 15 * time.Hour
	// maxInFuture is how far in the future a valid published_at can be. It is large enough for any mix-up of time zones.
	maxInFuture = 48 * time.Hour
)

// validPublishedAtSQL returns the SQL condition that a row's published_at is a real time of publishing, and not a
// placeholder for "not published yet". The condition always rejects zero times. In a table without a status column,
// published_at is the only sign that a row was published, so the condition also rejects a time long before the row's
// creation.
func (t *Table) validPublishedAtSQL() string {
	// The limit is one day after the Unix epoch, so that it excludes the epoch in every time zone.
	at := outbox.Quoted(t.PublishedAt)
	condition := at + " > '1970-01-02'"

	// The creation time is usable unless the policy turns the column off (Unused), the table does not have it, or marking
	// overwrites it (t.Touched).
	i := outbox.ColumnIndex(t.Columns, cmp.Or(t.Policy.CreatedAt, "created_at"))
	hasCreationTime := t.Policy.CreatedAt != outbox.Unused && i >= 0 && !slices.Contains(t.Touched, &t.Columns[i])
	if t.Status != nil || !hasCreationTime {
		return condition
	}

	c := &t.Columns[i]
	created := outbox.Quoted(c)
	if c.Type == event.ColumnLong { // an INT column is taken to have Unix seconds
		created = "FROM_UNIXTIME(" + created + ")"
	} else if !outbox.IsInstant(c) { // neither a DATETIME nor a TIMESTAMP
		return condition
	}

	// "IS NOT TRUE" also accepts a row whose creation time is NULL.
	return fmt.Sprintf("%s AND (%s > %s + INTERVAL %d SECOND) IS NOT TRUE",
		condition, created, at, maxBeforeCreation/time.Second)
}

// expiredSQL returns the SQL condition for the rows that are marked as published, and whose published_at is valid and
// at least as old as the retention.
func (t *Table) expiredSQL() string {
	return fmt.Sprintf("%s AND %s AND %s <= %s - INTERVAL %d SECOND",
		t.Published(), t.validPublishedAtSQL(), outbox.Quoted(t.PublishedAt), t.Now(t.PublishedAt),
		t.Policy.Retention/time.Second)
}

// publishedAgeQuery returns the query with which a scan lists the published rows. conditions is empty, or has further
// SQL conditions that each start with " AND". After a row's key, the query selects the seconds since the row was
// marked, or NULL if its published_at is not valid.
func (t *Table) publishedAgeQuery(conditions string) scanQuery {
	// QuickNow is the current time in the column's time zone, like Now, but can save a conversion for each row.
	s := scanQuery{where: t.Published() + conditions}
	s.extraSQL = fmt.Sprintf("IF(%s, TIMESTAMPDIFF(SECOND, %s, %s), NULL)",
		t.validPublishedAtSQL(), outbox.Quoted(t.PublishedAt), t.QuickNow(t.PublishedAt))

	// Let the scan use an index on the status column, if there is one.
	if t.Status != nil {
		s.stateSQL = t.Published()
	}
	return s
}

// publishedAgeSQL returns the SQL expression for the seconds since a row was marked as published.
func (t *Table) publishedAgeSQL() string {
	return fmt.Sprintf("TIMESTAMPDIFF(SECOND, %s, %s)", outbox.Quoted(t.PublishedAt), t.Now(t.PublishedAt))
}

// secondsExpired returns how many seconds ago a row expired, which is negative if the row has not expired yet. values
// is one result of publishedAgeQuery. hasValidTime is false if the query selected NULL, or if published_at is too far
// in the future.
func (t *Table) secondsExpired(values []string) (seconds int64, hasValidTime bool) {
	age, err := strconv.ParseInt(values[len(t.Key)], 10, 64)
	return age - int64(t.Policy.Retention/time.Second), err == nil && age > -int64(maxInFuture/time.Second)
}

// describeKey identifies a row in a message, by an SQL condition such as "`id` = 7". The result is safe to print.
func (t *Table) describeKey(r *row) string {
	parts := make([]string, len(t.Key))
	for i, c := range t.Key {
		parts[i] = outbox.Quoted(c) + " = " + readableLiteral(r.Key[i])
	}
	return strings.Join(parts, " AND ")
}

// readableLiteral converts a hexadecimal text literal into a quoted string, for example _utf8mb4 x'6162' into 'ab'. It
// returns the literal unchanged if it is of another kind, or if its text is not safe to print.
func readableLiteral(literal string) string {
	var text []byte
	if _, err := fmt.Sscanf(literal, "_utf8mb4 x'%x'", &text); err == nil && sqlname.Plain(string(text)) {
		return "'" + string(text) + "'"
	}
	return literal
}
