// Package timetext reads and prints the times of the templates' filters.
package timetext

import (
	"errors"
	"fmt"
	"strconv"
	"time"
)

// Shortest stands for as many digits of a second as a time needs.
const Shortest = -1

// errNoTime leaves out the text, which may be part of a payload.
var errNoTime = errors.New("the value is not a valid date and time, or a number of milliseconds since 1970")

// layouts all accept a fraction after the seconds.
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
	if startsWithYear := len(text) > 4 && text[4] == '-'; !startsWithYear {
		millis, err := strconv.ParseInt(text, 10, 64)
		return time.UnixMilli(millis), err == nil
	}

	for _, layout := range layouts {
		if t, err := time.ParseInLocation(layout, text, zone); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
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
