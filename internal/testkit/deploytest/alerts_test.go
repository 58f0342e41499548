package deploytest

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/sandbox"
)

// series maps a metric, without its prefix and with any labels after a space, to values in promtool's notation. There
// is one value a minute, and the alerts are compared at minute 70.
type series map[string]string

const (
	zero, one = "0x70", "1x70"
	active    = `role role="active"`
	standby   = `role role="standby"`
	started   = "process_start_time_seconds"
	reloaded  = "outbox_relay_config_last_reload_successful"
	gone      = "1x50 stale"
)

var healthy = series{"ready": one, active: one, standby: zero, "paused": zero, "lag_seconds": zero, started: one}

// incident changes the healthy series of the relay orders. A second relay, billing, stays healthy.
type incident struct {
	alerts        string // exactly those that fire, without their prefix
	firing, quiet series
}

func change(alerts, metric, firing, quiet string) incident {
	return incident{alerts, series{metric: firing}, series{metric: quiet}}
}

// outage has the lags of a relay that has published nothing since minute 30.
func outage(ready string) series {
	const lag = "0x30 60+60x39"
	return series{
		"ready": ready, "lag_seconds": lag, "mark_lag_seconds": lag, "audit_lag_seconds": lag, "audit_delay_seconds": "60x70",
	}
}

func incidents() []incident {
	all := []incident{
		change("Down", "ready", gone, "1x68 stale"),
		change("Restarting", started, "1x60 2+1x9", "1x60 2x9"),
		change("NobodyActive", active, zero, "1x69 0"),
		change("SeveralActive", active+`,pod="b"`, one, "0x67 1x2"),
		change("StandbyLost", standby+`,pod="b"`, gone, "_x30 1x2 stale"),
		change("NotPublishing", "ready", zero, "1x66 0x3"),
		{ // what follows from an outage is quiet during it, and while the relay catches up
			"NotPublishing", outage("1x30 0x39"), outage("1x30 0x35 1x3"),
		},
		{"NotReady", series{`ready pod="b"`: zero, active + `,pod="b"`: zero}, series{`ready pod="b"`: one}},
		{ // the standby notices an outage a minute before the active instance
			"NotPublishing", series{`ready pod="b"`: "1x49 0x20", "ready": "1x50 0x19"},
			series{`ready pod="b"`: "1x64 0x5", "ready": "1x65 0x4"},
		},
		{"Halted NotReady", series{"halted": one, "ready": zero}, series{"halted": gone}},
		{"Paused", series{"paused": one, "ready": zero}, series{"paused": "0x20 1x49", "ready": "1x20 0x49"}},
		{"Behind", series{"lag_seconds": "61x70"}, series{"lag_seconds": "0x20 0+60x49", "paused": "0x20 1x49"}},
		{"TopicStalled NotReady", series{"stalled_topics": one, "ready": zero}, series{"stalled_topics": zero}},
		change("PossibleLoss", why(problem.PossibleLoss, "purged"), "_x69 1", gone),
		{"PossibleLoss NobodyActive", series{why(problem.PossibleLoss, "purged"): gone, active: "1x50 0x19"}, nil},
		{"Halted", series{"poison_total": "_x65 1x5", `halted reason="poison"`: "_x65 1x5"}, nil},
		{
			"AuditBehind", series{"audit_lag_seconds": "481x70", "audit_delay_seconds": "60x70"},
			series{"audit_lag_seconds": "7200x70", "audit_delay_seconds": "3600x70"},
		},
		change("AuditUnknown", "audit_unknown_rows", one, zero),
		change("ReloadFailed", reloaded, zero, "0x60 1x9"),
		change("CertificateExpiring", `certificate_expiring section="kafka",role="own"`, one, "1x68 0x1"),
		change("CertificateExpiring", `certificate_expiring section="source",role="ca"`, "0x60 1x9", "0x66 1x3"),
		change("Behind", "lag_seconds", "61x70", "60x66 900x3"),
		change("TopicStalled", "stalled_topics", one, "0x66 1x3"),
		change("TopicStalled", "schema_registry_stalled", one, zero),
		change("PurgeNear", "purge_near", "0x69 1", zero),
		change("CheckpointStale", "checkpoint_age_seconds", "61x70", "60x70"),
		change("XAStuck", "xa_oldest_age_seconds", "0+60x70", "3600x70"),
		change("MarkingBehind", "mark_lag_seconds", "301x70", "300x70"),
		{
			"MarkingBehind", series{"mark_lag_seconds": "1501x70", "audit_delay_seconds": "600x70"},
			series{"mark_lag_seconds": "1200x70", "audit_delay_seconds": "600x70"},
		},
		change("MarkingBehind", "mark_failures_total", "0+1x70", "0x66 1x3"),
		change("RowsPending", "oldest_pending_seconds", "0+60x70", "3600x70"),
		change("UnknownRows", "unknown_rows", one, "0x60 1x9"),
		change("RetentionBehind", "retention_lag_seconds", "3601x70", "3600x70"),
		{
			"RetentionKeepsRows", series{`retention_kept_rows reason="refused"`: one},
			series{`retention_kept_rows reason="unmatched"`: one},
		},
		change("DeadLettersWaiting", "oldest_dead_letter_seconds", "600+60x70", "3600x70"),
		change("DeadLettersWaiting", "oldest_dead_letter_seconds", "7200x70", "7200x68 0x1"),
		change("RowsUpdated", "updated_rows", one, "0x66 1x3"),
		change("TableRenamed", `problems code="table_renamed"`, one, "0x60 1x9"),
		change("KeysParked", "parked_keys", one, "0x60 1x9"),
		change("SourceWarning", "source_warnings", one, "0x66 1x3"),
		change("RecordsNearExpiry", "record_age_ratio", "0.5x70", "0.4x70"),
	}
	for counter, alert := range map[string]string{
		"given_up_transactions_total": "TransactionsDropped", "ignored_statement_writes_total": "TransactionsDropped",
		"skipped_xa_commits_total": "TransactionsDropped", "mark_abandoned_total": "MarkingAbandoned",
	} {
		all = append(all,
			change(alert, counter, "_x65 1x5", "_x65 0x5"),       // the series appears
			change(alert, counter, "3x64 4x5", "3x59 stale 3x9"), // it rises, or one scrape failed
		)
	}
	return slices.Concat(all, incidentsOfRows(), incidentsOfAPausedStandby(), incidentsOfAnExpiredLease(),
		incidentsOfOtherProblems())
}

// incidentsOfAPausedStandby fire although the standby is paused, and are quiet if the active instance is.
func incidentsOfAPausedStandby() []incident {
	const recent = "0x20 1x49"
	with := func(paused string, s series) series {
		s[paused], s[active+`,pod="b"`] = recent, zero
		return s
	}
	audit := func() series { return series{"audit_lag_seconds": "481x70", "audit_delay_seconds": "60x70"} }
	return []incident{
		{"NotPublishing", with(`paused pod="b"`, series{"ready": zero}), with("paused", series{"ready": zero})},
		{"NotReady", with(`paused pod="b"`, series{`ready pod="b"`: zero}), with(`paused pod="b"`, series{})},
		{"AuditBehind", with(`paused pod="b"`, audit()), with("paused", audit())},
	}
}

// incidentsOfAnExpiredLease have an instance that is cut off from MySQL, and so still reports the role active. It
// causes no page while the other instance publishes, but it does if that one cannot publish either.
func incidentsOfAnExpiredLease() []incident {
	cutOff := func(others ...series) series {
		s := outage("1x30 0x39")
		s["checkpoint_age_seconds"] = s["lag_seconds"]
		for _, other := range others {
			maps.Copy(s, other)
		}
		return s
	}
	const b = `,instance="b"`
	successor := func(ready string) series {
		return series{`ready instance="b"`: ready, active + b: "0x30 1x39", `lag_seconds instance="b"`: zero}
	}
	const since = "0x30 1x39"
	symptoms := series{
		"stalled_topics": since, "purge_near": since, "source_warnings": since, "record_age_ratio": since, "halted": since,
	}

	return []incident{
		{"SeveralActive NotReady", cutOff(successor(one)), nil},
		{"SeveralActive NotReady", cutOff(successor(one), symptoms), nil},
		{"SeveralActive NotPublishing", cutOff(successor("1x50 0x19")), nil},
		{"NotPublishing", cutOff(series{`ready instance="b"`: since, active + b: zero}), nil},
	}
}

// incidentsOfRows are quiet once their problem is closed, whatever the counters say.
func incidentsOfRows() []incident {
	const (
		early, late = "_x20 1x50", "_x65 1x5"
		closed      = "0x64 1x3 0x1"
		skipped     = `problems code="rows_skipped"`
		letters     = `problems code="dead_letters"`
		pending     = `problems code="rows_pending"`
		purged      = `possible_losses reason="purged"`
		audited     = `possible_losses reason="audit"`
		halted      = `halted reason="poison"`
		abandoned   = `mark_abandoned_total reason="purged"`
		refused     = `mark_abandoned_total reason="refused"`
		givenUp     = "given_up_transactions_total"
		oldest      = "oldest_pending_seconds"
	)
	nullKey, nullLetter := why(problem.RowsSkipped, "null"), why(problem.DeadLetters, "null")
	lost := why(problem.PossibleLoss, "purged")

	return []incident{
		{"PoisonRows", series{skipped: one, nullKey: one}, series{skipped: closed, "poison_total": late}},
		{"PoisonRows NobodyActive", series{nullKey: gone, active: "1x50 0x19"}, nil},
		{"Halted", series{halted: one, "stalled_topics": one}, nil},
		{"Halted TopicStalled", series{halted: one, "stalled_topics": one, `problems code="topic_stalled"`: one}, nil},
		{"PoisonRows HaltSkipped", series{skipped: early, nullKey: early, "skips_total": early}, series{"skips_total": late}},
		{
			"PoisonRows RowsFailed", series{skipped: one, nullKey: one, "failed_rows": one},
			series{skipped: closed, "failed_rows": one},
		},
		{"DeadLetters", series{letters: one, nullLetter: one}, series{"dead_letters_total": late}},
		{
			"DeadLetters PoisonRows", series{letters: one, nullLetter: one, skipped: one, nullKey: one},
			series{letters: closed, skipped: closed},
		},
		{"PossibleLoss", series{lost: one, purged: one, audited: one}, nil},
		{"PossibleLoss", series{lost: late, purged: late, givenUp: late}, series{purged: closed, givenUp: late}},
		change("RowsPending", `row_problems code="rows_pending",table="a.b"`, one, "1x68 stale"),
		{"MarkingAbandoned", series{abandoned: early, pending: one, oldest: one}, series{abandoned: late, oldest: zero}},
		{"MarkingAbandoned", series{refused: late, oldest: zero}, series{abandoned: late, "audit_delay_seconds": one}},
	}
}

type tree = map[string]any

// ruleTest returns a promtool test that expects exactly these alerts, all with the given source.
func ruleTest(relays map[string]series, alerts, source string) tree {
	var input, want []tree
	for name, changes := range relays {
		all := maps.Clone(healthy)
		maps.Copy(all, changes)
		for key, values := range all {
			metric, labels, _ := strings.Cut(key, " ")
			if metric != started && metric != reloaded { // those describe the process, and have no source
				metric, labels = "outbox_relay_"+metric, fmt.Sprintf("source=%q,%s", name, labels)
			}
			if !strings.Contains(labels, "instance=") {
				labels = fmt.Sprintf("instance=%q,%s", name, labels)
			}
			selector := fmt.Sprintf(`%s{job="default/%s-relay",%s}`, metric, name, labels)
			input = append(input, tree{"series": selector, "values": values})
		}
	}
	for alert := range strings.FieldsSeq(alerts) {
		labels := fmt.Sprintf(`{alertname="OutboxRelay%s",source=%q}`, alert, source)
		want = append(want, tree{"labels": strings.Replace(labels, `,source=""`, "", 1), "value": 1})
	}
	return tree{"name": fmt.Sprint(relays), "interval": "1m", "input_series": input, "promql_expr_test": []tree{
		{"expr": `count by (alertname, source) (ALERTS{alertstate="firing"})`, "eval_time": "70m", "exp_samples": want},
	}}
}

// together joins tests of ruleTest into one, in which each has relays of its own. That takes promtool a fraction of the
// time. Their alerts must have a source.
func together(tests []tree) tree {
	var input, queries []tree
	for i, test := range tests {
		own := strings.NewReplacer(`"orders"`, fmt.Sprintf(`"orders%d"`, i), `"billing"`, fmt.Sprintf(`"billing%d"`, i),
			"ALERTS{", fmt.Sprintf(`ALERTS{source=~"|orders%d|billing%[1]d", `, i))
		renamed := func(items any, key string) []tree {
			list, _ := items.([]tree)
			for _, item := range list {
				item[key] = own.Replace(item[key].(string))
			}
			return list
		}

		input = append(input, renamed(test["input_series"], "series")...)
		for _, query := range renamed(test["promql_expr_test"], "expr") {
			query["expr"] = fmt.Sprint(query["expr"], " # ", test["name"])
			query["exp_samples"] = renamed(query["exp_samples"], "labels")
			queries = append(queries, query)
		}
	}
	return tree{"interval": "1m", "input_series": input, "promql_expr_test": queries}
}

func testRules(t *testing.T, rules string, tests ...tree) {
	t.Helper()
	// Groups are evaluated in any order, so each version gets another.
	order := []string{"outbox-relay", "outbox-relay-rows", "outbox-relay-processes"}
	for _, promtool := range []string{sandbox.Program(t, "promtool"), sandbox.NewestPromtool(t)} {
		output(t, exec.Command(promtool, "check", "rules", rules))
		text, err := yaml.Marshal(tree{"rule_files": []string{absolute(t, rules)}, "group_eval_order": order, "tests": tests})
		must(t, err)
		output(t, exec.Command(promtool, "test", "rules", write(t, t.TempDir()+"/tests.yaml", string(text))))
		slices.Reverse(order)
	}
}

func TestEachAlertFiresAndStaysQuiet(t *testing.T) {
	t.Parallel()
	var tests []tree
	tested := []string{"NoMetrics"}
	for _, c := range incidents() {
		tested = append(tested, strings.Fields(c.alerts)...)
		tests = append(tests,
			ruleTest(map[string]series{"orders": c.firing, "billing": nil}, c.alerts, "orders"),
			ruleTest(map[string]series{"orders": c.quiet, "billing": nil}, "", ""))
	}
	tested = append(tested, "Watch") // it has no source, and a test of its own
	// promtool refuses a query over more than 10,000 samples, which all relays together would exceed.
	half := len(tests) / 2
	testRules(t, deploy+"prometheus-rules.yaml",
		ruleTest(nil, "NoMetrics", ""), together(tests[:half]), together(tests[half:]))

	runbook := read(t, repository+"/docs/runbook.md")
	pages := strings.Fields("Down Halted Paused TopicStalled PossibleLoss PoisonRows SourceWarning ServerRestored")
	for _, r := range slices.Concat(shippedGroups(t)...) {
		if r.Alert == "" { // a recording rule
			continue
		}
		if !slices.Contains(tested, strings.TrimPrefix(r.Alert, "OutboxRelay")) {
			t.Errorf("%s has no incident", r.Alert)
		}
		if slices.Contains(pages, strings.TrimPrefix(r.Alert, "OutboxRelay")) && r.Labels.Severity != "page" {
			t.Errorf("%s means that delivery has stopped or rows are lost, but does not page", r.Alert)
		}
		if r.Annotations.Summary == "" || r.Annotations.Description == "" {
			t.Errorf("%s needs a summary and a description", r.Alert)
		}
		if !strings.HasSuffix(r.Annotations.URL, "/runbook.md#"+strings.ToLower(r.Alert)) {
			t.Errorf("%s has the runbook_url %q", r.Alert, r.Annotations.URL)
		}
		link := "docs/runbook.md#" + strings.ToLower(r.Alert)
		hasSection := strings.Contains(runbook, "\n### "+r.Alert+"\n")
		hasRow := strings.Contains(runbook, `| <a id="`+strings.ToLower(r.Alert)+`"></a>`+r.Alert+" | [`")
		if r.Annotations.Runbook != link || hasSection == hasRow {
			t.Errorf("%s needs either a runbook section or a row that links to its problems", r.Alert)
		}
	}
}

func TestTheAlertOfWatch(t *testing.T) {
	t.Parallel()
	var tests []tree
	for metric, values := range map[string][2]string{
		"watch_missing_rows": {one, "1x60 0x9"}, "watch_reordered_rows_total": {"0x64 1x5", "0x20 1x49"},
		"watch_longest_wait_seconds": {"901x70", "900x70"}, "watch_check_age_seconds": {"0+60x70", "15x70"},
	} {
		tests = append(tests,
			ruleTest(map[string]series{"orders": {metric: values[0]}}, "Watch", ""),
			ruleTest(map[string]series{"orders": {metric: values[1]}}, "", ""))
	}
	testRules(t, deploy+"prometheus-rules.yaml", tests...)
}

// annotationTest returns a promtool test that expects one page about the relay orders, with this text.
func annotationTest(relays map[string]series, alert string, labels tree, summary, description string) tree {
	anchor := "runbook.md#outboxrelay" + strings.ToLower(alert)
	labels["source"], labels["severity"] = "orders", "page"

	test := ruleTest(relays, alert, "orders")
	test["alert_rule_test"] = []tree{{"eval_time": "70m", "alertname": "OutboxRelay" + alert, "exp_alerts": []tree{{
		"exp_labels": labels,
		"exp_annotations": tree{
			"summary": summary, "description": description,
			"runbook": "docs/" + anchor, "runbook_url": "file:///usr/share/doc/outbox-relay/" + anchor,
		},
	}}}}
	return test
}

func TestTheStallAlertNamesItsTopics(t *testing.T) {
	t.Parallel()
	const (
		kept = "The relay keeps the waiting rows, and publishes them as soon as their topic works again.\n"
		step = `Run "outbox-relay status" for the cause, such as a broker outage or a missing topic, ACL or schema.`
	)
	oneTopic := annotationTest(map[string]series{
		"orders": {
			"stalled_topics": one, "stall_blocks_others": zero, "stall_room_bytes": "1048576x70",
			`stalled_rows topic="oder"`: "12x70", `stalled_age_seconds topic="oder"`: "600x70",
			"binlog_retention_seconds": "7200x70",
		},
		"billing": {`stalled_rows topic="oder"`: one, `stalled_age_seconds topic="other"`: one, "stall_blocks_others": one},
	}, "TopicStalled", tree{}, "Relay orders cannot publish to one or more Kafka topics",
		"Topic oder has been waiting for 10m 0s (rows: at least 12).\nOther topics are still being published.\n"+kept+
			"The spool has room for another 1MiB of waiting rows.\n"+
			"MySQL keeps the binlog of these rows for another 2h 0m 0s.\n"+step)

	noBroker := annotationTest(map[string]series{
		"orders": {
			"stalled_topics": one, "stall_blocks_others": one, "binlog_retention_seconds": "30x70", "lag_seconds": "50x70",
		},
	}, "TopicStalled", tree{}, "Relay orders cannot publish to any Kafka topic",
		"All topics have stopped. Check first whether the Kafka brokers are up.\n"+kept+
			"MySQL may have purged the binlog of these rows, so do not restart or reload the relay.\n"+step)
	testRules(t, deploy+"prometheus-rules.yaml", oneTopic, noBroker)
}

func TestARefusedLoginIsNotPagedAsMissedRows(t *testing.T) {
	t.Parallel()
	warning := func(check, summary, description string) tree {
		relays := map[string]series{"orders": {`source_warnings check="` + check + `"`: one}}
		return annotationTest(relays, "SourceWarning", tree{"check": check}, summary, description)
	}
	testRules(t, deploy+"prometheus-rules.yaml",
		warning("login", "MySQL refuses new logins from relay orders",
			"No rows are lost, and the relay keeps publishing for as long as its open connections last. Publishing would "+
				`stop at the next reconnect or restart, so do not restart the relay. Run "outbox-relay status" to see why `+
				"the login fails. Correct the password, the account or the certificate, and then reload the relay."),
		warning("table_missing", "Relay orders has a warning about its MySQL server (table_missing)",
			"A check of the server's settings, replication or outbox tables found a problem. Depending on the problem, "+
				`rows may be delayed, missed or published out of order. Run "outbox-relay status" to see the problem and its `+
				`fix. Afterwards, run "outbox-relay verify" to confirm that no row is missing from Kafka.`))
}

func TestTheChartsAlertsCoverOnlyItsRelease(t *testing.T) {
	t.Parallel()
	rendered := output(t, render(t, "--show-only=templates/prometheusrule.yaml", monitoring,
		"--set=prometheusRule.disabled={OutboxRelayNotReady},prometheusRule.runbookURL=https://example.com/runbook"))
	contains(t, rendered, "runbook_url: https://example.com/runbook#outboxrelaydown")
	var rule struct{ Spec tree }
	must(t, yaml.Unmarshal([]byte(rendered), &rule))
	text, err := yaml.Marshal(rule.Spec)
	must(t, err)
	testRules(t, write(t, t.TempDir()+"/rules.yaml", string(text)),
		ruleTest(map[string]series{"orders": {"ready": zero}, "billing": {"ready": zero}}, "NotPublishing", "orders"),
		ruleTest(map[string]series{"billing": nil}, "NoMetrics", ""))
}
