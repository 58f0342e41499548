package quote

import (
	"fmt"
	"time"
)

// Examined describes how far a pass through a table has come. total and left are estimates.
func Examined(rows, total int64, left time.Duration) string {
	text := fmt.Sprintf("examined %d of about %s", rows, Count(total, "row"))
	if left < time.Second {
		return text
	}
	return fmt.Sprintf("%s, about %v left", text, left.Round(time.Second))
}
