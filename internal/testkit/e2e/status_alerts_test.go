//tier:slow

package e2e_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var alertRules = flag.String("alert-rules", "../../../deploy/prometheus-rules.yaml", "the alerts that tests evaluate")

// phaseMinutes is how long Prometheus sees each scrape of a pager.
const phaseMinutes = 20

// alertOf has the alert of each problem, and the minutes after which it fires.
var alertOf = map[problem.Code]struct {
	name  string
	after int
}{
	problem.PoisonRow:    {"Halted", 0},
	problem.PossibleLoss: {"PossibleLoss", 0},
	problem.RowsSkipped:  {"PoisonRows", 1},
	problem.DeadLetters:  {"DeadLetters", 1},
	problem.RowsUpdated:  {"RowsUpdated", 5},
	problem.RowsPending:  {"RowsPending", 5},
}

// pager has promtool evaluate the shipped alerts on a relay's metrics. It stretches the clock: one real scrape stands
// for a whole phase of an incident, so the ages in it do not grow.
type pager struct {
	site     fixSite
	promtool string
	phases   []map[string]string // the value of each series
}

// newPager begins with a healthy phase.
func newPager(s fixSite) *pager {
	s.t.Helper()
	p := &pager{site: s, promtool: sandbox.Program(s.t, "promtool")}
	p.expectQuiet()
	return p
}

// expectAlert adds a phase in which the problem's alert fires once, with its reason or table, and no other one pages.
func (p *pager) expectAlert(code problem.Code) {
	p.site.t.Helper()
	alert := alertOf[code]
	name := "OutboxRelay" + alert.name
	own := fmt.Sprintf(`ALERTS{alertstate="firing", alertname=%q}`, name)

	wrong := []string{
		"absent(" + own + ")",
		own + " and on () count(" + own + ") > 1",
		fmt.Sprintf(`ALERTS{alertstate="firing", severity="page", alertname!=%q}`, name),
	}
	if code != problem.RowsUpdated {
		wrong = append(wrong, own+` and ALERTS{reason="", table=""}`)
	}
	p.addPhase(alert.after, strings.Join(wrong, " or "))
}

// expectQuiet adds a phase in which nothing fires.
func (p *pager) expectQuiet() {
	p.site.t.Helper()
	p.addPhase(0, `ALERTS{alertstate="firing"}`)
}

// addPhase demands that a query is empty from some minute of the phase to its end. A scrape may catch a passing state,
// such as a reconnect, so the metrics have one real minute to settle.
func (p *pager) addPhase(from int, wrong string) {
	t := p.site.t
	t.Helper()
	p.phases = append(p.phases, nil)

	var failure error
	settled := sandbox.Within(time.Minute, func() bool {
		if failure != nil {
			time.Sleep(3 * time.Second) // an evaluation is costly
		}
		p.phases[len(p.phases)-1] = p.scrape()
		failure = p.evaluate(from, wrong)
		return failure == nil
	})
	if !settled {
		t.Errorf("the alerts of phase %d are wrong: %.1500s", len(p.phases), failure)
	}
}

func (p *pager) scrape() map[string]string {
	t := p.site.t
	_, body, err := p.site.relay.Endpoint().Get(t.Context(), "/metrics")
	sandbox.Require(t, err)

	values := map[string]string{}
	for line := range strings.Lines(string(body)) {
		if strings.HasPrefix(line, "outbox_relay_") || strings.HasPrefix(line, "process_start_time") {
			series, value, _ := strings.CutLast(line, " ")
			values[series] = strings.TrimSpace(value)
		}
	}
	return values
}

// evaluate runs the query at each minute of the last phase, and returns promtool's report if it has a result.
func (p *pager) evaluate(from int, wrong string) error {
	t := p.site.t
	var queries []map[string]string
	for minute := from; minute < phaseMinutes; minute++ {
		at := (len(p.phases)-1)*phaseMinutes + minute
		queries = append(queries, map[string]string{"expr": wrong, "eval_time": fmt.Sprint(at, "m")})
	}

	rules, err := filepath.Abs(*alertRules)
	sandbox.Require(t, err)
	test := map[string]any{"interval": "1m", "input_series": p.inputSeries(), "promql_expr_test": queries}
	text, err := yaml.Marshal(map[string]any{"rule_files": []string{rules}, "tests": []any{test}})
	sandbox.Require(t, err)
	file := filepath.Join(t.TempDir(), "alerts.yaml")
	sandbox.Require(t, os.WriteFile(file, text, 0o600))

	if out, err := exec.CommandContext(t.Context(), p.promtool, "test", "rules", file).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// inputSeries returns all phases in promtool's notation.
func (p *pager) inputSeries() (input []map[string]string) {
	all := map[string]bool{}
	for _, phase := range p.phases {
		for series := range phase {
			all[series] = true
		}
	}

	for series := range all {
		var values []string
		for _, phase := range p.phases {
			if value, present := phase[series]; present {
				values = append(values, fmt.Sprintf("%s+0x%d", value, phaseMinutes-1))
			} else {
				values = append(values, fmt.Sprintf("stale _x%d", phaseMinutes-1))
			}
		}
		input = append(input, map[string]string{"series": series, "values": strings.Join(values, " ")})
	}
	return input
}

func TestASkippedRowStillPagesAfterARestartAndInAPause(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	alerts := newPager(s)

	s.write(addPoison)
	s.listed(problem.PoisonRow)
	s.command(s.relay, "skip", haltedAt(t, s.relay))
	s.listed(problem.RowsSkipped)
	alerts.expectAlert(problem.RowsSkipped)

	stop(t, s.relay)
	s.run()
	alerts.expectAlert(problem.RowsSkipped)

	s.command(s.relay, "pause")
	alerts.expectAlert(problem.RowsSkipped)
}

func TestARecreatedTopicIsListedAndPagesOnce(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, ", after_publish: {action: delete, retention: 24h}")
	alerts := newPager(s)

	stop(t, s.relay)
	s.run(auditWaits)
	s.write(rowsOf("b"))
	waitRelayed(t, s.Site, s.relay)
	stop(t, s.relay)
	s.recreateTopic()
	s.run()
	s.write(rowsOf("c"))

	waitStatus(t, s.relay, "the audit misses a row", func(st status.Status) bool { return len(st.PossibleLosses) > 1 })
	if st := s.audited(); len(st.Problems) != 1 {
		t.Fatalf("one cause is listed as %d problems: %+v", len(st.Problems), st.Problems)
	}
	alerts.expectAlert(problem.PossibleLoss)

	s.fix(0, "is resolved", s.listed(problem.PossibleLoss).ID, "--yes")
	s.expectValues("cab")
	alerts.expectQuiet()
}

// After a move, or the promotion of a fresh clone, the cleanup lacks its binlog in the same way.
func TestAPurgeThatTheSweeperHandlesOpensNoTicket(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newFixSite(t, e2e.SiteOptions{MySQL: m}, false, ", after_publish: {action: delete, retention: 24h}")
	alerts := newPager(s)

	s.exec("FLUSH BINARY LOGS;" + rowsOf("b"))
	s.audited()
	stop(t, s.relay)
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	s.run()
	sandbox.Eventually(t, "the cleanup misses its binlog", func() bool {
		n, _ := s.relay.Metric(t.Context(), `outbox_relay_mark_abandoned_total{reason="purged",source="`+s.Name+`"}`)
		return n > 0
	})
	alerts.expectQuiet()

	s.restartWith("retention: 24h", "retention: 2s")
	s.await("SELECT COUNT(*) FROM plain_1", "0")
	alerts.expectQuiet()
}
