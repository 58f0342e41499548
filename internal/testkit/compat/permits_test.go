package compat

import (
	"encoding/json"
	"strings"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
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

// A permit for oversized rows stores the size limits that the rows exceeded. A list of more than 100 skipped rows
// stores a trail of the remaining ids, which fix needs to prove that it has found them all.
func TestSizeLimitsAndTrailsSurviveAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	eachDirection(t, ninth, func(t *testing.T, from, to *build) {
		const store = "--set=checkpoint.store=file"
		s := newIncidentSite(t)
		run(t, s.dir, from.binary, "run", "--until-caught-up")
		s.insertCopies(120, `(NULL, 'Placed', '0')`)
		s.insertCopies(3, `('a', 'Strict', JSON_QUOTE(REPEAT('x', 1100000)))`)
		s.sql("UPDATE outbox SET payload = CONCAT(id) WHERE id > 120")

		address, stop := s.start(from)
		s.fix(from, address, 0, s.awaitHaltAt(address, 121))
		stop()

		before := s.loadCheckpoint(store)
		permits, skipped := permitsOf(t, before), before.Skipped.Of(s.name+".outbox")
		if !strings.Contains(permits, `"limits"`) || !strings.Contains(permits, `"until"`) {
			t.Fatalf("no size limit is stored: %s", permits)
		}
		if skipped == nil || skipped.Trail.Sum == 0 {
			t.Fatalf("no trail is stored: %+v", skipped)
		}

		s.insert(`('a', 'Strict', '124')`)
		run(t, s.dir, to.binary, "run", "--until-caught-up")
		after := s.loadCheckpoint(store)
		kittest.Equal(t, permitsOf(t, after), permits)
		kittest.Equal(t, after.Skipped.Of(s.name+".outbox").Trail, skipped.Trail)

		s.sql("UPDATE outbox SET aggregate_id = 'a', payload = CONCAT(id) WHERE aggregate_id IS NULL")
		address, stop = s.start(to)
		defer stop()
		s.fix(to, address, 0, s.awaitProblem(address, problem.RowsSkipped, 1))
		kittest.Equal(t, len(consume(t, s.topic)), 124)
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
