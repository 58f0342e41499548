package main

import (
	"cmp"
	"strings"
	"time"
)

// With eventsFlag, a test binary reports each test's start and end at once, after a marker. See
// https://pkg.go.dev/cmd/test2json.
const (
	eventsFlag = "-test.v=test2json"
	marker     = "\x16"
)

// event is a line such as "=== RUN   TestA" or "--- PASS: TestA (0.01s)". It is zero for any other line.
type event struct{ action, test string }

func parseEvent(line string) (e event) {
	_, marked, _ := strings.Cut(line, marker)
	words := strings.Fields(marked)
	if len(words) > 1 {
		e.action = strings.TrimSuffix(words[1], ":")
	}
	if len(words) > 2 {
		e.test = words[2]
	}
	return e
}

func (e event) endsTest() bool { return e.action == "PASS" || e.action == "FAIL" || e.action == "SKIP" }

// progress knows since when each test has been running. A log line is no progress, since a hung test may keep logging.
//
// A subtest's start and end restart the time of its parents. A test that waits for its turn under -parallel is not
// timed. Neither are its parents from then on, because they wait for that turn and then for their own. If such a parent
// hangs, the other tests end and the events stop.
type progress struct {
	running   map[string]time.Time
	lastEvent time.Time
}

func newProgress(start time.Time) *progress {
	return &progress{running: map[string]time.Time{}, lastEvent: start}
}

func (p *progress) note(e event, now time.Time) {
	switch {
	case e.action == "RUN" || e.action == "CONT":
		p.running[e.test] = now
	case e.action == "PAUSE" || e.endsTest():
		delete(p.running, e.test)
	default:
		return
	}
	p.lastEvent = now

	for parent := range p.running {
		if !strings.HasPrefix(e.test, parent+"/") {
			continue
		}
		if e.action == "PAUSE" {
			delete(p.running, parent)
		} else {
			p.running[parent] = now
		}
	}
}

// oldest returns the timed test that has run longest. Without one, it returns the time of the last event.
func (p *progress) oldest() (name string, since time.Time) {
	since = p.lastEvent
	for test, began := range p.running {
		if began.Before(since) || began.Equal(since) && test > name { // a subtest sorts after its parent
			name, since = test, began
		}
	}
	return cmp.Or(name, "the program"), since
}
