// Package timearg parses the points in time that operators write in flags and in the configuration.
package timearg

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Forms describes what Parse accepts, for help texts and errors.
const Forms = `RFC 3339 (2026-03-01T10:00:00Z), a local date and time ("2026-03-01 10:00") or an age (2h, 7d)`

const day = 24 * time.Hour

// Parse reads an RFC 3339 time, a date with an optional time of day in now's location, a time of day on now's date,
// or an age before now. A day is 24 hours. A local time that a change of the clocks skips or repeats is refused.
func Parse(text string, now time.Time) (time.Time, error) {
	if age, ok := parseAge(text); ok {
		return now.Add(-age), nil
	}
	joined := strings.Replace(text, " ", "T", 1)
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00"} {
		if t, err := time.Parse(layout, joined); err == nil {
			return t, nil
		}
	}
	if !strings.Contains(joined, "-") {
		joined = now.Format(time.DateOnly) + "T" + joined
	}
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		if wall, err := time.Parse(layout, joined); err == nil {
			return inLocation(wall, now.Location())
		}
	}
	return time.Time{}, fmt.Errorf("%.60q is not a time; write %s", text, Forms)
}

// inLocation returns the one instant at which the clocks of loc show what wall shows in UTC.
func inLocation(wall time.Time, loc *time.Location) (time.Time, error) {
	var found []time.Time
	for _, near := range []time.Time{wall.Add(-day), wall.Add(day)} {
		_, offset := near.In(loc).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(loc)
		if _, actual := t.Zone(); actual == offset {
			found = append(found, t)
		}
	}
	if len(found) == 0 || !found[0].Equal(found[len(found)-1]) {
		return time.Time{}, fmt.Errorf("a change of the clocks skips or repeats %s; add the offset from UTC",
			wall.Format(time.DateTime))
	}
	return found[0], nil
}

// parseAge reads an unsigned Go duration, which may begin with a whole number of days.
func parseAge(text string) (time.Duration, bool) {
	if text == "0" || strings.ContainsAny(text, "+-") {
		return 0, false
	}
	var days time.Duration
	if number, rest, ok := strings.Cut(text, "d"); ok {
		n, err := strconv.ParseUint(number, 10, 16)
		if err != nil {
			return 0, false
		}
		days, text = time.Duration(n)*day, "0s"+rest
	}
	age, err := time.ParseDuration(text)
	return days + age, err == nil && age <= math.MaxInt64-days
}
