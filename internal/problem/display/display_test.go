package display_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/display"
)

func printed(list ...problem.Problem) string {
	var b strings.Builder
	display.Problems(&b, list)
	return b.String()
}

func TestEveryHaltSaysThatAllNewRowsWait(t *testing.T) {
	t.Parallel()
	for _, code := range problem.Halts {
		if text := printed(problem.Problem{Code: code}); !strings.Contains(text, "new rows of all topics wait") {
			t.Errorf("%s prints:\n%s", code, text)
		}
	}
}

func TestEveryProblemSaysWhatIsPublishedAndWhatIsAtRisk(t *testing.T) {
	t.Parallel()
	for _, code := range append(problem.Codes, "of_a_newer_relay") {
		for _, sentence := range (problem.Problem{Code: code}).Impact(nil) {
			if sentence == "" || display.Sentence(sentence) != sentence {
				t.Errorf("%s has the impact %q", code, sentence)
			}
		}
	}
}

func TestNoProblemGivesAFalseAllClear(t *testing.T) {
	t.Parallel()
	stalled := problem.Problem{Code: problem.TopicStalled, Blocks: true}
	for name, c := range map[string]struct {
		list     []problem.Problem
		allClear string
	}{
		"a stall with the only copy": {[]problem.Problem{{Code: problem.OnlyCopy}, stalled}, "not lost"},
		"a stall after a purge":      {[]problem.Problem{{Code: problem.BinlogPurged}, stalled}, "not lost"},
		"a binlog that is off":       {[]problem.Problem{{Code: problem.Halted, Reason: "binlog_off"}}, "not lost"},
		"marking that blocks":        {[]problem.Problem{{Code: problem.MarkingFailing, Blocks: true}}, "does not stop"},
	} {
		if text := printed(c.list...); strings.Contains(text, c.allClear) {
			t.Errorf("%s prints:\n%s", name, text)
		}
	}
}

func TestSentencesLeaveIdentifiersIntact(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                          "",
		"the topic is missing":      "The topic is missing.",
		"paused. 1 problem.":        "Paused. 1 problem.",
		"kafka.brokers is wrong":    "kafka.brokers is wrong.",
		"binlog_format is not ROW":  "binlog_format is not ROW.",
		"tables[0] has no key":      "tables[0] has no key.",
		"action: delete keeps rows": "action: delete keeps rows.",
		"see docs/run/cleanup.md":   "See docs/run/cleanup.md",
		"use binlog_row_image=FULL": "Use binlog_row_image=FULL",
		"run it without --dry-run":  "Run it without --dry-run",
	} {
		if got := display.Sentence(text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}
