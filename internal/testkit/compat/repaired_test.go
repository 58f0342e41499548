package compat

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestNoUpgradeOrRollbackPublishesARepairedDeadLetter(t *testing.T) {
	t.Parallel()
	t.Run("current to "+seventh.name, func(t *testing.T) {
		t.Parallel()
		need(t, seventh)
		testRepairedDeadLetters(t, current, seventh)
	})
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
	if to.atLeast(eighth) && strings.Count(listed, `"repaired":true`) != 2 {
		t.Errorf("they are not repaired: %s", listed)
	}
}
