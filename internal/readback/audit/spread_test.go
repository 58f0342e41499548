package audit

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAPassRestsOnlyInTimeThatItWouldWaitAnyway(t *testing.T) {
	t.Parallel()
	const delay, rowTime = 4 * time.Second, workTime / (2 * clockRows)
	for name, c := range map[string]struct {
		age  time.Duration // of the pass
		rows int
		want time.Duration // of rest
	}{
		"a few rows":         {0, clockRows - 1, 0},
		"steady load":        {0, 200 * clockRows, 100 * restTime},
		"a backlog":          {0, 200_000, 1600 * time.Millisecond},
		"after a slow relay": {delay / 2, 1000, 0},
		"behind":             {time.Hour, 1000, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			s := newSpreader(began.Add(-c.age), delay)
			for range c.rows {
				time.Sleep(rowTime)
				s.afterRow()
			}

			if rested := time.Since(began) - time.Duration(c.rows)*rowTime; rested != c.want {
				t.Errorf("%s: rested for %v, want %v", name, rested, c.want)
			}
		})
	}
}
