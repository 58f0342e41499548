//tier:long

package e2e_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// The model in internal/readback/verify/life_test.go has the variants of these incidents.

// newParkingSite has a topic that takes 3,000 bytes, and a dead-letter topic that takes 6,000.
func newParkingSite(t *testing.T) fixSite {
	t.Helper()
	dead := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"max.message.bytes": "6000"})
	s := newFixSite(t, e2e.SiteOptions{}, false, marks+", poison: {policy: dead_letter, park_keys: true, topic: "+dead+"}")
	setLimit(t, s.kafka, s.topic, 3000)
	s.exec("ALTER TABLE plain_1 MODIFY v TEXT")
	return s
}

// largeRow is refused by its topic. Its value begins with a letter.
func largeRow(letter string) string { return fmt.Sprintf(plainRow, 1, letter+noise[:4500]) }

// awaitLetters returns the id of their problem.
func (s fixSite) awaitLetters(n int) string {
	s.t.Helper()
	s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'FAILED'", strconv.Itoa(n))
	s.audited()
	return s.listed(problem.DeadLetters).ID
}

// expectFates compares the last word of each line of dead-letter list.
func (s fixSite) expectFates(want string) {
	s.t.Helper()
	out, err := s.relay.Command(testContext(s.t), "dead-letter", "list", "--all")
	sandbox.Require(s.t, err)
	var got []string
	for line := range strings.Lines(out.Stdout) {
		got = append(got, strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]))
	}
	if strings.Join(got, " ") != "STATE "+want {
		s.t.Errorf("want %s: %+v", want, out)
	}
}

func TestGivingUpADeadLetterKeepsTheSoundRowsOfItsKey(t *testing.T) {
	t.Parallel()
	s := newParkingSite(t)
	s.exec(largeRow("b") + rowsOf("c") + largeRow("d") + rowsOf("e"))
	id := s.awaitLetters(4)
	steps := s.listed(problem.DeadLetters).Steps.Shown()
	s.fix(0, "is resolved", id, "--yes", "--give-up")
	s.expectEnd("ace")
	if last := steps[len(steps)-1].Command; !strings.Contains(last, "fix "+id+" --give-up") {
		t.Errorf("the last step of status was %s", last)
	}
	s.expectFates("discarded again discarded again")

	s.exec("UPDATE plain_1 SET v = 'b' WHERE id = 3")
	expectCommand(t, s.relay, 0, "published: 1", "replay", "--ids", "3", "--yes")
	s.expectFates("repaired again discarded again")
	s.await("SELECT status FROM plain_1 WHERE id = 3", "PUBLISHED")
}

func TestFixPublishesARefusedDeadLetterThatWasMadeSmaller(t *testing.T) {
	t.Parallel()
	s := newParkingSite(t)
	s.exec(largeRow("b") + rowsOf("c") + largeRow("d"))
	id := s.awaitLetters(3)
	s.exec("UPDATE plain_1 SET v = LEFT(v, 1)")
	s.fix(0, "is resolved", id, "--yes")
	s.expectValues("abcd")
	s.expectFates("repaired again repaired")
}

func TestARepairedDeadLetterIsLostWithItsTopic(t *testing.T) {
	t.Parallel()
	s := newParkingSite(t)
	s.exec(fmt.Sprintf(plainRow, 1, noise[:12000])) // its correction keeps the topic and key of its dead letter
	id := s.awaitLetters(1)
	s.exec("UPDATE plain_1 SET v = 'b' WHERE id = 3")
	s.fix(0, "is resolved", id, "--yes")

	s.recreateTopic()
	s.exec(rowsOf("c"))
	s.listed(problem.PossibleLoss)
	s.await("SELECT status FROM plain_1 WHERE v = 'c'", "PUBLISHED")
	// The server's binlog may be too young to close the loss.
	out, err := s.relay.Command(testContext(t), "fix", "--yes")
	sandbox.Require(t, err)
	s.expectValues("cab")
	if !strings.Contains(out.Stdout, "erased") {
		t.Errorf("the plan does not say that erased values return: %s", out.Stdout)
	}
}

func TestEveryCommandCallsARepairedAndDeletedRowDelivered(t *testing.T) {
	t.Parallel()
	s := newParkingSite(t)
	s.exec(addPoison)
	id := s.awaitLetters(1)
	s.exec(correct)
	s.fix(0, "is resolved", id, "--yes")

	s.exec("DELETE FROM plain_1")
	s.expectFates("repaired")
	expectCommand(t, s.relay, 0, `"status":"delivered"`, "trace", "3", "--json")
	expectCommand(t, s.relay, 0, `"delivered":2`, "verify", "--ids", "2,3", "--json")
}

func TestFixFindsTheRowOfACloudEvent(t *testing.T) {
	t.Parallel()
	s := newParkingSite(t)
	s.restartWith(idHeader, "")
	s.restartWith("preset: none", `preset: cloudevents, cloudevents: {type: made, subject: "{v}"}`)
	s.exec(addPoison)
	id := s.awaitLetters(1)
	s.exec(correct)
	s.fix(0, "is resolved", id, "--yes")
	s.expectEnd("ab")
}

func TestRedriveLetsNoParkedRowOvertake(t *testing.T) {
	t.Parallel()
	s := newParkingSite(t)
	s.exec(fmt.Sprintf(plainRow, 1, noise[:12000]) + rowsOf("c"))
	s.awaitLetters(2)
	expectCommand(t, s.relay, 1, "1 cannot be published", "dead-letter", "redrive")
	s.expectValues("a")

	expectCommand(t, s.relay, 0, "", "dead-letter", "discard", "0:0")
	expectCommand(t, s.relay, 0, "", "dead-letter", "redrive")
	s.expectEnd("ac")
}

func TestAParkedKeyKeepsItsOrderThroughManyDeadLetters(t *testing.T) {
	t.Parallel()
	const rows = 1200
	s := newParkingSite(t)
	s.exec("ALTER TABLE plain_1 ADD h JSON; ALTER TABLE plain_2 ADD h JSON")
	s.restartWith("headers: [", `headers: [{name: "*", value: "{h}"}, `)

	want, values := []string{"a"}, []string(nil)
	for n := range rows {
		value, headers := strconv.Itoa(n), []string{"[1]", "{}"}[n%2]
		if n == 701 { // in a batch that is sent at once
			value = noise[:4500]
		} else {
			want = append(want, value)
		}
		values = append(values, fmt.Sprintf("('k', '%s', '%s')", value, headers))
	}
	s.exec("INSERT INTO plain_1 (k, v, h) VALUES " + strings.Join(values, ","))
	id := s.awaitLetters(rows)

	s.exec("UPDATE plain_1 SET h = '{}' WHERE h IS NOT NULL")
	s.fix(0, "is resolved", id, "--yes", "--give-up")
	if got := s.values(); !slices.Equal(got, want) {
		t.Errorf("Kafka has %.5s", got)
	}
	s.await("SELECT COUNT(*) FROM plain_1 WHERE status <> 'PUBLISHED'", "1")
	waitStatus(t, s.relay, "the key is released", func(st status.Status) bool { return st.Sink.ParkedKeys == 0 })
}

func TestFixNamesASmallerRowWhoseDeadLetterFitsAfterAll(t *testing.T) {
	t.Parallel()
	s := newParkingSite(t)
	s.exec(largeRow("b") + largeRow("c"))
	id := s.awaitLetters(2)
	s.exec("UPDATE plain_1 SET v = 'b' WHERE id = 3")
	setLimit(t, s.kafka, s.topic, 1<<20)
	s.fix(0, "--ids 3 --from table --strict --repair", id, "--yes")
}
