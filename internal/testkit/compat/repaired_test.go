package compat

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

func TestNoUpgradeOrRollbackPublishesARepairedDeadLetter(t *testing.T) {
	t.Parallel()
	eachDirection(t, eighth, testRepairedDeadLetters)
}

// One row has no complete record. The other has one that is refused, and that the next build is able to send.
func testRepairedDeadLetters(t *testing.T, from, to *build) {
	s := newSite(t)
	s.topic = sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"max.message.bytes": "2000"})
	topic, plain := "--set=tables[0].topic="+s.topic, "--set=kafka.compression=none"

	s.insert(`(NULL, 'Placed', '1'), ('b', 'Placed', JSON_QUOTE(REPEAT('x', 5000)))`)
	run(t, s.dir, from.binary, "run", "--until-caught-up", topic, plain)
	s.sql("UPDATE outbox SET aggregate_id = 'a', payload = CAST(id AS JSON)")

	address, stop := s.start(from, topic, plain)
	sandbox.Eventually(t, "the count of dead letters", func() bool {
		code, _ := request(t, "GET", address, "/readyz")
		_, status := request(t, "GET", address, "/status")
		return code == 200 && strings.Contains(status, "2 rows are dead letters")
	})
	run(t, s.dir, from.binary, "fix", "--yes", "--set=http.address="+address, topic, plain)
	stop()

	run(t, s.dir, to.binary, "dead-letter", "redrive", topic, "--set=kafka.compression=lz4")
	if got := consume(t, s.topic); len(got) != 2 || len(got[0].Value)+len(got[1].Value) != 2 {
		t.Errorf("Kafka has %d records, want the two corrected ones", len(got))
	}
	listed := run(t, s.dir, to.binary, "dead-letter", "list", "--all", "--json")
	if strings.Count(listed, `"discarded":true`) != 2 {
		t.Errorf("they have not ended: %s", listed)
	}
	if strings.Count(listed, `"repaired":true`) != 2 {
		t.Errorf("they are not repaired: %s", listed)
	}
}

// Each row is too large for its topic, so its dead letter has a complete record. The first row is never corrected.
func TestARollbackReadsThousandsOfRepairsBehindAPendingDeadLetter(t *testing.T) {
	t.Parallel()
	need(t, latest)
	const repaired, exitOpen = 2000, 7
	s := newSite(t)
	s.topic = sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"max.message.bytes": "2000"})
	topic := "--set=tables[0].topic=" + s.topic

	s.insert(`('pending', 'Placed', JSON_QUOTE(REPEAT('x', 2500)))`)
	s.insertCopies(repaired, `('a', 'Placed', JSON_QUOTE(REPEAT('x', 2500)))`)
	run(t, s.dir, current.binary, "run", "--until-caught-up", topic)
	s.sql("UPDATE outbox SET payload = CAST(id AS JSON) WHERE aggregate_id = 'a'")

	address, stop := s.start(current, topic)
	s.awaitStatus(address, "the count of dead letters", func(status status.Status) bool {
		return slices.ContainsFunc(status.Problems, func(p problem.Problem) bool { return p.Covers(problem.DeadLetters) })
	})
	s.fix(current, address, exitOpen, topic)
	stop()
	kittest.Equal(t, len(consume(t, s.topic)), repaired)

	listed := run(t, s.dir, latest.binary, "dead-letter", "list", "--all", "--json")
	kittest.Equal(t, strings.Count(listed, "\n"), 1+repaired)
	kittest.Equal(t, strings.Count(listed, `"repaired":true`), repaired)

	// With compression, the release could publish every dead letter that it took for pending.
	run(t, s.dir, latest.binary, "dead-letter", "redrive", topic, "--set=kafka.compression=lz4")
	kittest.Equal(t, len(consume(t, s.topic)), repaired+1)
}
