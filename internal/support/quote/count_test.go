package quote_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/support/quote"
)

func TestListCountsTheNamesBeyondItsLimit(t *testing.T) {
	for names, want := range map[string]string{
		"": "", "a": "a", "a b": "a, b", "a b c": "a, b and 1 more", "a b c d e": "a, b and 3 more",
	} {
		if got := quote.List(strings.Fields(names), 2); got != want {
			t.Errorf("%q: got %q, want %q", names, got, want)
		}
	}
}
