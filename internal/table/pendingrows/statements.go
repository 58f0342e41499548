package pendingrows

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

// token is the locked_by of one session's claims: relay-<hash of the relay's name>-<random>.
type token string

const (
	tokenLength = 32
	ownerLength = 19 // the part that all sessions of a relay share
)

func newToken(relay string) token {
	sum := sha256.Sum256([]byte(relay))
	return token(fmt.Sprintf("relay-%x-%s", sum[:6], rand.Text())[:tokenLength])
}

// availability is what a scan learns about an unpublished row.
type availability byte

const (
	due            availability = '0'
	delayed        availability = '1'
	takenElsewhere availability = '2' // leased or locked by another worker
)

// nowSQL returns the server's time plus an offset, in the terms of a column.
func (l *layout) nowSQL(c *event.Column, plus time.Duration) string {
	if c.Type == event.ColumnLong {
		return fmt.Sprintf("(UNIX_TIMESTAMP() + %d)", int(plus.Seconds()))
	}
	return fmt.Sprintf("(%s + INTERVAL %d SECOND)", l.Now(c), int(plus.Seconds()))
}

// ageSQL returns the SQL for the seconds since the time in a column. c may be nil.
func (l *layout) ageSQL(c *event.Column) string {
	switch {
	case c == nil:
		return "NULL"
	case c.Type == event.ColumnLong:
		return "UNIX_TIMESTAMP() - CAST(" + quoted(c) + " AS SIGNED)"
	}
	return fmt.Sprintf("TIMESTAMPDIFF(MICROSECOND, %s, %s) / 1e6", quoted(c), l.Now(c))
}

// availabilitySQL returns the expression for a row's availability.
func (l *layout) availabilitySQL(own token) string {
	out := string(due)
	if c := l.availableAt; c != nil {
		out = fmt.Sprintf("IF(%s > %s, %c, %s)", quoted(c), l.nowSQL(c, 0), delayed, out)
	}
	if c := l.lockedUntil; c != nil {
		leased := fmt.Sprintf("%s IS NOT NULL AND %[1]s > %s", quoted(c), l.nowSQL(c, 0))
		if l.lockedBy != nil {
			leased += fmt.Sprintf(" AND COALESCE(%s, '') NOT LIKE '%s%%'", quoted(l.lockedBy), own[:ownerLength])
		}
		out = fmt.Sprintf("IF(%s, %c, %s)", leased, takenElsewhere, out)
	}
	return out
}

// unpublishedConditions returns one condition for each status that a row can have before it is published.
func (l *layout) unpublishedConditions() []string {
	if l.processing == "" {
		return []string{l.Pending()}
	}
	return []string{l.Pending(), l.StatusIs(l.processing)}
}

func (l *layout) isUnpublished() string {
	return "(" + strings.Join(l.unpublishedConditions(), " OR ") + ")"
}

// searchClause returns the FROM and WHERE of a search by status. Without the hint the optimizer may serve ORDER BY and LIMIT
// from the primary key, through all the published rows.
func (l *layout) searchClause(conditions ...string) string {
	from := " FROM " + sqlname.QuoteTable(l.Name)
	if l.index.name != "" {
		from += " FORCE INDEX (" + sqlname.Quote(l.index.name) + ")"
	}
	return from + " WHERE " + l.filtered(conditions...)
}

// filtered joins conditions with the one that leaves out the rows that the rules ignore.
func (l *layout) filtered(conditions ...string) string {
	if l.filter.condition != "" {
		conditions = append(slices.Clip(conditions), l.filter.condition)
	}
	return strings.Join(conditions, " AND ")
}

// firstUnpublished selects, for the first unpublished rows that meet the conditions, the sort key and then values.
// Each status has its own branch, which reads the index in order; status IN (...) would sort the whole backlog.
func (l *layout) firstUnpublished(values, conditions []string, limit int) string {
	var list, order, branches []string
	key := l.ordered.KeyExpressions()
	if c := l.index.byTime; c != nil {
		key = []string{quoted(c)}
		if c == l.createdAt { // a row without it has no age, and would sort first
			conditions = append(slices.Clip(conditions), quoted(c)+" IS NOT NULL")
		}
	}
	for i, expression := range key {
		alias := fmt.Sprintf("`sort key %d`", i)
		list = append(list, expression+" AS "+alias)
		order = append(order, alias)
	}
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

func (l *layout) viaPrimaryKey() string { return sqlname.QuoteTable(l.Name) + " FORCE INDEX (PRIMARY)" }

func (l *layout) update(where string, set ...string) string {
	return "UPDATE " + l.viaPrimaryKey() + " SET " + strings.Join(set, ", ") + " WHERE " + where
}

// hasLeases reports whether claims are written to the table.
func (l *layout) hasLeases() bool { return l.lockedBy != nil && l.lockedUntil != nil }

// hasToken is a condition or an assignment.
func (l *layout) hasToken(own token) string { return quoted(l.lockedBy) + " = '" + string(own) + "'" }

func (l *layout) setExpiry(lease time.Duration) string {
	return quoted(l.lockedUntil) + " = " + l.nowSQL(l.lockedUntil, lease)
}

func (l *layout) setClaimed(own token, lease time.Duration) string {
	if l.processing == "" {
		return l.Assign(l.hasToken(own), l.setExpiry(lease))
	}
	return l.Assign(l.hasToken(own), l.setExpiry(lease), l.StatusIs(l.processing))
}

// setUnleased returns the assignments that clear a lease.
func (l *layout) setUnleased() []string {
	if !l.hasLeases() {
		return nil
	}
	return []string{quoted(l.lockedBy) + " = NULL", quoted(l.lockedUntil) + " = NULL"}
}

// setReleased returns the assignments that undo a claim.
func (l *layout) setReleased() []string {
	if l.processing == "" {
		return l.setUnleased()
	}
	return append(l.setUnleased(), l.StatusIs(l.Values.Pending))
}

func (l *layout) markFailed(where, message string) string {
	set := l.setUnleased()
	if l.Values.Failed == "" { // only last_error records it
		set = l.setReleased()
	}
	return l.update(where, append(set, l.SetFailed(message))...)
}
