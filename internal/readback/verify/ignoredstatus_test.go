//tier:long

package verify_test

import (
	"strings"
	"testing"
)

func TestARuleSettlesAStatusThatMustNeverBeSent(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{
		source: ", mode: poll", rule: defaultRule + ", when_not: {status: [CANCELLED]}, otherwise: ignore",
	})
	s.sql("ALTER TABLE outbox MODIFY status VARCHAR(12) NOT NULL DEFAULT 'PENDING'",
		"INSERT INTO outbox (id, aggregate_id, payload, status) VALUES "+
			"(1, 'a', '1', 'CANCELLED'), (2, 'a', '2', 'PENDING'), (3, 'a', '3', 'RETRY')")
	s.relay()
	s.equal("records", s.contents(s.topic), "a=2")
	s.prints(1, `publishes them: 1 with "RETRY"`, "switch-mode", "binlog")
	s.prints(0, "when_not: {status: [THAT_STATUS]}", "check")

	s.sql("UPDATE outbox SET status = 'PUBLISHED' WHERE id = 3")
	s.verify(1, "1 delivered, 1:ignored, 3:missing")
	if stdout, _ := s.run(0, "check"); strings.Contains(stdout, "neither pending nor finished") {
		t.Errorf("check still warns:\n%s", stdout)
	}
	s.run(0, "switch-mode", "binlog")
	s.rule = strings.Replace(s.rule, "CANCELLED", "CANCELLED, PROCESSING", 1)
	s.prints(1, "which polling changes", "check")
}

//tier:slow
func TestTheAdviceOnARuleThatMarkingChangesWorksInPollMode(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{
		source: ", mode: poll", rule: defaultRule + ", when: {updated_at: [null]}, otherwise: ignore",
	})
	s.insert(1, "a")
	s.relay()
	s.insert(2, "b")
	s.sql("UPDATE outbox SET status = 'PUBLISHED' WHERE id = 2")
	stdout, _ := s.run(6, "verify")
	_, advice, _ := strings.Cut(stdout, "changes when the row is marked; try ")
	advice, _, _ = strings.Cut(advice, "\n")
	s.verify(1, "1 delivered, 2:missing", strings.Fields(advice)...)
}

func TestAColumnGeneratedFromTheStatusDoesNotMakeARowDifferent(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{
		source: ", mode: poll",
		rule:   `topic: $TOPIC, preset: none, key: "{aggregate_id}", value: "{due}", headers: [{name: id, value: "{id}"}]`,
	})
	s.sql("ALTER TABLE outbox ADD pending INT AS (status = 'PENDING'), ADD due INT AS (pending + 1)")
	s.insert(1, "a")
	s.relay()
	s.verify(0, "1 delivered")
}
