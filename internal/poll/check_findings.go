package poll

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
)

// This file has the checks for tables that can be polled, but perhaps not as the application intends: new rows that are
// not pending, rows that MySQL deletes, failed rows, a doubtful order, and a wrong time zone.

// The names of the checks that test whether the relay reads a table as the application intends.
const (
	reasonStatuses = "statuses"
	reasonFailed   = "failed rows"
	reasonZone     = "time zone"
	reasonOrder    = "order"
)

const (
	// sampleRows is how many of a table's last rows a check reads.
	sampleRows = 100
	// zoneSlack is less than the smallest difference between two time zones, and zoneSpan is more than the largest. A time
	// suggests a wrong zone only if it is off by more than zoneSlack and less than zoneSpan.
	zoneSlack = 10 * time.Minute
	zoneSpan  = 27 * time.Hour
)

// sampleSQL returns a derived table that has the given expressions for the last rows by primary key.
func (l *layout) sampleSQL(expressions ...string) string {
	return fmt.Sprintf("(SELECT %s FROM %s ORDER BY %s DESC LIMIT %d) sample", strings.Join(expressions, ", "),
		l.viaPrimaryKey(), strings.Join(l.byID.KeyExpressions(), " DESC, "), sampleRows)
}

// defaultFinding warns if a row that is inserted without a status would not be pending. Otherwise it returns nil.
func (l *layout) defaultFinding() *checks.Result {
	if l.Status == nil {
		return nil
	}
	initial := l.Default(l.Status)
	if members := l.Status.Members; initial == "" && !l.Status.Nullable && len(members) > 0 &&
		strings.EqualFold(members[0], l.Values.Published) { // the implicit default of an ENUM
		initial = members[0]
	}

	if initial == "" || l.isPending(initial) {
		return nil
	}
	return l.newFinding(checks.Warning, reasonStatuses,
		fmt.Sprintf("a row that is inserted without %q gets %q, and is not polled", l.Status.Name, initial),
		fmt.Sprintf("make %q the column's DEFAULT", l.Values.Pending))
}

// cascadingKey matches a foreign key with ON DELETE CASCADE in the output of SHOW CREATE TABLE. The groups are the
// names of the key and of the parent table.
var cascadingKey = regexp.MustCompile(`(?m)^ +CONSTRAINT (.+) FOREIGN KEY .+ REFERENCES (.+) \(.+\) ON DELETE CASCADE`)

// cascadeFindings warns of each foreign key through which MySQL can delete a row before it is polled. Nothing else
// would report that loss, because the audit reads only the rows that are still in the table.
func (l *layout) cascadeFindings() (findings []checks.Result) {
	for _, key := range cascadingKey.FindAllStringSubmatch(l.definition, -1) {
		findings = append(findings, *l.newFinding(checks.Warning, "foreign key",
			key[1]+" has ON DELETE CASCADE, so deleting a row of "+key[2]+" also deletes its pending events, "+
				"which are then lost without notice", "drop the foreign key, or use binlog mode"))
	}
	return findings
}

// failedFinding counts the failed rows. It returns nil if there are none, or if no index can find them.
func (l *layout) failedFinding(ctx context.Context, c *conn) (*checks.Result, error) {
	if !l.RecordsFailure() || l.index.name == "" {
		return nil, nil
	}
	n, err := l.count(ctx, c, l.Failed(), l.MayHaveFailed())
	if n == 0 {
		return nil, err
	}

	count, reset := strconv.Itoa(n), fmt.Sprintf("set it to %q", l.Values.Pending)
	if n == countLimit {
		count += " or more"
	}
	if l.Values.Failed == "" {
		reset = "clear its " + l.LastError.Name
	}
	return l.newFinding(checks.Warning, reasonFailed,
		"some rows are marked as failed, and the relay never retries them: "+count,
		"to publish such a row, fix the cause and redrive its dead letter; if it has no dead letter, "+reset+
			" in poll mode, or insert it again in binlog mode; see docs/fix/halts.md"), nil
}

// orderFinding warns if rows may not be polled in the order in which they were written. Otherwise it returns nil.
func (l *layout) orderFinding(ctx context.Context, c *conn) (*checks.Result, error) {
	keys := l.ordered.KeyNames()
	column := findColumn(l.byID.Layout().Columns, keys[0])
	is := func(other *event.Column) bool { return other != nil && other.Name == column.Name }
	f := l.newFinding(checks.Warning, reasonOrder, "",
		"set poll.order_by to an AUTO_INCREMENT column, or to a time with six fractional digits that never changes")

	switch {
	case l.Touches(column.Name):
		f.What = column.Name + " has ON UPDATE, so any UPDATE moves a row after the later rows of its key"
	case slices.ContainsFunc([]*event.Column{
		l.Status, l.PublishedAt, l.Attempts, l.LastError, l.lockedBy, l.lockedUntil,
	}, is):
		f.What = "the relay writes " + column.Name + ", so it does not show the order in which rows were written"
	case l.byID.AutoIncrement():
		// The primary key follows the order of the inserts. It is either the sort key itself, or it orders the rows that
		// have the same value of poll.order_by, so a coarse value does no harm.
		return nil, nil
	case l.ordered == l.byID:
		f.What = strings.Join(keys, ", ") +
			" is not AUTO_INCREMENT, so its order may not be the one in which rows were written"
	default:
		knownTime := is(l.createdAt) || is(l.availableAt)
		coarse, err := l.isCoarseTime(ctx, c, column, knownTime)
		if !coarse {
			return nil, err
		}
		f.What = fmt.Sprintf("%s is too coarse: rows with the same time are polled in the order of %s, "+
			"which may not be the one in which they were written", column.Name, strings.Join(l.byID.KeyNames(), ", "))
	}
	return f, nil
}

// isCoarseTime reports whether a column holds times in a larger unit than microseconds. An INT or BIGINT column without
// AUTO_INCREMENT counts as such if the caller knows that it holds times, or if its latest value is close to the current
// Unix time in seconds or milliseconds. Other integer columns never count.
func (l *layout) isCoarseTime(ctx context.Context, c *conn, column *event.Column, knownTime bool) (bool, error) {
	switch column.Type {
	case event.ColumnDatetime, event.ColumnTimestamp, event.ColumnTime:
		return column.Meta < 6, nil // Meta is the number of fractional digits
	case event.ColumnDate, event.ColumnYear:
		return true, nil
	case event.ColumnLong, event.ColumnLongLong:
		if l.ordered.AutoIncrement() {
			return false, nil
		}
		recent, err := c.Query(ctx, statementTimeout, "SELECT MAX(v) / UNIX_TIMESTAMP() BETWEEN 0.8 AND 1.1 OR "+
			"MAX(v) / UNIX_TIMESTAMP() BETWEEN 800 AND 1100 FROM "+l.sampleSQL(quoted(column)+" AS v"))
		return knownTime || recent == "1", err
	}
	return false, nil
}

// zoneFinding tests whether the times in the last rows are plausible in the time zone that the relay assumes. Only a
// DATETIME depends on that zone, so the result is nil if polling uses no such column.
func (l *layout) zoneFinding(ctx context.Context, c *conn) (*checks.Result, error) {
	columns := []*event.Column{l.createdAt, l.PublishedAt, l.availableAt, l.lockedUntil}
	at := slices.IndexFunc(columns, func(c *event.Column) bool { return c != nil && c.Type == event.ColumnDatetime })
	if at < 0 {
		return nil, nil
	}

	// The query returns four values in seconds: the offset of the assumed zone from UTC, the smallest age by created_at,
	// the smallest age by published_at, and the longest time by which a row was published before it was created.
	rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf(
		"SELECT TIMESTAMPDIFF(SECOND, NOW(6), %s), MIN(created), MIN(published), MAX(published - created) FROM %s",
		l.Now(columns[at]), l.sampleSQL(l.ageSQL(l.createdAt)+" AS created", l.ageSQL(l.PublishedAt)+" AS published")))
	if err != nil {
		return nil, err
	}
	var times [4]time.Duration
	for i, text := range rows[0] {
		seconds, _ := strconv.ParseFloat(text, 64) // NULL is 0
		times[i] = time.Duration(max(min(seconds, 1e9), -1e9)) * time.Second
	}
	offset, createdAge, publishedAge, early := times[0], times[1], times[2], times[3]

	// An age is NULL, which arrives as "", if the table lacks the column or no sampled row has a time in it.
	hasCreated, hasPublished := rows[0][1] != "", rows[0][2] != ""
	sampled := hasCreated || hasPublished
	publishedIsNewer := hasPublished && publishedAge < createdAge
	smallestAge := createdAge
	if !hasCreated || publishedIsNewer {
		smallestAge = publishedAge
	}
	// The relay writes published_at in the zone that it assumes, so only created_at can confirm that zone.
	lastRowAge := smallestAge
	if hasCreated {
		lastRowAge = createdAge
	}

	f := l.newFinding(checks.Warning, reasonZone, "DATETIME values are read and written in "+l.zoneName(offset), setZone)

	// For example, the application writes in UTC+2 and the relay assumes UTC. A new row then has an age of -2 hours.
	switch stamped := l.stampedInUTC(); {
	case smallestAge < -zoneSlack && smallestAge > -zoneSpan:
		f.What += fmt.Sprintf(", but the last rows are dated %s in the future", quote.Span(-smallestAge.Round(time.Minute)))
	case early > zoneSlack && early < zoneSpan:
		f.What += fmt.Sprintf(", but a row was published %s before it was created", quote.Span(early.Round(time.Minute)))
	case offset != 0 && l.Policy.Zone == nil && sampled && lastRowAge > zoneSlack:
		f.What += ", and no recent row confirms that the application uses the same zone"
	case offset != 0 && l.Policy.Zone != nil && stamped != "":
		f.What += ", but the records' timestamps take " + stamped + " for UTC"
		f.Steps = problem.Hint("set the rule's time_zone too")
	default:
		f.State, f.Steps = checks.OK, nil
		if sampled {
			f.What += fmt.Sprintf("; in that zone, the last row is %s old", quote.Span(lastRowAge))
		}
	}
	return f, nil
}

// stampedInUTC returns the name of a DATETIME column that a rule uses as the record's timestamp without setting a
// time_zone, so that the router reads it as UTC. It returns "" if there is none.
func (l *layout) stampedInUTC() (name string) {
	for _, rule := range l.settings.Rules {
		c := findColumn(l.byID.Layout().Columns, strings.Trim(rule.Timestamp, "{}"))
		if c != nil && c.Type == event.ColumnDatetime && rule.TimeZone == "" {
			name = cmp.Or(name, c.Name)
		}
	}
	return name
}
