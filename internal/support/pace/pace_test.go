package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

// work does 100 steps of 50 µs on the fake clock, and returns how long it has paused.
func work(p *Pacer) time.Duration {
	const steps, step = 100, 50 * time.Microsecond
	began := time.Now()
	for range steps {
		time.Sleep(step)
		p.Step()
	}
	return time.Since(began) - steps*step
}

func TestWorkPausesAfterEachSliceUntilItsDeadline(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		deadline time.Duration
		pauses   int
		active   bool
	}{
		"on schedule":          {time.Minute, 25, true},
		"too large for a pace": {10 * (slice + pause), 10, false},
		"already late":         {-time.Second, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var p Pacer
			p.Until(time.Now().Add(c.deadline))
			if got := work(&p); got != time.Duration(c.pauses)*pause || p.Active() != c.active {
				t.Errorf("%s: paused for %v, active %t; want %d pauses, active %t", name, got, p.Active(), c.pauses, c.active)
			}
		})
	}
}

func TestOnlyAContextWithAPacerIsPaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		paced := NewContext(t.Context(), &p)
		if got := work(FromContext(paced)); got != 0 {
			t.Errorf("without a deadline, the work paused for %v", got)
		}

		p.Until(time.Now().Add(time.Minute))
		if got := work(FromContext(paced)); got == 0 {
			t.Error("the context's work did not pause")
		}
		if none := FromContext(t.Context()); work(none) != 0 || none.Active() {
			t.Error("the work of a context without a Pacer was paced")
		}
	})
}
