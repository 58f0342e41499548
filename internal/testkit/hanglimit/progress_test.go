package main

import (
	"strings"
	"testing"
	"time"
)

func TestWhichTestIsTimed(t *testing.T) {
	for name, c := range map[string]struct {
		events string // the nth happens at second n
		want   string
		since  int64
	}{
		"no test has begun":         {"", "the program", 0},
		"each test has its limit":   {"RUN A, PASS A, RUN B", "B", 3},
		"others do not hide a hang": {"RUN A, RUN AB, FAIL AB, RUN C", "A", 1},
		"a log is no progress":      {"RUN A, NAME A", "A", 1},
		"a test waits for its turn": {"RUN A, PAUSE A, RUN B", "B", 3},
		"its turn has come":         {"RUN A, PAUSE A, CONT A", "A", 3},
		"a parent waits":            {"RUN A, RUN A/x, SKIP A/x, RUN A/y", "A/y", 4},
		"a parent hangs":            {"RUN A, RUN A/x, PASS A/x, RUN B", "A", 3},
		"a subtest waits its turn":  {"RUN A, RUN A/x, PAUSE A/x, NAME A", "the program", 3},
	} {
		p := newProgress(time.Unix(0, 0))
		for i, text := range strings.Split(c.events, ", ") {
			p.note(parseEvent(marker+"=== "+text), time.Unix(int64(i+1), 0))
		}

		if got, since := p.oldest(); got != c.want || since.Unix() != c.since {
			t.Errorf("%s: got %s since %d, want %s since %d", name, got, since.Unix(), c.want, c.since)
		}
	}
}
