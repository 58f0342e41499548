package deploytest

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
)

func TestTheAlertsAgreeWithTheTableOfCodes(t *testing.T) {
	t.Parallel()
	rules := read(t, deploy+"prometheus-rules.yaml")
	selected := map[problem.Code]bool{}
	for _, match := range regexp.MustCompile(`code=~?"(.*?)"`).FindAllStringSubmatch(rules, -1) {
		for code := range strings.SplitSeq(match[1], "|") {
			selected[problem.Code(code)] = true
			if !slices.Contains(problem.Codes, problem.Code(code)) {
				t.Errorf("an alert selects the unknown code %s", code)
			}
		}
	}

	runbook := read(t, repository+"/docs/runbook.md")
	for _, code := range problem.Codes {
		traits := problem.TraitsOf(code)
		if traits.Missing == problem.RowsMissing && !selected[code] {
			t.Errorf("Kafka lacks the rows of %s, but no alert follows that problem", code)
		}

		isGuess := code == problem.RowsFilled
		needsAlert := (traits.Missing != 0 || traits.Stop != 0) && !isGuess
		row := regexp.MustCompile(`</a>(OutboxRelay\w+) \|.*\(#` + string(code) + `\)`).FindStringSubmatch(runbook)
		if needsAlert && (row == nil || !strings.Contains(rules, "alert: "+row[1]+"\n")) {
			t.Errorf("%s keeps rows from Kafka, but the runbook names no alert for it", code)
		}
	}
}
