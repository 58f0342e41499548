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

// ErrNoTimeColumn means that a table cannot be read by time.
var ErrNoTimeColumn = errors.New("the table has no time column created_at; specify one with --time-column")

// TimeMatch says why a row of a table may or may not be in the selected time range.
type TimeMatch uint8

// The doubts about a row.
const (
	TimeInRange     TimeMatch = iota
	TimeMissing               // it has no time
	TimeInOtherZone           // it is outside the range in the assumed time zone, and inside it in another
	TimeBackdated             // its time is before the range, but is that of an event; see Scan.Backdated
	TimeOutOfRange            // its time is not in the range; see Scan.Unpublished
)

// TimeSource says how the rows of a table get their times.
type TimeSource struct {
	Column      string // empty if the table has none
	AssumedZone string // such as UTC+09:00; empty unless the column is a DATETIME whose zone is not configured
	Backdated   bool   // Scan.Backdated is set, and the column has the times of events
}

const (
	// The offsets of the world's time zones.
	minZoneOffset, maxZoneOffset = -12 * time.Hour, 14 * time.Hour
	maxZoneDifference            = maxZoneOffset - minZoneOffset
	// maxUnsetMicros is the latest value that stands for "not set", such as a zero time in any zone.
	maxUnsetMicros = int64(24 * time.Hour / time.Microsecond)
	// An integer below maxSeconds counts seconds. Each finer unit has a thousand times that limit.
	maxSeconds = 100_000_000_000
)

// timeColumn is the column that says when a row was written.
type timeColumn struct {
	*event.Column

	index int
	zone  *time.Location
	// usesServerZone is set for a DATETIME in the server's time zone, of which zone has only today's offset.
	usesServerZone bool
	// zoneIsConfigured is set if the configuration names the zone in which the application writes.
	zoneIsConfigured bool
	// includesBackdated is set if all rows before the range are read too, and shifted if those that a time zone explains are.
	includesBackdated, includesOtherZones bool
	// reachedRange is set once the key has passed a row that may be in the range. The rest were written later, so all are read.
	reachedRange bool
	// from and to are the selected range, in the microseconds that micros returns.
	from, to int64
}

// findTimeColumn returns nil if the table has none.
func findTimeColumn(
	ctx context.Context, c *mysqlconn.Conn, t *Table, columns []event.Column, s *Selection,
) (*timeColumn, error) {
	for _, name := range []string{cmp.Or(s.TimeColumn, t.CreatedAt), cmp.Or(s.TimeColumn, t.Timestamp)} {
		i := outbox.ColumnIndex(columns, name)
		if i < 0 {
			continue
		}
		found := &timeColumn{Column: &columns[i], index: i, zone: time.UTC}
		switch {
		case found.Type == event.ColumnTimestamp, found.isInteger():
		case found.Type != event.ColumnDatetime:
			continue
		case strings.EqualFold(name, t.Timestamp):
			found.zone, found.zoneIsConfigured = t.TimestampZone, t.TimestampZone != time.UTC // the default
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

// serverOffset returns the offset from UTC that the server's default time zone has at a time.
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

// condition returns SQL for the rows that may be in a time range.
func (c *timeColumn) condition(s *Selection) string {
	column := sqlname.Quote(c.Name)
	literal := func(t time.Time, anyZone time.Duration) string {
		if c.usesServerZone {
			t = t.UTC().Add(anyZone)
		} else {
			t = t.In(c.zone)
		}
		return t.Format("'2006-01-02 15:04:05.000000'")
	}
	if c.isInteger() {
		column = fmt.Sprintf("IF(%s <= 0, 0, IF(%[1]s < %[2]d, %[1]s * 1000000, IF(%[1]s < %[2]d000, %[1]s * 1000, "+
			"IF(%[1]s < %[2]d000000, %[1]s, %[1]s DIV 1000))))", column, maxSeconds)
		literal = func(t time.Time, _ time.Duration) string { return strconv.FormatInt(t.UnixMicro(), 10) }
	}
	var bounds []string
	switch {
	case c.includesBackdated, c.reachedRange:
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

// classify classifies a row that meets the condition. c may be nil.
func (c *timeColumn) classify(micros int64) TimeMatch {
	if micros == 0 {
		return TimeMissing
	}

	isBefore := micros < c.from
	isShortlyBefore := isBefore && c.from-micros <= maxZoneDifference.Microseconds()
	zoneMayDiffer := c.usesServerZone || c.includesOtherZones
	switch {
	case isShortlyBefore && zoneMayDiffer && !c.includesBackdated, c.usesServerZone && micros >= c.to:
		return TimeInOtherZone
	case isBefore && (c.includesBackdated || c.reachedRange):
		return TimeBackdated
	}
	return TimeInRange
}

// excludes reports whether a time is outside the range, beyond all doubt. c may be nil.
func (c *timeColumn) excludes(micros int64) bool {
	match := c.classify(micros)
	if match == TimeInRange {
		return micros < c.from || micros >= c.to
	}
	return match == TimeInOtherZone && micros-maxZoneDifference.Microseconds() >= c.to
}

// describe describes c, which may be nil.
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

// micros returns a row's time, or 0. c may be nil.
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

// unixMicros reads seconds, milliseconds, microseconds or nanoseconds since 1970. Only one of them yields a time from
// 1973 to 5138.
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
