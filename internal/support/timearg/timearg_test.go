package timearg

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestParse(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 7, 10, 12, 0, 0, 0, berlin)
	for text, want := range map[string]string{
		"2h":                          "2026-07-10T08:00:00Z",
		"7d":                          "2026-07-03T10:00:00Z",
		"1d1h30m":                     "2026-07-09T08:30:00Z",
		"2026-03-01T10:00:00Z":        "2026-03-01T10:00:00Z",
		"2026-03-01 10:00:00.5-05:00": "2026-03-01T15:00:00.5Z",
		"2026-03-01 10:00":            "2026-03-01T09:00:00Z",
		"2026-03-29T03:00:07":         "2026-03-29T01:00:07Z",
		"2026-07-01":                  "2026-06-30T22:00:00Z",
		"10:00":                       "2026-07-10T08:00:00Z",
	} {
		if got, err := Parse(text, now); err != nil || got.UTC().Format(time.RFC3339Nano) != want {
			t.Errorf("Parse(%q) = %v, %v; want %s", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", "0", "10", "d", "1d5", "-2h", "1d-2h", "999999d", "65000d2500000h", "latest", "2026-02-30",
		"2026-03-29 02:30", "2026-10-25 02:30",
	} {
		if got, err := Parse(text, now); err == nil {
			t.Errorf("Parse(%q) = %v; want an error", text, got)
		}
	}
}
