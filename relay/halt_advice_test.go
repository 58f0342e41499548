package relay

import (
	"strings"
	"testing"

	"outbox-relay/router"
)

func TestTheRemedyAvoidsTheFieldThatHasFailed(t *testing.T) {
	t.Parallel()
	for field, want := range map[string]string{
		"key":  "give that rule another key",
		"when": "selects this row by another column",
	} {
		if got := ruleRemedy(&router.Poison{Field: field}); !strings.Contains(got, want) {
			t.Errorf("%s: the remedy is %q, want %q in it", field, got, want)
		}
	}
}
