package afterpublish

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/labels"
)

// This file exports two Prometheus gauges for each table that has a retention: how far retention is behind, and how
// many rows it keeps instead of deleting them. The RetentionCleaner sets the values. A pattern in a rule can match any
// number of tables, so the number of label values is limited. The gauges are therefore a custom collector, which
// combines the tables that share a label value when Prometheus scrapes the metrics.

// maxTableLabels limits the number of values of the label "table". All further tables share one value.
const maxTableLabels = 1000

var (
	retentionLagDesc = prometheus.NewDesc("outbox_relay_retention_lag_seconds",
		"How long ago the rows that retention is deleting expired; 0 once it has caught up.", []string{"table"}, nil)
	retentionKeptDesc = prometheus.NewDesc("outbox_relay_retention_kept_rows",
		"Published rows that retention steps over.", []string{"table", "reason"}, nil)
)

// retentionGauges is the prometheus.Collector for both gauges. It is safe for concurrent use.
type retentionGauges struct {
	labels labels.Bounded // maps each table's name to its label value

	mu     sync.Mutex
	tables map[catalog.TableName]tableGauges
}

// tableGauges has the values of the gauges for one table.
type tableGauges struct {
	// lag is how long ago the rows that retention is deleting expired.
	lag time.Duration
	// refused, undated, unmatched and absentTopic count the kept rows by reason: MySQL refused the DELETE, published_at is
	// not valid, no rule matches the row, or the row's topic is absent from Kafka.
	refused, undated, unmatched, absentTopic int
}

func newRetentionGauges() *retentionGauges {
	return &retentionGauges{labels: labels.Bounded{Limit: maxTableLabels}, tables: map[catalog.TableName]tableGauges{}}
}

func (g *retentionGauges) setLag(table catalog.TableName, lag time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.tables[table]
	t.lag = lag
	g.tables[table] = t
}

// setKept replaces the numbers of kept rows of a table, and leaves its lag unchanged.
func (g *retentionGauges) setKept(table catalog.TableName, k *keptRows) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.tables[table] = tableGauges{g.tables[table].lag, k.refused.rows, k.undated.rows, k.unmatched, k.absentTopic.rows}
}

// forget removes a table that retention no longer cleans.
func (g *retentionGauges) forget(table catalog.TableName) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.tables, table)
}

// Describe implements prometheus.Collector.
func (*retentionGauges) Describe(ch chan<- *prometheus.Desc) {
	ch <- retentionLagDesc
	ch <- retentionKeptDesc
}

// Collect implements prometheus.Collector.
func (g *retentionGauges) Collect(ch chan<- prometheus.Metric) {
	for table, t := range g.byLabel() {
		ch <- prometheus.MustNewConstMetric(retentionLagDesc, prometheus.GaugeValue, t.lag.Seconds(), table)
		for reason, rows := range map[string]int{
			reasonRefused: t.refused, "undated": t.undated, "unmatched": t.unmatched, string(cleanup.TopicAbsent): t.absentTopic,
		} {
			ch <- prometheus.MustNewConstMetric(retentionKeptDesc, prometheus.GaugeValue, float64(rows), table, reason)
		}
	}
}

// byLabel returns the values for each value of the label "table". Tables that share a label value are combined into
// their largest lag and the sums of their kept rows.
func (g *retentionGauges) byLabel() map[string]tableGauges {
	g.mu.Lock()
	defer g.mu.Unlock()

	out := map[string]tableGauges{}
	for name, t := range g.tables {
		label := g.labels.Of(name.String())
		o := out[label]
		out[label] = tableGauges{
			max(o.lag, t.lag), o.refused + t.refused, o.undated + t.undated, o.unmatched + t.unmatched,
			o.absentTopic + t.absentTopic,
		}
	}
	return out
}
