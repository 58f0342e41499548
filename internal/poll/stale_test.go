package poll

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/internal/problem"
)

func TestLeftoverRowsAreUnmeasuredUntilTwoMeasurementsAgree(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		events   string // measurements that find no row, a new row, the old row, another old row or an error
		behind   bool
		ignored  bool
		problems int
		want     problem.Measurement
	}{
		{events: "", want: problem.Due},
		{events: "none", want: problem.Measured},
		{events: "new", want: problem.Measured},
		{events: "old", want: problem.Due},
		{events: "old", ignored: true, want: problem.Measured},
		{events: "old old", problems: 1, want: problem.Measured},
		{events: "old old none", want: problem.Measured},
		{events: "old old error", want: problem.Unmeasured},
		{events: "old old another", want: problem.Unmeasured},
		{events: "old another", want: problem.Unmeasured},
		{events: "old old", behind: true, want: problem.Unmeasured},
		{events: "old old pause", want: problem.Due},
		{events: "old old pause old", want: problem.Due},
		{events: "old old pause old old", problems: 1, want: problem.Measured},
		{events: "old old stop", want: problem.Due},
		{events: "old old stop old", want: problem.Due},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, start := NewBacklog(Options{}), time.Now()
			ignore := func(string) bool { return c.ignored }
			ages := map[string]time.Duration{"new": time.Second, "old": 3 * time.Hour, "another": 2 * time.Hour}
			for event := range strings.FieldsSeq(c.events) {
				time.Sleep(time.Second)
				switch event {
				case "pause":
					b.Stale(time.Hour, false, ignore)
				case "stop":
					b.recordFirstPending(nil, problem.Due, time.Now())
				case "none", "error":
					b.recordFirstPending(nil, problem.MeasuredIf(event == "none"), time.Now())
				default:
					age := ages[event] + time.Since(start)
					b.recordFirstPending(map[series]float64{{oldestDesc, "a.b"}: age.Seconds()}, problem.Measured, time.Now())
				}
			}
			if problems, got := b.Stale(time.Hour, !c.behind, ignore); len(problems) != c.problems || got != c.want {
				t.Errorf("%+v: %d problems and measurement %d", c, len(problems), got)
			}
		})
	}
}
