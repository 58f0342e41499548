package gaps

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
)

var (
	noon          = time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC)
	testServer, _ = gtid.Parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1")
)

func list(names string) []string { return strings.Fields(names) }

// clock shows a time as its distance from noon.
func clock(t time.Time) string {
	if t.IsZero() {
		return "?"
	}
	return t.Sub(noon).String()
}

func describeGaps(all []checkpoint.Gap) (parts []string) {
	for _, g := range all {
		text := fmt.Sprintf("%s%v %s..%s", g.Cause, g.Tables, clock(g.Since), clock(g.Until))
		if g.After != nil {
			text += fmt.Sprint(" after ", g.After.Count())
		}
		if g.NeedsSnapshot {
			text += " with a snapshot"
		}
		parts = append(parts, text)
	}
	return parts
}

func describeLosses(all []loss.Loss) (parts []string) {
	for _, l := range all {
		end := clock(l.To)
		if l.Open {
			end = "open"
		}
		parts = append(parts, fmt.Sprintf("loss %s%v %s..%s", l.Reason, l.Tables, clock(l.From), end))
	}
	return parts
}

func TestAccount(t *testing.T) {
	t.Parallel()
	type stored = checkpoint.Checkpoint
	ago := func(d time.Duration) time.Time { return noon.Add(-d) }
	behind := func(c *stored) { c.Last.CommitMicros = ago(time.Hour).UnixMicro() }
	stalls := func(c *stored) { behind(c); c.Stalled = &checkpoint.Stalled{LatestMicros: noon.UnixMicro()} }
	polls := func(c *stored) { c.Polling, c.Last = true, nil }
	with := func(g checkpoint.Gap) func(*stored) { return func(c *stored) { c.Gaps = []checkpoint.Gap{g} } }
	move := func(table string) checkpoint.Gap {
		return checkpoint.Gap{
			Cause: checkpoint.GapMoved, Tables: list(table), After: through(5), Since: ago(time.Hour), Until: ago(time.Minute),
		}
	}
	unfinished := move("x.c")
	unfinished.NeedsSnapshot = true
	inSnapshot := func(c *stored) {
		c.Snapshot = checkpoint.NewSnapshot(list("x.b"), noon)
		c.Gaps = []checkpoint.Gap{{Cause: checkpoint.GapDeleted, Tables: list("x.a x.b"), Until: ago(time.Minute)}}
	}

	for name, c := range map[string]struct {
		edit                                   func(*stored)
		tables, narrowed, snapshots, elsewhere string
		offered                                []checkpoint.Gap
		want                                   string
	}{
		"a restart":                {tables: "x.a x.b"},
		"a restart during a stall": {edit: stalls, tables: "x.a x.b"},
		"a first start": {
			edit: func(c *stored) { c.Time = time.Time{} }, tables: "x.a x.b", snapshots: "x.a x.b",
			want: "snapshot[x.a x.b]; deleted[x.a x.b] ?..0s",
		},
		"a table is added with a snapshot": {
			tables: "x.a x.b x.c", snapshots: "x.c", want: "snapshot[x.c]; deleted[x.c] ?..0s",
		},
		"a table is added with latest": {tables: "x.a x.b x.c"},
		"a second table is added": {
			edit: inSnapshot, tables: "x.a x.b x.c", snapshots: "x.c", want: "snapshot[x.c]; deleted[x.a x.b x.c] ?..0s",
		},

		"a table is removed": {tables: "x.a", want: "retired[x.b]"},
		"a table is removed during a stall": {
			edit: stalls, tables: "x.a", want: "retired[x.b]; waiting[x.b] -1h0m0s..0s after 9",
		},
		"a table is removed during its snapshot": {
			edit: inSnapshot, tables: "x.a", want: "retired[x.b]; deleted[x.a] ?..-1m0s; loss unwatched_table[x.b] ?..open",
		},
		"a polled table is removed": {edit: polls, tables: "x.a", want: "waiting[x.b] ?..-12s"},
		"a retired table returns": {
			edit: func(c *stored) { c.Retired = list("x.c x.d") }, tables: "x.a x.b x.c", want: "retired[x.d]",
		},
		"a retired table is elsewhere": {
			edit: func(c *stored) { c.Retired = list("x.c") }, tables: "x.a x.b", elsewhere: "x.c",
		},

		"a rule is narrowed while nothing waits": {tables: "x.a x.b", narrowed: "x.a"},
		"a rule is narrowed behind a halt": {
			edit: behind, tables: "x.a x.b", narrowed: "x.a", want: "waiting[x.a] -1h0m0s..-12s after 9",
		},
		"a rule is narrowed during a snapshot": {
			edit: func(c *stored) { c.Snapshot = checkpoint.NewSnapshot(list("x.b"), noon) }, tables: "x.a x.b", narrowed: "x.a",
			want: "waiting[x.a] -11s..-10s after 9",
		},
		"a rule is narrowed after a snapshot": {
			edit: func(c *stored) { c.Snapshot = &checkpoint.Snapshot{Ended: through(10)} }, tables: "x.a x.b", narrowed: "x.a",
		},
		"a rule is narrowed long after a crash": {
			edit: func(c *stored) { behind(c); c.Time = ago(time.Hour) }, tables: "x.a x.b", narrowed: "x.a",
			want: "waiting[x.a] -1h0m0s..-2m0s after 9",
		},
		"a second rule is narrowed": {
			edit: func(c *stored) {
				behind(c)
				c.Gaps = []checkpoint.Gap{{Cause: checkpoint.GapWaiting, Tables: list("x.b"), After: through(5)}}
			},
			tables: "x.a x.b", narrowed: "x.a", want: "waiting[x.a x.b] ?..-12s after 5",
		},

		"a rule moves away":        {tables: "x.a", elsewhere: "x.b", want: "moved[x.b] -11s..-10s after 9"},
		"a polled rule moves away": {edit: polls, tables: "x.a", elsewhere: "x.b"},
		"two sources have a table": {tables: "x.a x.b", elsewhere: "x.b"},
		"a rule moves away during its snapshot": {
			edit: inSnapshot, tables: "x.a", elsewhere: "x.b",
			want: "deleted[x.a] ?..-1m0s; moved[x.b] -11s..-10s after 9 with a snapshot",
		},
		"one table of a pattern moves away": {
			edit: func(c *stored) { c.Tables = list("x.%") }, tables: "x.a", elsewhere: "x.b",
			want: "retired[x.%]; moved[x.b] -11s..-10s after 9",
		},
		"the other source has yet to start": {
			edit: with(move("x.c")), tables: "x.a x.b", elsewhere: "x.c", want: "moved[x.c] -1h0m0s..-1m0s after 5",
		},
		"the other source never starts": {
			edit: with(move("x.c")), tables: "x.a x.b", want: "loss unwatched_table[x.c] -1h0m0s..open",
		},
		"the rule returns": {
			edit: with(move("x.c")), tables: "x.a x.b x.c", snapshots: "x.c", want: "inherit moved[x.c] -1h0m0s..-1m0s after 5",
		},

		"a rule arrives": {
			tables: "x.a x.b x.c x.d", snapshots: "x.c x.d", offered: []checkpoint.Gap{move("x.c"), move("x.a")},
			want: "snapshot[x.d]; inherit moved[x.c] -1h0m0s..-1m0s after 5; deleted[x.d] ?..0s",
		},
		"a rule arrives at a first start": {
			edit: func(c *stored) { c.Time = time.Time{} }, tables: "x.a x.b", snapshots: "x.a x.b",
			offered: []checkpoint.Gap{move("x.a")},
			want:    "snapshot[x.b]; inherit moved[x.a] -1h0m0s..-1m0s after 5; deleted[x.b] ?..0s",
		},
		"a rule returns, and the other source keeps its copy": {
			edit: with(move("x.c")), tables: "x.a x.b x.c", elsewhere: "x.c", want: "inherit moved[x.c] -1h0m0s..-1m0s after 5",
		},
		"a table is removed behind a halt": {edit: behind, tables: "x.a", want: "retired[x.b]"},
		"a removed table with waiting rows returns": {
			edit:   with(checkpoint.Gap{Cause: checkpoint.GapWaiting, Tables: list("x.c"), After: through(5), Until: noon}),
			tables: "x.a x.b x.c", want: "waiting[x.c] ?..0s after 5",
		},
		"a second rule is narrowed after a rewind": {
			edit: func(c *stored) {
				behind(c)
				c.Gaps = []checkpoint.Gap{{Cause: checkpoint.GapWaiting, Tables: list("x.b"), After: through(20)}}
			},
			tables: "x.a x.b", narrowed: "x.a", want: "waiting[x.a x.b] ?..-12s after 9",
		},
		"a rule arrives during its snapshot": {
			tables: "x.a x.b x.c", offered: []checkpoint.Gap{unfinished},
			want: "snapshot[x.c]; inherit moved[x.c] -1h0m0s..-1m0s after 5 with a snapshot; deleted[x.c] ?..0s",
		},
		"a rule arrives in a wider pattern": {
			tables: "x.a x.b y.%", snapshots: "y.%", offered: []checkpoint.Gap{move("y.c")},
			want: "snapshot[y.%]; inherit moved[y.c] -1h0m0s..-1m0s after 5; deleted[y.%] ?..0s",
		},
	} {
		s := &stored{
			Tables: list("x.a x.b"), GTIDSet: through(9), Time: ago(10 * time.Second),
			Last: &checkpoint.Last{CommitMicros: ago(11 * time.Second).UnixMicro()},
		}
		if c.edit != nil {
			c.edit(s)
		}
		plan := Account(s, Change{
			Now: noon, Tables: list(c.tables), Narrowed: list(c.narrowed), Snapshots: list(c.snapshots),
			Elsewhere: list(c.elsewhere), Offered: c.offered,
		})

		var parts []string
		if len(plan.Snapshots) > 0 {
			parts = append(parts, fmt.Sprint("snapshot", plan.Snapshots))
		}
		for _, inherited := range describeGaps(plan.Inherited) {
			parts = append(parts, "inherit "+inherited)
		}
		if len(s.Retired) > 0 {
			parts = append(parts, fmt.Sprint("retired", s.Retired))
		}
		parts = append(append(parts, describeGaps(s.Gaps)...), describeLosses(s.Losses)...)
		if got := strings.Join(parts, "; "); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestConclude(t *testing.T) {
	t.Parallel()
	var found Evidence
	for _, minutes := range []int{-20, -30, -10, -15} {
		found.Add("x.a", noon.Add(time.Duration(minutes)*time.Minute))
	}

	for name, c := range map[string]struct {
		cause     checkpoint.GapCause
		evidence  Evidence
		published string
		want      string
	}{
		"no row is missing":   {checkpoint.GapDeleted, Evidence{}, "x.a x.b", "closed"},
		"rows are in flight":  {checkpoint.GapWaiting, Evidence{Undecided: true, Missing: found.Missing}, "x.a x.b", ""},
		"deleted rows":        {checkpoint.GapDeleted, found, "", "loss before_snapshot[x.a] -30m0s..-9m59s; closed"},
		"ignored rows":        {checkpoint.GapWaiting, found, "x.a", "loss unwatched_table[x.a] -30m0s..-9m59s; closed"},
		"rows without a rule": {checkpoint.GapWaiting, found, "x.b", "loss unwatched_table[x.a] -30m0s..open; closed"},
		"a row without a time": {
			checkpoint.GapWaiting, Evidence{Missing: map[string]Missing{"x.a": {Count: 1}}}, "x.a",
			"loss unwatched_table[x.a] ?..0s; closed",
		},
		"rows that cannot be read": {
			checkpoint.GapWaiting, Evidence{Obstacle: "denied", Missing: found.Missing}, "x.a",
			"loss unwatched_table[x.a] -1h0m0s..0s; loss unwatched_table[x.b] -1h0m0s..open; closed",
		},
	} {
		g := checkpoint.Gap{Cause: c.cause, Tables: list("x.a x.b"), Since: noon.Add(-time.Hour), Until: noon}
		losses, closed := Conclude(g, c.evidence, list(c.published))
		parts := describeLosses(losses)
		if closed {
			parts = append(parts, "closed")
		}
		if got := strings.Join(parts, "; "); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}
