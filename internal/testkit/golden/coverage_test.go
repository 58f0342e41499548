package golden

import (
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
)

func TestEveryProblemHasASample(t *testing.T) {
	t.Parallel()
	var titles []string
	for _, sample := range strings.Split(read(t), sampleMark)[1:] {
		title, _, _ := strings.Cut(sample, "\n")
		titles = append(titles, title)
	}
	want := func(kind string) {
		if !regexp.MustCompile(`\[` + kind + `[]/]`).MatchString(strings.Join(titles, "\n")) {
			t.Errorf("status.golden has no sample of %s; add one to a golden_test.go, and run: %s", kind, update)
		}
	}

	for _, code := range problem.Codes {
		want(string(code))
	}
	for _, reason := range loss.Reasons {
		want(string(problem.PossibleLoss) + "/" + string(reason))
	}
}
