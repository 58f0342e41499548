// Package timetext reads and prints the times of the templates' filters.
package timetext

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Shortest stands for as many digits of a second as a time needs.
const Shortest = -1

// errNoTime leaves out the text, which may be part of a payload.
var errNoTime = errors.New("the value is not a valid date and time, or a number of milliseconds since 1970")

// layouts are the usual ones, which are read fastest. All accept a fraction after the seconds.
var layouts = []string{time.DateTime, time.RFC3339, "2006-01-02T15:04:05", time.DateOnly}

// Parse reads a time as MySQL prints it, in ISO 8601, or as milliseconds since 1970. zone applies to a text without
// an offset. The result is in UTC, and its year has four digits.
func Parse(text []byte, zone *time.Location) (time.Time, error) {
	t, ok := parse(string(text), zone)
	t = t.UTC()
	if !ok || t.Year() < 0 || t.Year() > 9999 {
		return time.Time{}, errNoTime
	}
	return t, nil
}

func parse(text string, zone *time.Location) (time.Time, bool) {
	if startsWithYear := len(text) > 4 && text[4] == '-'; startsWithYear {
		for _, layout := range layouts {
			if t, err := time.ParseInLocation(layout, text, zone); err == nil {
				return t, true
			}
		}
	} else if millis, err := strconv.ParseInt(text, 10, 64); err == nil {
		return time.UnixMilli(millis), true
	}
	return parseISO(text, zone)
}

// isoForm matches the other spellings, such as 2026-07-01T14:00+0200 and 20260701T120000Z.
var isoForm = regexp.MustCompile(`^\+?(\d{4})-?(\d\d)-?(\d\d)` + // the date
	`(?:[Tt ](\d\d)(?::?(\d\d)(?::?(\d\d(?:[.,]\d+)?))?)?)?` + // hours, minutes and seconds
	`(?:([Zz]|[+-]\d\d(?::?\d\d){0,2})` + // the offset
	`(?:\[[^\]]+\])*)?$`) // a zone's name adds nothing to that: https://www.rfc-editor.org/rfc/rfc9557

func parseISO(text string, zone *time.Location) (time.Time, bool) {
	parts := isoForm.FindStringSubmatch(text)
	if parts == nil {
		return time.Time{}, false
	}

	var digits strings.Builder
	for _, part := range parts[1:7] {
		digits.WriteString(cmp.Or(part, "00"))
	}
	offset := strings.ToUpper(strings.ReplaceAll(parts[7], ":", ""))
	layout := "20060102150405"
	if offset != "" {
		layout += "Z070000"[:max(len(offset), len("Z07"))]
	}

	t, err := time.ParseInLocation(layout, digits.String()+offset, zone)
	return t, err == nil
}

// AppendISO appends a time in UTC, such as 2026-03-01T12:00:00.250Z. digits is 0 to 9, or Shortest. It never rounds.
func AppendISO(dst []byte, t time.Time, digits int) []byte {
	const seconds = "2006-01-02T15:04:05"

	layout := seconds
	switch {
	case digits == Shortest:
		layout = seconds + ".999999999"
	case digits > 0:
		layout = (seconds + ".000000000")[:len(seconds)+1+digits]
	}
	return append(t.UTC().AppendFormat(dst, layout), 'Z')
}

// Zone returns the zone with a name such as Europe/Berlin, or an offset such as +08:00.
func Zone(name string) (*time.Location, error) {
	if t, err := time.Parse("-07:00", name); err == nil {
		_, offset := t.Zone()
		return time.FixedZone(name, offset), nil
	}

	zone, err := time.LoadLocation(name)
	if err != nil || name == "" || name == "Local" { // Local would depend on the machine
		return nil, fmt.Errorf("%q is not a zone such as Europe/Berlin or +08:00", name)
	}
	return zone, nil
}
