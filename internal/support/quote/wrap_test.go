package quote_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/support/quote"
)

func TestWrap(t *testing.T) {
	for _, want := range []string{
		"", "it fits, as it is", "one two three four|five", "A sentence.|One, two three", "A: one two three|four five",
		"a_word_that_is_longer_than_a_line|stays", `set|"a text, which stays whole"|too`,
	} {
		if got := strings.Join(quote.Wrap(strings.ReplaceAll(want, "|", " "), 20), "|"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
