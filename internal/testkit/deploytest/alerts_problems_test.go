package deploytest

import (
	"cmp"
	"fmt"
	"maps"
	"testing"

	"outbox-relay/internal/problem"
)

func listed(code problem.Code) string { return fmt.Sprintf("problems code=%q", code) }

func why(code problem.Code, reason string) string {
	return fmt.Sprintf("row_problems code=%q,reason=%q", code, reason)
}

// incidentsOfOtherProblems have one alert for one cause, and two for two.
func incidentsOfOtherProblems() []incident {
	restored := listed(problem.ServerRestored)
	return []incident{
		change("ServerRestored", restored, "0x66 1x3", "1x68 0x1"),
		{"ServerRestored", series{restored: "0x65 1x4", "given_up_transactions_total": "_x66 1x4"}, nil},
		{
			"PossibleLoss", series{
				restored: one, `possible_losses reason="binlog_reset"`: one, why(problem.PossibleLoss, "binlog_reset"): one,
			}, nil,
		},
		{
			"PossibleLoss ServerRestored",
			series{restored: one, `possible_losses reason="audit"`: one, why(problem.PossibleLoss, "audit"): one}, nil,
		},

		change("Problem", listed(problem.RuleWarning), one, "0x60 1x9"),
		{"Problem AuditUnknown", series{listed(problem.TableFailing): one, "audit_unknown_rows": one}, nil},
		{"AuditUnknown", series{listed(problem.AuditUnknown): one, "audit_unknown_rows": one}, nil},
		{"NotPublishing", series{listed(problem.TableFailing): one, "ready": zero}, nil},
		{"NotReady", series{listed(problem.StandbyUnfit) + `,pod="b"`: one, `ready pod="b"`: zero}, nil},
		{"MarkingBehind", series{listed(problem.MarkingFailing): one, "mark_failures_total": "0+1x70"}, nil},
		{"RetentionKeepsRows", series{listed(problem.RetentionFailing): one, "retention_kept_rows": one}, nil},
		{"SourceWarning", series{listed(problem.SourceWarning): one, "source_warnings": one}, nil},
		{"RecordsNearExpiry", series{listed(problem.KafkaWarning): one, "record_age_ratio": one}, nil},
	}
}

func TestEveryProblemRaisesOneAlert(t *testing.T) {
	t.Parallel()
	// own is an alert, and the series that a relay always exports beside the problem.
	type own struct {
		alert string
		with  series
	}
	halted := own{"Halted", series{"halted": one}}
	stalled := own{"TopicStalled", series{"stalled_topics": one}}
	unready := own{"NotPublishing", series{"ready": zero}}
	alerts := map[problem.Code]own{
		problem.Halted: halted, problem.PoisonRow: halted, problem.BinlogPurged: halted, problem.ServerCopied: halted,
		problem.OnlyCopy: stalled, problem.TopicStalled: stalled,
		problem.MySQLUnavailable: unready, problem.KafkaUnavailable: unready, problem.SourceStale: unready,
		problem.PublishingStuck: unready, problem.CheckpointFailing: unready,

		problem.Paused:         {"Paused", series{"paused": one}},
		problem.PurgeNear:      {"PurgeNear", series{"purge_near": one}},
		problem.PossibleLoss:   {"PossibleLoss", series{"possible_losses": one, why(problem.PossibleLoss, "purged"): one}},
		problem.RowsUpdated:    {"RowsUpdated", series{"updated_rows": one}},
		problem.RowsPending:    {"RowsPending", series{`row_problems code="rows_pending"`: one}},
		problem.ReloadFailed:   {"ReloadFailed", series{reloaded: zero}},
		problem.DeadLetters:    {"DeadLetters", series{why(problem.DeadLetters, ""): one}},
		problem.RowsSkipped:    {"PoisonRows", series{why(problem.RowsSkipped, ""): one}},
		problem.TableRenamed:   {alert: "TableRenamed"},
		problem.ServerRestored: {alert: "ServerRestored"},
	}

	var tests []tree
	for _, code := range append(problem.Codes, "of_a_newer_relay") {
		s := series{listed(code): one}
		maps.Copy(s, alerts[code].with)
		tests = append(tests, ruleTest(map[string]series{"orders": s}, cmp.Or(alerts[code].alert, "Problem"), "orders"))
	}
	testRules(t, deploy+"prometheus-rules.yaml", together(tests))
}
