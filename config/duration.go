package config

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

var durationUnits = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond,
	"ms": time.Millisecond, "millisecond": time.Millisecond, "milliseconds": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": day, "day": day, "days": day,
	"w": 7 * day, "week": 7 * day, "weeks": 7 * day,
}

var (
	durationTerm = regexp.MustCompile(`^(\d+(?:\.\d+)?) *(\pL+) *`)
	bareNumber   = regexp.MustCompile(`^\d+(\.\d+)?$`)
)

// parseDuration accepts Go's syntax, days of 24 hours, weeks, and units that are spelled out.
func parseDuration(text string) (time.Duration, error) {
	rest := strings.TrimSpace(text)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	invalid := &valueError{
		fmt.Sprintf("%q is not a duration", text), "write a number with a unit, such as 500ms, 5s or 2m",
	}
	if bareNumber.MatchString(rest) {
		invalid.hint = fmt.Sprintf("write a number with a unit, such as %ss or %[1]sms", rest)
	}
	var total float64
	for {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil {
			return 0, invalid
		}
		n, err := strconv.ParseFloat(term[1], 64)
		unit, known := durationUnits[strings.ToLower(term[2])]
		if err != nil || !known || term[2] == "M" { // M may mean months
			return 0, invalid
		}
		total += n * float64(unit)
		if total >= math.MaxInt64 {
			return 0, fmt.Errorf("%q is too long", text)
		}
		rest = rest[len(term[0]):]
		if rest == "" {
			return time.Duration(math.Round(total)), nil
		}
	}
}
