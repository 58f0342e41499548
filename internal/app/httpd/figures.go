package httpd

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// figures are what the page takes from the metrics of one relay.
type figures struct {
	totals         map[string]float64   // by metric name without its prefix, summed over all labels
	records, bytes map[string]float64   // published, by topic
	created        map[string]time.Time // of the counters in records
}

// gather returns the figures by their source label.
func gather(g prometheus.Gatherer) map[string]figures {
	if g == nil {
		return nil
	}
	families, _ := g.Gather() // returns what it can; /metrics reports the error
	all := map[string]figures{}
	for _, family := range families {
		name, ok := strings.CutPrefix(family.GetName(), "outbox_relay_")
		if !ok {
			continue
		}
		for _, m := range family.GetMetric() {
			source := label(m, "source")
			f, ok := all[source]
			if !ok {
				f = figures{map[string]float64{}, map[string]float64{}, map[string]float64{}, map[string]time.Time{}}
				all[source] = f
			}
			value := m.GetCounter().GetValue() + m.GetGauge().GetValue()
			f.totals[name] += value
			switch name {
			case "published_total":
				f.records[label(m, "topic")] = value
				f.created[label(m, "topic")] = m.GetCounter().GetCreatedTimestamp().AsTime()
			case "published_bytes_total":
				f.bytes[label(m, "topic")] = value
			}
		}
	}
	return all
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}
