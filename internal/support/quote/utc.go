package quote

import "time"

// UTC returns a time as messages show it, such as 2026-03-01T10:42:07Z.
func UTC(t time.Time) string { return t.UTC().Format(time.RFC3339) }
