package e2e

import "testing"

func TestNameSuffixesDoNotRepeat(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for range 50_000 { // random suffixes would repeat about 70 times
		suffix := nameSuffix()
		if len(suffix) != 6 || seen[suffix] {
			t.Fatalf("after %d suffixes came %q, want six digits that are new", len(seen), suffix)
		}
		seen[suffix] = true
	}
}
