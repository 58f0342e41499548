package e2e_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// The other tests of a lost cluster leave that cluster running, so that they can read its records. Here it is really
// down. The relay is then not ready, and has a row that it cannot publish.
//
//tier:slow
func TestAMoveWorksWhileTheOldClusterIsDown(t *testing.T) {
	t.Parallel()
	next := sandbox.RunKafka(t, sandbox.KafkaOptions{})
	for store, o := range moveStores {
		t.Run(store, func(t *testing.T) {
			o.Kafka, o.Config = sandbox.RunKafka(t, sandbox.KafkaOptions{}), moveAudit
			m := prepareMoveOperator(t, o)
			m.createTopics(next)
			m.names = []string{"new-kafka:9092", next.Addrs()[0], "1 minute", "1 second"}
			m.start()
			m.await("a first pass", func() bool { a := m.status().Audit; return a != nil && a.Verified })

			insert := func(key string) {
				sandbox.Require(t, m.Insert(testContext(t), e2e.Row{Kind: "order", Key: key}))
			}
			insert("read")
			m.awaitAuditBeyond(time.Now().Add(time.Second))
			m.stopConsumers()
			insert("unread")
			m.awaitAuditBeyond(time.Now())

			sandbox.Require(t, o.Kafka.Kill())
			insert("waiting")
			m.await("the relay has noticed the outage", func() bool { s := m.status(); return s.Name != "" && !s.Ready })

			// With its checkpoint in Kafka, the relay cannot save and exits with 1. systemctl stop still succeeds.
			m.steps["systemctl stop"] = func() { sandbox.Require(t, m.relay.Stop(testContext(t))) }
			m.steps["# Set kafka.brokers to the new"] = func() { m.useBrokers(next.Addrs()[0]) }
			m.steps["# Dismiss the possible loss"] = m.dismissMove
			m.follow(moveLost, 0)
			m.stop()
			m.run(0, "outbox-relay run --until-caught-up")

			keys := slices.Compact(slices.Sorted(strings.FieldsSeq(m.keysIn(next.Addrs()))))
			if want := []string{"unread", "waiting"}; !slices.Equal(keys, want) {
				t.Errorf("the new cluster has the keys %q, want %q", keys, want)
			}
		})
	}
}
