package compat

import (
	"encoding/json"
	"strings"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

// The rule history has the range in which fix replaced or dropped rows. Without it, verify calls their INSERTs missing.
func TestAPermitSurvivesAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	eachDirectionAndStore(t, eighth, func(t *testing.T, from, to *build, store string) {
		s := newSite(t)
		run(t, s.dir, from.binary, "run", "--until-caught-up", store)
		s.insert(`(NULL, 'Strict', '1'), (NULL, 'Strict', '2'), (NULL, 'Strict', '3')`)
		s.sql("UPDATE outbox SET aggregate_id = 'a'")

		address, stop := s.start(from, store)
		sandbox.Eventually(t, "the halt", func() bool {
			_, status := request(t, "GET", address, "/status")
			return strings.Contains(status, "null_key")
		})
		run(t, s.dir, from.binary, "fix", "--yes", "--set=http.address="+address, store)
		stop()
		before := permitsOf(t, s.loadCheckpoint(store))

		s.insert(`('a', 'Strict', '4')`)
		run(t, s.dir, to.binary, "run", "--until-caught-up", store)
		kittest.Equal(t, permitsOf(t, s.loadCheckpoint(store)), before)
		run(t, s.dir, to.binary, "verify", store)
		s.wantRecords("a=1 a=2 a=3 a=4")
	})
}

func permitsOf(t *testing.T, c *checkpoint.Checkpoint) string {
	t.Helper()
	history := rulehistory.Decode(c.RuleHistory)
	if history == nil || len(history.Permits) == 0 {
		t.Fatalf("no permit is stored: %+v", history)
	}
	text, err := json.Marshal(history.Permits)
	must(t, err)
	return string(text)
}
