package problem

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestTheTableHasEachCodeOnce(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("codes.go")
	if err != nil {
		t.Fatal(err)
	}

	var declared []Code
	for _, match := range regexp.MustCompile(`Code = "(\w+)"`).FindAllSubmatch(source, -1) {
		declared = append(declared, Code(match[1]))
	}
	slices.Sort(declared)
	if rows := slices.Sorted(slices.Values(Codes)); !slices.Equal(rows, declared) {
		t.Errorf("the table has %v, want %v", rows, declared)
	}
}

func TestEveryProblemShowsAStep(t *testing.T) {
	t.Parallel()
	for _, code := range append(Codes, "of_a_newer_relay") {
		for _, reason := range []string{"", "not_covered"} {
			listed := List("relay", []Problem{{Code: code, Reason: reason}})[0]
			for _, p := range []Problem{listed, listed.WithFix(strings.Clone)} {
				if shown := p.Steps.Shown(); len(shown) != 1 || shown[0].Text == "" || shown[0].Kind != Fix {
					t.Errorf("%s shows %+v", code, shown)
				}
			}
		}

		own := Hint("do this")
		if got := List("relay", []Problem{{Code: code, Steps: own}})[0].Steps; !slices.Equal(got, own) {
			t.Errorf("%s with a step of its own has %+v", code, got)
		}
	}
}

func TestNoAdviceLosesAnOnlyCopy(t *testing.T) {
	t.Parallel()
	restarts := regexp.MustCompile(`and (restart|reload)`)
	for _, code := range Codes {
		for _, p := range List("relay", []Problem{{Code: code}, {Code: OnlyCopy}}) {
			steps := p.WithFix(strings.Clone).Steps
			if len(steps) != 1 || steps[0].Restarts || restarts.MatchString(steps[0].Text) {
				t.Errorf("%s has the steps %+v", p.Code, steps)
			}
		}
	}
}
