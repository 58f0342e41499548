package httpd

import (
	"fmt"
	"math"
	"regexp"
	"strings"

	"outbox-relay/internal/support/quote"
)

// names lists the first few names, and counts the rest.
func names(all []string) string {
	const maxShown = 10
	return quote.Terminal(quote.List(all, maxShown))
}

// number groups thousands, and shows a decimal only below 10.
func number(v float64) string {
	if v < 10 {
		return strings.TrimSuffix(fmt.Sprintf("%.1f", v), ".0")
	}
	text := fmt.Sprintf("%.0f", v)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// duration shows seconds in at most two units.
func duration(seconds float64) string {
	two := func(n, per int64, large, small string) string {
		return strings.TrimSuffix(fmt.Sprintf("%d %s %d %s", n/per, large, n%per, small), " 0 "+small)
	}
	switch s := int64(math.Round(seconds)); {
	case seconds >= 0.001 && seconds < 0.1:
		return fmt.Sprintf("%.0f ms", 1000*seconds)
	case s < 60:
		return number(max(seconds, 0)) + " s"
	case s < 3600:
		return two(s, 60, "min", "s")
	case s < 86400:
		return two(s/60, 60, "h", "min")
	default:
		return two(s/3600, 24, "d", "h")
	}
}

// roughly is duration for estimates.
func roughly(seconds float64) string {
	if seconds >= 120 {
		return duration(60 * math.Round(seconds/60))
	}
	return duration(math.Ceil(seconds))
}

func quantity(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return number(float64(n)) + " " + noun
}

func size(bytes float64) string { return quote.Bytes(int64(bytes)) }

// longName matches a name that may not fit into one line on a phone.
var longName = regexp.MustCompile(`[\w.-]{25,}`)

// unbroken splits text after the dots and underscores in its long names. The page lets a line break there, so that it
// need not break in the middle of a word.
func unbroken(text string) (parts []string) {
	start := 0
	for _, name := range longName.FindAllStringIndex(text, -1) {
		for i := name[0] + 1; i < name[1]; i++ {
			if text[i-1] == '.' || text[i-1] == '_' {
				parts, start = append(parts, text[start:i]), i
			}
		}
	}
	return append(parts, text[start:])
}
