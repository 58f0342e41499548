package outboxread

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
)

// To select a table's rows by time, a scan needs a column such as created_at. That column is not fully reliable: it may
// be empty, and a DATETIME does not record its time zone. Omitting a row could hide a loss, so the SQL from
// timeColumn.condition selects every row that may be in the range. timeColumn.classify then labels each row with a
// TimeMatch, which tells the caller how certain the selection is.
//
// For example, the range is 10:00 to 11:00 UTC, and created_at is a DATETIME on a server in UTC. A row with 10:30 is
// TimeInRange. A row with 19:30 is also read, as TimeInOtherZone, because the application may write times in UTC+9.

// ErrNoTimeColumn means that a time range was selected for a table that has no time column.
var ErrNoTimeColumn = errors.New("the table has no time column created_at; specify one with --time-column")

// TimeMatch tells whether a row from a table is in the selected time range, or why that is uncertain.
type TimeMatch uint8

// The values of TimeMatch.
const (
	TimeInRange     TimeMatch = iota // the row is in the range, or no range was selected
	TimeMissing                      // the row has no time
	TimeInOtherZone                  // the row is outside the range in the assumed zone, but may be inside in another
	TimeBackdated                    // the row's time is before the range, but it may have been written later
	TimeOutOfRange                   // the row is outside the range, and was read only for Scan.IncludeUnpublished
)

// TimeSource describes where the times of a table's rows come from, so that a command can tell the user.
type TimeSource struct {
	Column      string // the name of the time column; empty if the table has none
	AssumedZone string // such as UTC+09:00; set only for a DATETIME whose zone is not configured
	Backdated   bool   // the column has event times, so Scan.IncludeBackdated has read all earlier rows
}

const (
	// minZoneOffset and maxZoneOffset are the lowest and highest UTC offsets of the world's time zones.
	minZoneOffset, maxZoneOffset = -12 * time.Hour, 14 * time.Hour
	maxZoneDifference            = maxZoneOffset - minZoneOffset
	// maxUnsetMicros is the latest time that still means "not set". Applications use the start of 1970 for that, and a
	// time zone can shift it by several hours.
	maxUnsetMicros = int64(24 * time.Hour / time.Microsecond)
	// maxSeconds is the limit below which an integer time is in seconds. The limit for each finer unit is a thousand times
	// higher than the previous limit. See unixMicros.
	maxSeconds = 100_000_000_000
)

// timeColumn describes the column that has the time at which a row was written, and the range that one scan selects.
type timeColumn struct {
	*event.Column

	index int            // the column's index in a row
	zone  *time.Location // the zone in which the column's values are interpreted
	// usesServerZone is set for a DATETIME whose zone is not configured, and is assumed to be the server's zone. The field
	// zone then has the server's current offset, without any rules for daylight saving time, and the SQL widens both
	// bounds to allow for every zone. Otherwise the zone is fixed: it is UTC for a TIMESTAMP or an integer, and comes from
	// the configuration for a DATETIME.
	usesServerZone bool
	// zoneIsConfigured is set if the configuration specifies the zone in which the application writes. The scan uses it
	// only to decide on includesOtherZones.
	zoneIsConfigured bool

	// The scan sets the next three flags for Scan.IncludeBackdated. They affect only the lower bound of the range. In the
	// SQL, includesBackdated and reachedRange each override includesOtherZones.

	// includesBackdated is set if the column is the rule's timestamp. That is the time of an event, which may be long
	// before the row was written. There is no lower bound, and earlier rows are TimeBackdated.
	//
	// includesOtherZones is set if the zone is fixed, but the application may write in another one, because the zone is
	// not configured or Scan.AnyZone is set. The lower bound moves back by maxZoneDifference, and the additional rows are
	// TimeInOtherZone. It is never set together with usesServerZone, which already allows for every zone.
	includesBackdated, includesOtherZones bool
	// reachedRange is set once a scan in AUTO_INCREMENT order has seen a row that may be in the range. The remaining rows
	// were written after that row, so the scan calls condition again and continues without a lower bound. Earlier rows are
	// TimeBackdated, unless another zone can explain their time.
	reachedRange bool

	// from and to are Selection.Since (inclusive) and Selection.Until (exclusive), converted by setRange so that they can
	// be compared with the results of the method micros. Only classify and excludes use them.
	from, to int64
}

// findTimeColumn returns the table's time column, set up for the time range of s. It uses s.TimeColumn (--time-column)
// if that is set. Otherwise it tries t.CreatedAt and then t.Timestamp, the rule's timestamp column, and returns nil if
// neither is a column of a suitable type.
func findTimeColumn(
	ctx context.Context, c *mysqlconn.Conn, t *Table, columns []event.Column, s *Selection,
) (*timeColumn, error) {
	for _, name := range []string{cmp.Or(s.TimeColumn, t.CreatedAt), cmp.Or(s.TimeColumn, t.Timestamp)} {
		i := outbox.ColumnIndex(columns, name)
		if i < 0 {
			continue
		}

		found := &timeColumn{Column: &columns[i], index: i, zone: time.UTC}
		// A TIMESTAMP or an integer is read as UTC. Only a DATETIME needs a zone. The rule's timestamp column has its own
		// setting for that. Any other column uses the zone of after_publish (t.Policy.Zone), or else the server's zone.
		switch {
		case found.Type == event.ColumnTimestamp, found.isInteger():
		case found.Type != event.ColumnDatetime:
			continue
		case strings.EqualFold(name, t.Timestamp):
			// UTC is the default of TimestampZone, so it does not count as configured.
			found.zone, found.zoneIsConfigured = t.TimestampZone, t.TimestampZone != time.UTC
		case t.Policy.Zone != nil:
			found.zone, found.zoneIsConfigured = t.Policy.Zone, true
		default:
			offset, err := serverOffset(ctx, c, time.Now())
			if err != nil {
				return nil, err
			}
			found.zone = time.FixedZone("", int(offset.Seconds()))
			found.usesServerZone = true
		}
		return found, found.setRange(ctx, c, s)
	}

	if s.TimeColumn != "" {
		return nil, fmt.Errorf("the table has no DATETIME, TIMESTAMP, INT or BIGINT column %q; correct --time-column",
			s.TimeColumn)
	}
	return nil, nil
}

func (c *timeColumn) isInteger() bool {
	return c.Type == event.ColumnLong || c.Type == event.ColumnLongLong
}

// serverOffset returns the UTC offset that the server's default time zone has at the given time.
func serverOffset(ctx context.Context, c *mysqlconn.Conn, at time.Time) (time.Duration, error) {
	text, err := c.Query(ctx, queryTimeout, fmt.Sprintf(
		"SELECT TIMESTAMPDIFF(SECOND, '%s', CONVERT_TZ('%[1]s', '+00:00', @@global.time_zone))",
		at.UTC().Format(time.DateTime)))
	if err != nil {
		return 0, err
	}
	seconds, err := strconv.Atoi(text)
	return time.Duration(seconds) * time.Second, err
}

func offsetAt(t time.Time, zone *time.Location) time.Duration {
	_, seconds := t.In(zone).Zone()
	return time.Duration(seconds) * time.Second
}

// setRange sets c.from and c.to from the time range of s.
//
// If the column uses the server's zone, the method micros converts every value with today's offset, although a
// different offset may have applied on the row's date. The bounds are shifted by the same error. For example, if the
// server is now at UTC+2 and was at UTC+1 at s.Since, the rows of that time appear one hour too early, so c.from is
// moved one hour earlier too.
func (c *timeColumn) setRange(ctx context.Context, conn *mysqlconn.Conn, s *Selection) (err error) {
	bound := func(t time.Time, open int64) int64 {
		switch {
		case t.IsZero() || err != nil:
			return open
		case !c.usesServerZone:
			return t.UnixMicro()
		}

		var offset time.Duration
		offset, err = serverOffset(ctx, conn, t)
		return t.Add(offset - offsetAt(t, c.zone)).UnixMicro()
	}

	c.from = bound(s.Since, math.MinInt64)
	c.to = bound(s.Until, math.MaxInt64)
	return err
}

// condition returns an SQL condition that selects every row that may be in the time range of s, including the rows that
// have no time. s must have Since or Until, or the SQL may be invalid.
func (c *timeColumn) condition(s *Selection) string {
	column := sqlname.Quote(c.Name)
	// literal formats t as a value of the column. If the column's zone is only assumed, literal uses the offset anyZone
	// instead. Each bound below passes the offset that makes the range widest.
	literal := func(t time.Time, anyZone time.Duration) string {
		if c.usesServerZone {
			t = t.UTC().Add(anyZone)
		} else {
			t = t.In(c.zone)
		}
		return t.Format("'2006-01-02 15:04:05.000000'")
	}

	if c.isInteger() {
		// Convert the column to microseconds in SQL, in the same way as unixMicros.
		column = fmt.Sprintf("IF(%s <= 0, 0, IF(%[1]s < %[2]d, %[1]s * 1000000, IF(%[1]s < %[2]d000, %[1]s * 1000, "+
			"IF(%[1]s < %[2]d000000, %[1]s, %[1]s DIV 1000))))", column, maxSeconds)
		literal = func(t time.Time, _ time.Duration) string { return strconv.FormatInt(t.UnixMicro(), 10) }
	}

	var bounds []string
	switch {
	case c.includesBackdated, c.reachedRange:
		// Rows of any earlier time are wanted, so there is no lower bound. TRUE keeps the SQL valid without an upper bound.
		bounds = append(bounds, "TRUE")
	case s.Since.IsZero():
	case c.includesOtherZones:
		bounds = append(bounds, column+" >= "+literal(s.Since.Add(-maxZoneDifference), 0))
	default:
		bounds = append(bounds, column+" >= "+literal(s.Since, minZoneOffset))
	}
	if !s.Until.IsZero() {
		bounds = append(bounds, column+" < "+literal(s.Until, maxZoneOffset))
	}

	return fmt.Sprintf("(%s OR %s IS NULL OR %[2]s <= %s)",
		strings.Join(bounds, " AND "), column, literal(time.UnixMicro(maxUnsetMicros), minZoneOffset))
}

// classify returns the TimeMatch of a row that meets the SQL from condition. micros is the row's time. c may be nil,
// because micros is 0 for a table without a time column.
func (c *timeColumn) classify(micros int64) TimeMatch {
	if micros == 0 {
		return TimeMissing
	}

	isBefore := micros < c.from
	isShortlyBefore := isBefore && c.from-micros <= maxZoneDifference.Microseconds()
	zoneMayDiffer := c.usesServerZone || c.includesOtherZones
	switch {
	case isShortlyBefore && zoneMayDiffer && !c.includesBackdated, c.usesServerZone && micros >= c.to:
		// Another zone could move the row into the range, from before its start or from after its end. In a column of event
		// times (includesBackdated), an earlier row counts as backdated instead. A row after the end needs no test of its
		// distance, because the SQL has already limited that.
		return TimeInOtherZone
	case isBefore && (c.includesBackdated || c.reachedRange):
		return TimeBackdated
	}
	return TimeInRange
}

// excludes reports whether a row's time is certainly outside the range. It is needed with Scan.IncludeUnpublished,
// which also reads rows that do not meet the SQL from condition. c may be nil if micros is 0.
func (c *timeColumn) excludes(micros int64) bool {
	match := c.classify(micros)
	// classify assumes that the row meets the SQL, so two of its results must be checked. TimeInRange is only its default,
	// and TimeInOtherZone includes rows that are later than any zone could explain.
	if match == TimeInRange {
		return micros < c.from || micros >= c.to
	}
	return match == TimeInOtherZone && micros-maxZoneDifference.Microseconds() >= c.to
}

// describe returns the TimeSource for c. If c is nil, the result is the zero value.
func (c *timeColumn) describe() (d TimeSource) {
	if c == nil {
		return d
	}

	d.Column, d.Backdated = c.Name, c.includesBackdated
	if c.usesServerZone {
		d.AssumedZone = time.Now().In(c.zone).Format("UTC-07:00")
	}
	return d
}

// micros returns a row's time in Unix microseconds. It returns 0 if the time is NULL or not set, or if c is nil.
func (c *timeColumn) micros(cells []event.Cell) (micros int64) {
	switch {
	case c == nil || cells[c.index].State != event.CellValue:
	case c.isInteger():
		n, _ := value.Int64(c.Column, cells[c.index].Raw)
		micros = unixMicros(max(n, 0))
	default:
		micros, _ = value.TimeMicrosIn(c.Column, cells[c.index].Raw, c.zone)
	}

	if micros <= maxUnsetMicros {
		return 0
	}
	return micros
}

// unixMicros converts a Unix time in seconds, milliseconds, microseconds or nanoseconds to microseconds. It infers the
// unit from the size of n, because at most one of the units yields a time between the years 1973 and 5138.
func unixMicros(n int64) int64 {
	switch {
	case n < maxSeconds:
		return n * 1e6
	case n < maxSeconds*1e3:
		return n * 1e3
	case n < maxSeconds*1e6:
		return n
	}
	return n / 1e3
}
