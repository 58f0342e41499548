package poll

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
)

// This file builds SQL, and runs none of it. The methods whose names begin with "set" return assignments for an UPDATE.

// token is the value that one Poller writes to locked_by: relay-<hash of the relay's name>-<random>.
type token string

const (
	tokenLength = 32
	ownerLength = 19 // the length of the prefix that all Pollers of one relay share
)

func newToken(relay string) token {
	sum := sha256.Sum256([]byte(relay))
	return token(fmt.Sprintf("relay-%x-%s", sum[:6], rand.Text())[:tokenLength])
}

// availability says whether an unpublished row may be claimed. The values are the digits that the server returns.
type availability byte

const (
	due            availability = '0'
	delayed        availability = '1' // its available_at is in the future
	takenElsewhere availability = '2' // leased or locked by another worker
)

// nowSQL returns an expression for the server's time plus an offset, in the unit and time zone of a column.
func (l *layout) nowSQL(c *event.Column, plus time.Duration) string {
	if c.Type == event.ColumnLong {
		return fmt.Sprintf("(UNIX_TIMESTAMP() + %d)", int(plus.Seconds()))
	}
	return fmt.Sprintf("(%s + INTERVAL %d SECOND)", l.Now(c), int(plus.Seconds()))
}

// ageSQL returns an expression for the seconds since the time in a column, or NULL if c is nil.
func (l *layout) ageSQL(c *event.Column) string {
	switch {
	case c == nil:
		return "NULL"
	case c.Type == event.ColumnLong:
		return "UNIX_TIMESTAMP() - CAST(" + quoted(c) + " AS SIGNED)"
	}
	return fmt.Sprintf("TIMESTAMPDIFF(MICROSECOND, %s, %s) / 1e6", quoted(c), l.Now(c))
}

// availabilitySQL returns an expression for a row's availability. behind is as in zoneWatch.
func (l *layout) availabilitySQL(own token, behind time.Duration) string {
	out := string(due)
	if c := l.availableAt; c != nil {
		out = fmt.Sprintf("IF(%s > %s, %c, %s)", quoted(c), l.nowSQL(c, -behind), delayed, out)
	}
	if c := l.lockedUntil; c != nil {
		leased := fmt.Sprintf("%s IS NOT NULL AND %[1]s > %s", quoted(c), l.nowSQL(c, 0))
		if l.lockedBy != nil {
			// Only the leader polls, so a lease with this relay's prefix is its own or a former leader's, and can be taken.
			leased += fmt.Sprintf(" AND COALESCE(%s, '') NOT LIKE '%s%%'", quoted(l.lockedBy), own[:ownerLength])
		}
		out = fmt.Sprintf("IF(%s, %c, %s)", leased, takenElsewhere, out)
	}
	return out
}

// unpublishedConditions returns one condition for each status that a row can have before it is published. The
// processing status is among them, so that the rows of a crashed worker are found again.
func (l *layout) unpublishedConditions() []string {
	if l.processing == "" {
		return []string{l.Pending()}
	}
	return []string{l.Pending(), l.StatusIs(l.processing)}
}

func (l *layout) unpublishedSQL() string {
	return "(" + strings.Join(l.unpublishedConditions(), " OR ") + ")"
}

// searchClause returns the FROM and WHERE clauses of a search by status. It forces the index, because the optimizer
// might otherwise serve ORDER BY and LIMIT from the primary key, and read all the published rows.
func (l *layout) searchClause(conditions ...string) string {
	from := " FROM " + sqlname.QuoteTable(l.Name)
	if l.index.name != "" {
		from += " FORCE INDEX (" + sqlname.Quote(l.index.name) + ")"
	}
	return from + " WHERE " + l.filtered(conditions...)
}

// filtered joins conditions with AND, and adds the filter that leaves out ignored rows.
func (l *layout) filtered(conditions ...string) string {
	if l.filter.condition != "" {
		conditions = append(slices.Clip(conditions), l.filter.condition)
	}
	return strings.Join(conditions, " AND ")
}

// firstUnpublishedSQL returns a query for the first unpublished rows that meet the conditions. It selects each row's
// sort key, followed by values.
func (l *layout) firstUnpublishedSQL(values, conditions []string, limit int) string {
	var list, order, branches []string
	key := l.ordered.KeyExpressions()
	if c := l.index.sortedBy; c != nil {
		key = []string{quoted(c)}
		if c == l.createdAt { // a row with NULL has no age, but would sort first
			conditions = append(slices.Clip(conditions), quoted(c)+" IS NOT NULL")
		}
	}
	for i, expression := range key {
		alias := fmt.Sprintf("`sort key %d`", i)
		list = append(list, expression+" AS "+alias)
		order = append(order, alias)
	}

	// Each status gets its own branch, which reads the index in order. With status IN (...), the server would have to sort
	// the whole backlog.
	head := "SELECT " + strings.Join(append(list, values...), ", ")
	tail := fmt.Sprintf(" ORDER BY %s LIMIT %d", strings.Join(order, ", "), limit)
	for _, status := range l.unpublishedConditions() {
		branches = append(branches, head+l.searchClause(append([]string{status}, conditions...)...)+tail)
	}
	if len(branches) == 1 {
		return branches[0]
	}
	return "(" + strings.Join(branches, ") UNION ALL (") + ")" + tail
}

// viaPrimaryKey returns the table's name with a hint to use the primary key. A statement that locks rows must use that
// key, so that it does not wait for other rows, such as the application's uncommitted inserts.
func (l *layout) viaPrimaryKey() string { return sqlname.QuoteTable(l.Name) + " FORCE INDEX (PRIMARY)" }

func (l *layout) updateSQL(where string, set ...string) string {
	return "UPDATE " + l.viaPrimaryKey() + " SET " + strings.Join(set, ", ") + " WHERE " + where
}

// hasLeases reports whether the table has both lease columns. Without them, a claim writes nothing to its rows.
func (l *layout) hasLeases() bool { return l.lockedBy != nil && l.lockedUntil != nil }

// ownTokenSQL returns "locked_by = token", which serves both as a condition and as an assignment.
func (l *layout) ownTokenSQL(own token) string {
	return quoted(l.lockedBy) + " = '" + string(own) + "'"
}

func (l *layout) setExpiry(lease time.Duration) string {
	return quoted(l.lockedUntil) + " = " + l.nowSQL(l.lockedUntil, lease)
}

// setClaimed returns the assignments that lease a row, and give it the processing status if the table has one.
func (l *layout) setClaimed(own token, lease time.Duration) string {
	if l.processing == "" {
		return l.Assign(l.ownTokenSQL(own), l.setExpiry(lease))
	}
	return l.Assign(l.ownTokenSQL(own), l.setExpiry(lease), l.StatusIs(l.processing))
}

// setUnleased returns the assignments that clear a lease.
func (l *layout) setUnleased() []string {
	if !l.hasLeases() {
		return nil
	}
	return []string{quoted(l.lockedBy) + " = NULL", quoted(l.lockedUntil) + " = NULL"}
}

// setReleased returns the assignments that undo setClaimed.
func (l *layout) setReleased() []string {
	if l.processing == "" {
		return l.setUnleased()
	}
	return append(l.setUnleased(), l.StatusIs(l.Values.Pending))
}

// markFailedSQL returns the UPDATE that marks rows as failed.
func (l *layout) markFailedSQL(where, message string) string {
	set := l.setUnleased()
	if l.Values.Failed == "" { // only last_error records the failure, so the status goes back to pending
		set = l.setReleased()
	}
	return l.updateSQL(where, append(set, l.SetFailed(message))...)
}
