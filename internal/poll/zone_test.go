package poll

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/sandbox"
)

func TestWhichRowsContradictTheAssumedZone(t *testing.T) {
	const h, m = time.Hour, time.Minute
	// row is a pending row. created is relative to the time in UTC, and delay to created.
	type row struct{ created, delay time.Duration }
	// Scans follow each other by a second. Each lists one row, or none if it is nil.
	for name, c := range map[string]struct {
		offset     time.Duration
		scans      []*row
		incomplete bool
		behind     time.Duration
		problem    string
	}{
		"UTC, east":                 {offset: 9 * h, scans: []*row{nil, {0, h}}, behind: 9 * h, problem: "9 hours"},
		"UTC, east, at a start":     {offset: 9 * h, scans: []*row{{-5 * m, h}}, behind: 9 * h, problem: "in the past"},
		"UTC, east, not scheduled":  {offset: 9 * h, scans: []*row{nil, {0, time.Second}}, behind: 9 * h},
		"UTC, east, a delay of 9 h": {offset: 9 * h, scans: []*row{nil, {0, 9 * h}}, behind: 9 * h, problem: "in the past"},
		"UTC, west":                 {offset: -8 * h, scans: []*row{{0, 0}}, problem: "in the future"},
		"New York on a UTC server":  {scans: []*row{nil, {-5 * h, h}}, behind: 5 * h, problem: "5 hours in the past"},
		"Berlin on a UTC server":    {scans: []*row{nil, {h, 0}}, problem: "in the future"},
		"corrected":                 {offset: 9 * h, scans: []*row{nil, {0, h}, {9 * h, h}}},

		"the server's zone, east":    {offset: 9 * h, scans: []*row{nil, {9 * h, 9 * h}}},
		"the server's zone, west":    {offset: -8 * h, scans: []*row{nil, {-8 * h, 8 * h}}},
		"a fast clock":               {scans: []*row{nil, {5 * m, h}}},
		"a long transaction":         {scans: []*row{nil, {-20 * m, h}}},
		"an old backlog":             {offset: 9 * h, scans: []*row{{-h, 2 * h}}},
		"a page of an old backlog":   {offset: 9 * h, scans: []*row{{0, h}}, incomplete: true},
		"a row is pending again":     {offset: 9 * h, scans: []*row{{9 * h, 0}, {0, h}}},
		"backdated, but due now":     {scans: []*row{nil, {-3 * h, 3 * h}}},
		"backdated by several days":  {scans: []*row{nil, {-72 * h, 80 * h}}},
		"a placeholder as the date":  {scans: []*row{nil, {100 * h, 0}}},
		"a future row does not wait": {scans: []*row{nil, {2 * h, -2 * h}}},
	} {
		var w zoneWatch
		var s sighting
		now := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
		for _, r := range c.scans {
			now = now.Add(time.Second)
			for again := true; again; again = w.observe(s, !c.incomplete) {
				s = sighting{clock: clock{assumed: now.Add(c.offset), utc: now}}
				if r != nil {
					due := now.Add(r.created + r.delay)
					s.add(now.Add(r.created), due, due.After(s.assumed.Add(-w.behind)))
				}
			}
		}

		got := w.contradiction(s)
		if w.behind != c.behind || !strings.Contains(got, c.problem) || (got == "") != (c.problem == "") {
			t.Errorf("%s: the clock is set back by %v, and the problem is %q", name, w.behind, got)
		}
	}
}

func TestABackdatedRowDoesNotOverruleAConfirmedZone(t *testing.T) {
	now := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	w := zoneWatch{confirmed: true, newest: now.Add(-2 * time.Hour), listedAt: now}
	s := sighting{clock: clock{assumed: now, utc: now}}
	s.add(now.Add(-time.Hour), now.Add(time.Hour), true)
	if w.observe(s, true) {
		t.Errorf("the clock is set back by %v", w.behind)
	}
}

func TestScheduledRowsAreNotPolledInAZoneThatTheyContradict(t *testing.T) {
	t.Parallel()
	const utc, filledIn = "UTC_TIMESTAMP(6)", "DEFAULT"
	for _, c := range []struct {
		assumed                 int // hours
		created, now            string
		published, wantsProblem string
	}{
		{9, utc, utc, "2", "9 hours in the past"},
		{-8, utc, utc, "", "in the future"},
		{9, utc + " + INTERVAL 9 HOUR", utc + " + INTERVAL 9 HOUR", "2", ""},
		{-8, utc + " - INTERVAL 8 HOUR", utc + " - INTERVAL 8 HOUR", "2", ""},
		{-8, filledIn, utc + " - INTERVAL 8 HOUR", "2", ""},
	} {
		f := newFixture(t, sandbox.SharedMySQL(t),
			leased+", created_at DATETIME(6) DEFAULT (UTC_TIMESTAMP(6)), available_at DATETIME(6)")
		f.o.Marking[0].Policy.Zone = time.FixedZone("Test", c.assumed*3600)
		p, _ := f.start()
		f.publishes(p, "")

		f.exec(fmt.Sprintf("INSERT INTO outbox (k, created_at, available_at) "+
			"VALUES ('later', %s, %s + INTERVAL 1 HOUR), ('now', %[1]s, %[2]s)", c.created, c.now))
		f.publishes(p, c.published)
		got := strings.Join(problem.Lines(p.Status().Warnings), "\n")
		if !strings.Contains(got, c.wantsProblem) || (got == "") != (c.wantsProblem == "") {
			t.Errorf("%+v: the warnings are %q", c, got)
		}
	}
}
