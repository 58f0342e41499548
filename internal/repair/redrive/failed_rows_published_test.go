package redrive

import "testing"

func TestEachEqualRowNeedsAPublishedDeadLetter(t *testing.T) {
	sent := func(position string) deadLetter { return deadLetter{position: position, published: true} }
	for name, c := range map[string]struct {
		equal []deadLetter
		rows  int
		want  bool
	}{
		"no dead letter":           {nil, 1, false},
		"one for each":             {[]deadLetter{sent("a"), sent("b")}, 2, true},
		"more than rows":           {[]deadLetter{sent("a"), sent("b")}, 1, true},
		"two copies of one":        {[]deadLetter{sent("a"), sent("a")}, 2, false},
		"an equal one is pending":  {[]deadLetter{sent("a"), {position: "b"}}, 1, false},
		"only passed by the group": {[]deadLetter{{position: "a", redrivenByOffset: true}}, 1, false},
		"it has failed again":      {[]deadLetter{sent("a"), {position: "a"}}, 1, false},
		"its latest is published":  {[]deadLetter{{position: "a"}, sent("a")}, 1, true},
	} {
		if got := allRowsArePublished(c.equal, c.rows); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
