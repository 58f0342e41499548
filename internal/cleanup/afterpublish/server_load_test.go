package afterpublish

import (
	"testing"
	"time"
)

func TestTheCleanupRestsOnlyDuringAPeak(t *testing.T) {
	t.Parallel()
	const hour = 3600
	during := func(usual, peak float64, from, to int) func(int) float64 {
		return func(second int) float64 {
			if from <= second && second < to {
				return peak
			}
			return usual
		}
	}

	for name, c := range map[string]struct {
		running     func(second int) float64
		least, most int // busy seconds of an hour
	}{
		"a small peak":                 {during(2, 31, 60, 120), 0, 0},
		"a peak":                       {during(2, 40, 60, 120), 60, 60},
		"the idle dumps of ten relays": {during(32, 45, 60, 120), 0, 0},
		"always busy":                  {during(200, 200, 0, 0), 0, 0},
		"a peak on a busy server":      {during(50, 200, 60, 120), 60, 60},
		"busy from now on":             {during(2, 500, 60, hour), 120, 300},
		"a peak in every third second": {func(s int) float64 { return during(40, 900, 2, 3)(s % 3) }, 1, hour / 2},
	} {
		var load serverLoad
		busy := 0
		for second := range hour {
			load.addSample(c.running(second), time.Unix(int64(second), 0))
			if load.busy {
				busy++
			}
		}
		if busy < c.least || busy > c.most {
			t.Errorf("%s: busy for %d s, want %d to %d", name, busy, c.least, c.most)
		}
	}
}

func TestOneSampleAfterALongPauseIsNotTheUsualLoad(t *testing.T) {
	t.Parallel()
	var load serverLoad
	load.addSample(2, time.Unix(0, 0))
	load.addSample(100, time.Unix(86_400, 0))
	load.addSample(100, time.Unix(86_401, 0))
	if !load.busy {
		t.Errorf("%+v", load)
	}
}
