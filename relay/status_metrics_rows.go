package relay

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/labels"
)

var rowProblemsDesc = prometheus.NewDesc("outbox_relay_row_problems",
	"1 for each reason of a listed possible_loss, rows_skipped or dead_letters, and each table of rows_pending.",
	[]string{"code", "reason", "table"}, nil)

// rowProblemCollector exports the labels of the alerts about rows. The counters have the same reasons, but they outlast
// a problem, and a restart resets them.
type rowProblemCollector struct {
	relay   *Relay
	tables  *labels.Bounded
	reasons labels.Bounded // those of dead letters are read from Kafka
}

func (*rowProblemCollector) Describe(ch chan<- *prometheus.Desc) { ch <- rowProblemsDesc }

func (c *rowProblemCollector) Collect(ch chan<- prometheus.Metric) {
	var skipped rowlist.List
	if last := c.relay.history.last.Load(); last != nil {
		skipped = last.Skipped
	}

	ofLetters := c.relay.opts.Target.DeadLetters.Reasons()
	for p := range c.series(c.relay.Status().Problems, skipped, ofLetters) {
		ch <- prometheus.MustNewConstMetric(rowProblemsDesc, prometheus.GaugeValue, 1, string(p.code), p.reason, p.table)
	}
}

// rowProblem has the labels of one series.
type rowProblem struct {
	code          problem.Code
	reason, table string
}

// series returns the labels for the listed problems. ofLetters are the reasons of the pending dead letters.
func (c *rowProblemCollector) series(
	listed []problem.Problem, skipped rowlist.List, ofLetters []string,
) map[rowProblem]bool {
	all := map[rowProblem]bool{}
	for _, p := range listed {
		var reasons []string
		switch p.Code {
		case problem.PossibleLoss:
			reasons = []string{p.Reason}
		case problem.DeadLetters:
			for _, reason := range ofLetters {
				reasons = append(reasons, c.reasons.Of(strings.ToValidUTF8(reason, "?")))
			}
		case problem.RowsSkipped:
			if notice := skipped.Of(p.Rows.Table); notice != nil {
				for _, reason := range notice.Reasons {
					reasons = append(reasons, string(reason))
				}
			}
		case problem.RowsPending:
			all[rowProblem{code: p.Code, table: c.tables.Of(p.Rows.Table)}] = true
			continue
		default: // its alert has no label of its own, or another gauge
			continue
		}

		// The alert depends on the series, so a problem needs one before its reason is known.
		if len(reasons) == 0 {
			reasons = []string{""}
		}
		for _, reason := range reasons {
			all[rowProblem{code: p.Code, reason: reason}] = true
		}
	}
	return all
}
