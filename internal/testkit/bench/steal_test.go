package main

import (
	"slices"
	"testing"
	"time"
)

func TestADisturbedMeasurementIsRepeated(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		steals []time.Duration // during each measurement of 100 seconds; all of them must be made
		want   float64
	}{
		"a quiet host":           {[]time.Duration{0}, 0},
		"steal at the limit":     {[]time.Duration{500 * time.Millisecond}, maxSteal},
		"two disturbed attempts": {[]time.Duration{30 * time.Second, time.Second, 250 * time.Millisecond}, 0.0025},
		"a host that stays busy": {slices.Repeat([]time.Duration{25 * time.Second}, stealAttempts), 0.25},
	} {
		total, made := time.Hour, 0
		got, err := untilUndisturbed(
			func() (time.Duration, error) { return total, nil },
			func() (time.Duration, error) {
				if made == len(c.steals) {
					t.Fatalf("%s: more than %d measurements", name, made)
				}
				total += c.steals[made]
				made++
				return 100 * time.Second, nil
			})
		if err != nil || got != c.want || made != len(c.steals) {
			t.Errorf("%s: steal %v after %d measurements (%v), want %v after %d", name, got, made, err, c.want, len(c.steals))
		}
	}
}
