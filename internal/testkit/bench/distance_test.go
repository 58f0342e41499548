package main

import (
	"testing"
	"time"
)

func TestEachProgramIsJudgedOnItsBetterSideOfALongLink(t *testing.T) {
	t.Parallel()
	const ours, theirs = "production", debeziumLatency
	for name, c := range map[string]struct {
		millis map[string]float64
		ratio  float64
	}{
		"both beside Kafka": {map[string]float64{ours: 12, ours + besideKafka: 6, theirs: 9, theirs + besideKafka: 8}, 0.75},
		"on opposite sides": {map[string]float64{ours: 12, ours + besideKafka: 6, theirs: 6, theirs + besideKafka: 8}, 1},
		"only beside MySQL": {map[string]float64{ours: 12, theirs: 8}, 1.5},
		"only beside Kafka": {map[string]float64{ours + besideKafka: 4, theirs + besideKafka: 8}, 0.5},
	} {
		figures := &table{}
		for contestant := range c.millis {
			figures.Contestants = append(figures.Contestants, contestant)
		}
		figures.add(figureP50, 2, func(contestant string) []float64 { return []float64{c.millis[contestant]} })

		(&latencyFlags{distance: 10 * time.Millisecond}).judge(figures)
		if len(figures.Checks) != 1 || figures.Checks[0].Any[0].Got != c.ratio {
			t.Errorf("%s: got %+v, want the ratio %v", name, figures.Checks, c.ratio)
		}
	}
}
