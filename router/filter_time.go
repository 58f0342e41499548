package router

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/support/timetext"
)

// The time filters read a column's text. That is the same in the binlog, in polling and in a snapshot, and has a
// TIMESTAMP in UTC.

// cutTimeArgument parses what follows the colon of iso8601 or from_zone.
func (f *filter) cutTimeArgument(text string) (rest string, err error) {
	end := strings.IndexAny(text, "|}")
	if end < 0 {
		return "", errUnclosed
	}
	argument := strings.TrimRight(text[:end], " ")

	if f.kind == filterFromZone {
		if f.zone, err = timetext.Zone(argument); err != nil {
			return "", fmt.Errorf("filter from_zone: %w", err)
		}
		return text[end:], nil
	}

	f.digits, err = strconv.Atoi(argument)
	if err != nil || len(argument) != 1 {
		return "", errors.New("filter iso8601 takes 0 to 9 digits of a second, as in iso8601:3")
	}
	return text[end:], nil
}

func (f *filter) appendTime(dst, text []byte) ([]byte, error) {
	t, err := timetext.Parse(text, cmp.Or(f.zone, time.UTC))
	switch {
	case err != nil:
		return dst, fmt.Errorf("filter %s: %w", f.text, err)
	case f.kind == filterEpochMillis:
		return strconv.AppendInt(dst, t.UnixMilli(), 10), nil
	case f.kind == filterEpochMicros:
		return strconv.AppendInt(dst, t.UnixMicro(), 10), nil
	case f.kind == filterFixedISO:
		return timetext.AppendISO(dst, t, f.digits), nil
	}
	return timetext.AppendISO(dst, t, timetext.Shortest), nil
}

// holdsLocalTime reports whether a column can hold a time that lacks its zone.
func holdsLocalTime(c *event.Column) bool {
	return c.Type == event.ColumnDatetime || c.Type == event.ColumnDate || isBytes(c)
}

// holdsTime leaves out the integers that are too small for milliseconds.
func holdsTime(c *event.Column) bool {
	return holdsLocalTime(c) || c.Type == event.ColumnTimestamp || c.Type == event.ColumnLongLong
}
