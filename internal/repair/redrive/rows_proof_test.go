package redrive

import "testing"

func TestEachEqualRowNeedsAPublishedDeadLetter(t *testing.T) {
	sent := func(position string) letter { return letter{position: position, published: true} }
	for name, c := range map[string]struct {
		equal []letter
		rows  int
		want  bool
	}{
		"no dead letter":           {nil, 1, false},
		"one for each":             {[]letter{sent("a"), sent("b")}, 2, true},
		"more than rows":           {[]letter{sent("a"), sent("b")}, 1, true},
		"two copies of one":        {[]letter{sent("a"), sent("a")}, 2, false},
		"an equal one is pending":  {[]letter{sent("a"), {position: "b"}}, 1, false},
		"only passed by the group": {[]letter{{position: "a", passed: true}}, 1, false},
		"it has failed again":      {[]letter{sent("a"), {position: "a"}}, 1, false},
		"its latest is published":  {[]letter{{position: "a"}, sent("a")}, 1, true},
	} {
		if got := prove(c.equal, c.rows); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
