//tier:long

package e2e_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAPlannedMoveToAnotherKafkaIsQuiet(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newAuditSite(t, e2e.SiteOptions{}, polls)
		next, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, s.Topics()...))
		sandbox.Require(t, err)
		t.Cleanup(next.Close)
		s.options.RuleConfig = cleanupRule(t, polls)
		s.run(auditWaits)
		s.add("order", "unaudited")
		s.awaitStored("orders_outbox")
		brokers := "--set=kafka.brokers=" + next.ListenAddrs()[0]
		move := []string{"checkpoint", "move", brokers, "--from=kafka.brokers=" + s.kafka.Addrs()[0]}
		commandSays(t, s.relay, 1, "stop it first", move...)
		stop(t, s.relay)

		s.addUnlogged("lost")
		if !s.rowsWait() {
			s.exec("SET sql_log_bin = 0; UPDATE orders_outbox SET status = 'PUBLISHED' WHERE id = 2")
		}
		s.add("order", "waiting")
		commandSays(t, s.relay, 1, "orders_outbox id 2 is missing in the old cluster", move...)
		s.command(s.relay, "verify", "--from=table", "--where=id = 2", "--repair", "--yes")
		commandSays(t, s.relay, 0, "earlier rows stay in cluster", move...)
		commandSays(t, s.relay, 1, "not of the old cluster", move...)

		s.run(brokers)
		s.awaitStored("orders_outbox")
		s.expectVerified(1)
		if losses := s.audited().PossibleLosses; len(losses) > 0 {
			t.Errorf("possible losses: %+v", losses)
		}
		commandSays(t, s.relay, 0, "2 rows are from before", "verify", "--from=table", brokers)
		s.exec("DELETE FROM orders_outbox WHERE id = 2") // neither the binlog nor the new cluster shows that it was sent
		s.endDelay("orders_outbox")

		s.exec("SET sql_log_bin = 0; BEGIN; " + e2e.InsertStatement(goodRow("lost later")) +
			"; UPDATE orders_outbox SET status = 'PUBLISHED' WHERE id = 4; COMMIT")
		s.expectFound(1, 0)
	})
}

func TestAPlannedMoveToAnotherStoreKeepsTheAuditAndTheRules(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newAuditSite(t, e2e.SiteOptions{}, polls)
		s.options.RuleConfig = cleanupRule(t, polls)
		s.run(auditWaits)
		s.add("order", "unaudited")
		s.awaitStored("orders_outbox")
		stop(t, s.relay)
		const from, to = "--from=checkpoint.store=file", "--set=checkpoint.store=kafka"
		commandSays(t, s.relay, 64, "needs the old settings", "checkpoint", "move")
		commandSays(t, s.relay, 1, "change yours first", "checkpoint", "move", from)
		commandSays(t, s.relay, 0, "is copied to topic", "checkpoint", "move", from, to)
		commandSays(t, s.relay, 1, "already has a newer checkpoint", "checkpoint", "move", from, to)
		s.run(to, "--set=tables.0.key=other-{aggregate_id}")
		s.expectVerified(1)
		s.endDelay("orders_outbox")
	})
}
