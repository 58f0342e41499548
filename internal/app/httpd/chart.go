package httpd

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// chart is a line in an SVG box of 100 by 100, with the latest sample at the right edge.
type chart struct {
	Title, Class string
	Peak         string
	Points       string  // of a polyline
	Left         float64 // x of the first point
	X, Y         [3]string
}

// LagChart plots the lag.
func (t trend) LagChart() chart {
	// The axis ends on a round number of seconds, minutes, hours or days.
	round := func(peak float64) float64 {
		for _, unit := range []float64{86400, 3600, 60} {
			if peak > unit {
				return unit * roundUp(peak/unit)
			}
		}
		return roundUp(peak)
	}
	return t.plot(chart{Title: "Lag", Class: "lag"}, func(s sample) float64 { return s.lag }, round, duration)
}

// RateChart plots the throughput.
func (t trend) RateChart() chart {
	c := chart{Title: "Records per second", Class: "rate"}
	return t.plot(c, func(s sample) float64 { return s.rate }, roundUp, number)
}

func (t trend) plot(c chart, value func(sample) float64, round func(float64) float64, text func(float64) string) chart {
	now, peak, span := t.latest().at, 0.0, time.Minute
	for _, s := range t.samples {
		peak, span = max(peak, value(s)), max(span, now.Sub(s.at))
	}
	span = (span + time.Minute - 1).Truncate(time.Minute)
	top := round(peak)
	var points strings.Builder
	for i, s := range t.samples {
		x := 100 - 100*now.Sub(s.at).Seconds()/span.Seconds()
		if i == 0 {
			c.Left = x
		}
		fmt.Fprintf(&points, "%.2f,%.1f ", x, 100-100*value(s)/top)
	}
	c.Points, c.Peak = points.String(), text(peak)
	c.X = [3]string{duration(span.Seconds()) + " ago", duration(span.Seconds()/2) + " ago", "now"}
	c.Y = [3]string{text(top), text(top / 2), "0"}
	return c
}

// roundUp returns the least number of the form 1, 2, 4, 6 or 8 times a power of ten that is at least v and 1.
func roundUp(v float64) float64 {
	if v <= 1 {
		return 1
	}
	step := 2 * math.Pow(10, math.Ceil(math.Log10(v))-1)
	return math.Ceil(v/step) * step
}
