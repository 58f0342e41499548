package quote_test

import (
	"math"
	"testing"
	"time"

	"outbox-relay/internal/support/quote"
)

func TestSpansAreWrittenForPeople(t *testing.T) {
	t.Parallel()
	for d, want := range map[time.Duration]string{
		-time.Second:                   "0 s",
		250 * time.Millisecond:         "250 ms",
		2390 * time.Millisecond:        "2.3 s",
		5 * time.Second:                "5 s",
		119 * time.Second:              "119 s",
		90 * time.Minute:               "90 minutes",
		24 * time.Hour:                 "24 hours",
		720*time.Hour - 35*time.Second: "29 days",
	} {
		if got := quote.Span(d); got != want {
			t.Errorf("%v is written as %q, want %q", d, got, want)
		}
	}
}

func TestSizesAreWrittenForPeople(t *testing.T) {
	t.Parallel()
	for n, want := range map[int64]string{
		0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 3 << 19: "1.5 MiB", math.MaxInt64: "8.0 EiB",
	} {
		if got := quote.Bytes(n); got != want {
			t.Errorf("%d is written as %q, want %q", n, got, want)
		}
	}
}
