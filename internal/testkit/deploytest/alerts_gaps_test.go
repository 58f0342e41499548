package deploytest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/problem"
)

// byMinute spells out values in promtool's notation, and repeats the last one for a while.
func byMinute(values string) (all []string) {
	for word := range strings.FieldsSeq(values) {
		run, times, _ := strings.Cut(word, "x")
		first, increment, _ := strings.Cut(run, "+")
		n, _ := strconv.Atoi(times)
		step, _ := strconv.ParseFloat(increment, 64)

		start, err := strconv.ParseFloat(first, 64)
		if err != nil { // absent or stale
			all = append(all, slices.Repeat([]string{first}, max(n, 1))...)
			continue
		}
		for i := range n + 1 {
			all = append(all, fmt.Sprint(start+step*float64(i)))
		}
	}
	return append(all, slices.Repeat(all[len(all)-1:], 90-len(all))...)
}

// gap is a time in which the scrapes of some series fail.
type gap struct {
	from, minutes int
	of            func(key string) bool // nil for all
}

// test expects that the alerts of minute 70 fire unchanged and alone, for a number of minutes.
func (g gap) test(changes series, alerts string, minutes int) tree {
	all := maps.Clone(healthy)
	maps.Copy(all, changes)
	for key, text := range all {
		values := byMinute(text)
		if g.of == nil || g.of(key) {
			copy(values[g.from:], slices.Repeat([]string{"stale"}, g.minutes))
		}
		all[key] = strings.Join(values, " ")
	}

	source := "orders"
	if alerts == "Watch" {
		source = ""
	}
	test := ruleTest(map[string]series{"orders": all}, alerts, source)
	test["name"] = fmt.Sprint(changes, " without a scrape at minute ", g.from)

	const firing = `ALERTS{alertstate="firing", alertname!~"OutboxRelay(Down|NoMetrics)"}`
	for n := 1; n <= minutes; n++ {
		changed := fmt.Sprintf("(%s unless %[1]s offset 1m) or (%[1]s offset 1m unless %[1]s)", firing)
		query := tree{"expr": changed, "eval_time": fmt.Sprint(70+n, "m")}
		test["promql_expr_test"] = append(test["promql_expr_test"].([]tree), query)
	}
	return test
}

// gapsThatEndNothing has a test for each alert.
func gapsThatEndNothing() (tests []tree) {
	short, tested := gap{from: 71, minutes: 2}, map[string]bool{"Down": true}
	for _, c := range incidents() {
		if !tested[c.alerts] {
			tests = append(tests, short.test(c.firing, c.alerts, 3))
		}
		tested[c.alerts] = true
	}

	ofStandby := gap{71, 2, func(key string) bool { return strings.Contains(key, `pod="b"`) }}
	for alert, key := range map[string]string{
		"Paused": `paused pod="b"`, "SeveralActive": active + `,pod="b"`,
		"Problem": listed(problem.StandbyUnfit) + `,pod="b"`,
	} {
		tests = append(tests, ofStandby.test(series{`ready pod="b"`: one, key: one}, alert, 3))
	}
	return append(tests,
		ofStandby.test(series{`ready pod="b"`: zero}, "NotReady", 3),
		gap{from: 71, minutes: 15}.test(series{
			listed(problem.RowsSkipped): one, why(problem.RowsSkipped, "null"): one,
		}, "PoisonRows", 17))
}

func gapsThatStartNothing() []tree {
	oldCounters := series{
		"given_up_transactions_total": one, "ignored_statement_writes_total": one, "skipped_xa_commits_total": one,
		"mark_abandoned_total": one, "skips_total": one, listed(problem.DeadLetters): "0x30 1x39",
		why(problem.DeadLetters, "null"): "_x31 1x39",
	}
	short := gap{from: 71, minutes: 3}
	ofActive := gap{71, 2, func(key string) bool { return !strings.Contains(key, `pod="b"`) }}

	return []tree{
		short.test(oldCounters, "DeadLetters", 16),
		short.test(series{`mark_abandoned_total reason="purged"`: "0x68 1", "audit_delay_seconds": one}, "", 4),
		short.test(series{"ready": "1x66 0x3 1"}, "", 4), // it was pending
		ofActive.test(series{`ready pod="b"`: one, active + `,pod="b"`: zero}, "", 3),
	}
}

func TestAGapInTheScrapesNeitherEndsNorStartsAnAlert(t *testing.T) {
	t.Parallel()
	var chart struct{ Spec tree }
	rendered := output(t, render(t, "--show-only=templates/prometheusrule.yaml", monitoring))
	must(t, yaml.Unmarshal([]byte(rendered), &chart))
	text, err := yaml.Marshal(chart.Spec)
	must(t, err)

	tests := []tree{
		together(slices.Concat(gapsThatEndNothing(), gapsThatStartNothing())),
		gap{from: 71, minutes: 2}.test(series{"watch_missing_rows": one, "watch_check_age_seconds": one}, "Watch", 3),
	}
	testRules(t, deploy+"prometheus-rules.yaml", tests...)

	for _, test := range tests { // as a PodMonitor labels them
		for _, input := range test["input_series"].([]tree) {
			input["series"] = strings.Replace(input["series"].(string), "{", `{namespace="default",`, 1)
		}
	}
	testRules(t, write(t, t.TempDir()+"/rules.yaml", string(text)), tests...)
}

func TestAGapHidesNoChange(t *testing.T) {
	t.Parallel()
	const givenUp, until, since = "given_up_transactions_total", "1x68 stale", "_x69 1x1"
	replaced := series{"halted": until, "ready": until, active: until, `ready pod="b"`: since, active + `,pod="b"`: since}

	testRules(t, deploy+"prometheus-rules.yaml",
		ruleTest(map[string]series{"orders": replaced}, "", ""),
		gap{from: 50, minutes: 16}.test(series{givenUp: "1x55 2"}, "TransactionsDropped", 0),
		gap{from: 40, minutes: 1}.test(series{givenUp: "1x39 stale _x25 1"}, "TransactionsDropped", 0)) // a restart
}
