package main

import (
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// attemptWith returns an attempt in which a stage, and those after it, reach only a part of the rate.
func attemptWith(rate int, slow stage, part float64) *attempt {
	return attemptInPasses(rate, slow, part, 5.3, 0)
}

// attemptInPasses has passes of the audit that take so many seconds. The first has begun early seconds before it.
func attemptInPasses(rate int, slow stage, part, pass, early float64) *attempt {
	a := &attempt{rate: rate, retention: shortDelay}
	for at := readingInterval; at <= shortestAttempt; at += readingInterval {
		passed := max((math.Floor((at.Seconds()+early)/pass)-1)*pass-early, 0)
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

func TestThePhaseOfTheAuditDoesNotDecideWhetherARateIsKept(t *testing.T) {
	t.Parallel()
	for _, pass := range []float64{5, 5.6, 6, 6.5} {
		for early := 0.0; early < pass; early += 0.5 {
			for part, want := range map[float64]string{1: "", 0.9: backlogs[audited]} {
				if got := attemptInPasses(1000, audited, part, pass, early).growing(); got != want {
					t.Errorf("passes of %v s, %v s early, at %v of the rate: %q grows, want %q", pass, early, part, got, want)
				}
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

func TestContestantsTakeTurnsFromTheSameRate(t *testing.T) {
	t.Parallel()
	highest := []float64{4100, 6000}
	var order []int
	searches, err := searchInTurns(2, 4000, false, func(i, rate int) (*attempt, error) {
		order = append(order, i)
		return attemptWith(rate, deleted, min(highest[i]/float64(rate), 1)), nil
	})
	if err != nil {
		t.Fatal(err)
	}

	if want := []int{0, 1, 0, 1, 0, 1, 0, 1, 1}; !slices.Equal(order, want) {
		t.Errorf("the order was %v, want %v", order, want)
	}
	for i, s := range searches {
		if off := math.Abs(float64(s.kept())/highest[i] - 1); s.first.rate != 4000 || off > ratePrecision-1 {
			t.Errorf("began at %d and found %d, want 4000 and about %v", s.first.rate, s.kept(), highest[i])
		}
	}
}

func TestTheLoadHasTheKitsKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := kitKey()
		time.Sleep(time.Millisecond)
		if second := kitKey(); len(first) != 26 || second <= first {
			t.Errorf("%q is followed by %q", first, second)
		}
	})
}
