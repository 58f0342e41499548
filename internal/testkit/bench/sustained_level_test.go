package main

import (
	"math"
	"testing"
)

// attemptWith returns an attempt in which a stage, and those after it, reach only a part of the rate.
func attemptWith(rate int, slow stage, part float64) *attempt {
	a := &attempt{rate: rate}
	for at := readingInterval; at <= shortestAttempt; at += readingInterval {
		const pass = 5.3 // seconds
		passed := max(math.Floor(at.Seconds()/pass)-1, 0) * pass
		r := reading{at: at}
		for s, seconds := range []float64{at.Seconds(), at.Seconds(), passed, passed} {
			if stage(s) >= slow {
				seconds *= part
			}
			r.rows[s] = int64(seconds * float64(rate))
		}
		a.readings = append(a.readings, r)
	}
	return a
}

func TestARateIsKeptOnlyIfNothingGrows(t *testing.T) {
	t.Parallel()
	if got := attemptWith(1000, written, 1).growing(); got != "" {
		t.Errorf("%s grows at the full rate", got)
	}
	for s, want := range backlogs {
		for _, part := range []float64{0.95, 0} {
			if got := attemptWith(1000, stage(s), part).growing(); got != want {
				t.Errorf("at %v of the rate, %q grows, want %q", part, got, want)
			}
		}
	}
}

func TestTheSearchEndsNearTheHighestRate(t *testing.T) {
	t.Parallel()
	for _, highest := range []float64{0, 900, 4000, 30_000} {
		var s rateSearch
		for rate := 4000; rate > 0; rate = s.next() {
			s.note(attemptWith(rate, deleted, min(highest/float64(rate), 1)))
		}

		var found float64
		if s.best != nil {
			found = float64(s.best.rate)
		}
		if found < highest/ratePrecision || found > highest*ratePrecision {
			t.Errorf("found %v, want about %v", found, highest)
		}
	}
}
