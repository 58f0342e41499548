//tier:long

package verify_test

import (
	"bytes"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

const sourceHeader = ", headers: [{name: source, value: shop}]"

// repairing returns the flags of a repair of the last hour.
func repairing(more ...string) []string {
	return append([]string{"--since", "1h", "--repair", "--yes"}, more...)
}

func TestARuleChangeRepairsOnlyTheLostRow(t *testing.T) {
	t.Parallel()
	const plain = `, preset: none, key: "{aggregate_id}", value: "{payload}"`
	const tenant = `, headers: [{name: tenant, value: "{updated_at}"}]`
	for name, c := range map[string]struct{ before, migration, after, records string }{
		"header":         {after: sourceHeader, records: "a=1 c=3 b=2"},
		"key and value":  {after: `, key: "k{id}", value: "v{id}"`, records: "a=1 k3=v3 k2=v2"},
		"condition":      {after: ", when_not: {aggregate_id: [a, b]}, otherwise: ignore", records: "a=1 c=3 b=2"},
		"without an id":  {before: plain, after: plain + sourceHeader, records: "a=1 c=3 b=2"},
		"dropped column": {before: tenant, migration: "DROP updated_at", records: "a=1 c=3 b=2"},
		"new column": {
			migration: "ADD tenant INT", after: `, headers: [{name: tenant, value: "{tenant}"}]`, records: "a=1 c=3 b=2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := started(t, setup{rule: defaultRule + c.before})
			s.insertUnlogged(2, "b")
			s.insert(1, "a")
			s.relay()
			if c.migration != "" {
				s.sql("ALTER TABLE outbox " + c.migration)
			}
			s.rule = defaultRule + c.after
			s.insert(3, "c")
			s.relay()
			s.verify(1, "2 delivered, 2:missing", "--from", "table")
			s.verify(0, "2 delivered, 2:missing", repairing()...)
			s.equal("records", s.contents(s.topic), c.records)
		})
	}
}

func TestRowsAreFoundInTheTopicOfTheirTime(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	s.insertUnlogged(2, "b")
	s.insert(1, "a")
	s.relay()
	old := s.topic
	s.topic = s.broker.NewTopic(t, 1, nil)
	s.relay()
	s.prints(0, "tables[0] of an earlier configuration: topic "+old+", key a", "trace", "1")
	s.verify(0, "1 delivered, 2:missing", repairing()...)
	s.equal("the new topic", s.contents(s.topic), "b=2")

	admin, err := sarama.NewClusterAdmin(s.broker.Addrs(), sarama.NewConfig())
	s.must(err)
	defer admin.Close()
	s.must(admin.DeleteTopic(old))
	s.verify(0, "1 delivered, 1:expired", repairing()...)
	s.prints(1, "the row's former topic does not exist", "verify", "--strict")
}

func TestAWaitingRowStaysInFlightWhenItsRuleIsEdited(t *testing.T) {
	t.Parallel()
	s := started(t, setup{rule: `topic: "$TOPIC{aggregate_id}"`})
	defer sandbox.RunDaemon(s, s.command("run")).Stop(s.Context())
	s.insert(1, "typo")
	sandbox.Eventually(t, "the checkpoint lists the stalled topic", func() bool {
		stored, _ := os.ReadFile(s.checkpointPath())
		return bytes.Contains(stored, []byte(`"`+s.topic+`typo"`))
	})
	waiting := "in flight: the row is waiting for topic " + s.topic + "typo, which does not exist"
	s.prints(1, waiting, "trace", "1")

	// Only the commands see the new rule, because the relay is not reloaded.
	s.rule = defaultRule
	s.prints(1, waiting, "trace", "1")
	s.verify(0, "0 delivered, 1:in_flight")
	s.verify(0, "0 delivered, 1:in_flight", "--strict")
	s.verify(0, "0 delivered, 1:in_flight", repairing()...)
	s.equal("the new topic", s.contents(s.topic), "")
}

func TestARowThatEarlierRulesIgnoredIsNotMissing(t *testing.T) {
	t.Parallel()
	s := started(t, setup{rule: defaultRule + ", when_not: {aggregate_id: [a]}, otherwise: ignore"})
	s.insert(1, "a")
	s.insert(2, "b")
	s.relay()
	s.rule = defaultRule
	s.relay()
	s.insertUnlogged(3, "a")
	s.verify(1, "1 delivered, 1:ignored, 3:missing", "--from=table")
	s.verify(1, "1 delivered, 1:ignored, 3:missing", "--since=1h")
}

func TestRowsFromBeforeTheFirstStartAreRepairedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	const old = "INSERT INTO outbox (id, aggregate_id, payload, status, created_at) " +
		"VALUES (%d, 'old', '%[1]d', 'PUBLISHED', NOW(6) - INTERVAL 10 MINUTE)"
	for name, c := range map[string]struct{ source, migration string }{
		"binlog":         {},
		"poll":           {source: ", mode: poll"},
		"without a time": {migration: "RENAME COLUMN created_at TO other"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, setup{source: c.source})
			s.sql(fmt.Sprintf(old, 1))
			s.relay()
			s.unlogged(fmt.Sprintf(old, 2)) // it only looks as old
			if c.migration != "" {
				s.sql("ALTER TABLE outbox " + c.migration)
			}
			s.editCheckpoint(func(c *checkpoint.Checkpoint) {
				c.Losses = c.Losses.Add(loss.Loss{Reason: loss.StartLatest}, time.Now())
			})
			s.verify(1, "0 delivered, 1:missing, 2:missing", "--from", "table")
			s.editCheckpoint(func(c *checkpoint.Checkpoint) { c.Losses = nil })
			s.verify(1, "0 delivered, 1:before_start, 2:missing")
			s.verify(0, "0 delivered, 1:before_start, 2:missing", "--where", "id > 0", "--repair", "--yes")
			s.verify(0, "1 delivered, 1:missing", "--where", "id > 0", "--repair", "--yes", "--strict")
			s.equal("records", s.contents(s.topic), "old=2 old=1")
		})
	}
}

func TestARecreatedKeyColumnMakesNoRowDifferent(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	s.insert(1, "a")
	s.relay()
	s.sql("ALTER TABLE outbox DROP aggregate_id", "ALTER TABLE outbox ADD aggregate_id VARCHAR(99) NOT NULL")
	s.verify(0, "1 delivered", "--from", "table")
	s.sql("ALTER TABLE outbox ADD idempotency_key VARCHAR(20) DEFAULT 'none'")
	s.verify(0, "1 delivered", "--since", "1h")
}

func TestRowsFromBeforeAnUpgradeAreRepairedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	s := started(t, setup{rule: defaultRule + ", when_not: {aggregate_id: [b]}, otherwise: ignore"})
	s.insert(1, "a")
	s.insert(2, "b")
	s.relay()
	s.editCheckpoint(func(c *checkpoint.Checkpoint) { c.RuleHistory = "" })
	s.rule = defaultRule + sourceHeader
	s.relay()
	s.verify(6, "1 delivered, 2:before_history", repairing()...)
	s.equal("records", s.contents(s.topic), "a=1")
	s.verify(0, "1 delivered, 2:missing", repairing("--strict")...)
	s.equal("records", s.contents(s.topic), "a=1 b=2")
}

func TestATooLargeRowThatThePolicySkippedIsNotMissing(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{rule: defaultRule + ", poison: {policy: skip}"})
	s.topic = s.broker.NewTopic(t, 1, map[string]string{"max.message.bytes": "1000"})
	s.relay()
	const large = "INSERT INTO outbox (id, aggregate_id, payload) " +
		"VALUES (%d, 'a', JSON_QUOTE(TO_BASE64(RANDOM_BYTES(1024))))"
	s.sql(fmt.Sprintf(large, 1))
	s.insertUnlogged(2, "small")
	s.relay()
	s.verify(1, "0 delivered, 1:skipped, 2:missing", "--from=table")
	s.rule = defaultRule
	s.relay()
	s.unlogged(fmt.Sprintf(large, 3))
	s.verify(1, "0 delivered, 1:skipped, 2:missing, 3:missing", "--from=table")
}
