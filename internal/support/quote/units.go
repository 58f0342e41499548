package quote

import (
	"fmt"
	"time"
)

// Span writes a length of time for people, as in "34 s", "5 minutes" or "29 days". It rounds down, so that it never
// promises more time than is left. Use [Duration] for a value that goes into a configuration or a command.
func Span(d time.Duration) string {
	const day = 24 * time.Hour

	switch d = max(d, 0); {
	case d > 0 && d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%g s", float64(d.Milliseconds()/100)/10)
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d minutes", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d hours", d/time.Hour)
	}
	return fmt.Sprintf("%d days", d/day)
}

// Bytes writes a size for people, as in "512 B" or "1.5 MiB". It rounds, so a size and its limit may look equal.
func Bytes(n int64) string {
	const unit, prefixes = 1024, "KMGTPE"
	if n < unit {
		return fmt.Sprintf("%d B", n)
	}

	value, prefix := float64(n)/unit, 0
	for ; value >= unit; prefix++ {
		value /= unit
	}
	return fmt.Sprintf("%.1f %ciB", value, prefixes[prefix])
}
