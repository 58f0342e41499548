package status

import (
	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/problem"
)

var problemsDesc = prometheus.NewDesc("outbox_relay_problems", "Problems that status lists.", []string{"code"}, nil)

// Gauge exports the number of problems for every code.
type Gauge struct{ Status func() Status }

// Describe implements prometheus.Collector.
func (*Gauge) Describe(ch chan<- *prometheus.Desc) { ch <- problemsDesc }

// Collect implements prometheus.Collector.
func (g *Gauge) Collect(ch chan<- prometheus.Metric) {
	counts := map[problem.Code]float64{}
	for _, p := range g.Status().Problems {
		counts[p.Code]++
	}
	for _, code := range problem.Codes {
		ch <- prometheus.MustNewConstMetric(problemsDesc, prometheus.GaugeValue, counts[code], string(code))
	}
}
