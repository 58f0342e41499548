package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// exceedSample inserts 400 small rows, of which a pass reads only the first whole.
func (s *auditSite) exceedSample() {
	s.exec(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 400)
SELECT 'order', n, 'Small', '{}', UUID() FROM numbers`)
}

// The faulty rows come after the sample, and have a topic of their own.
func TestTheAuditNamesEveryFaultWhileItSamples(t *testing.T) {
	t.Parallel()
	for name, alter := range map[string]string{"along ids": "", "along times": randomIDs + ", ADD KEY (created_at)"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newAuditSite(t, e2e.SiteOptions{}, false)
			if alter != "" {
				s.exec(alter)
			}
			s.run()
			s.add("order", "first")
			s.expectVerified(1)
			stop(t, s.relay)

			s.exceedSample()
			s.add("order", "skimmed", "updated")
			s.exec("UPDATE orders_outbox SET aggregate_id = 'other' WHERE aggregate_id = 'updated'")
			s.run()
			st := s.awaitAudit("has checked them", func(a *status.Audit) bool { return a.Checked > 1 })
			if a := st.Audit; a.Checked != 403 || a.Missing+a.Unknown > 0 || !a.Sampling {
				t.Fatalf("the audit says %+v", a)
			}
			stop(t, s.relay)

			s.exceedSample()
			s.addUnlogged("unlogged")
			s.add("payment", "lost", "changed")
			s.run(auditWaits)
			waitRelayed(t, s.Site, s.relay)
			stop(t, s.relay)
			s.keepOnlyChanged(s.Topics()[1])
			s.run()
			st = s.awaitAudit("has checked them", func(a *status.Audit) bool { return a.Checked > 403 })
			if a := st.Audit; a.Checked != 806 || a.Missing+a.Unknown != 3 || !a.Sampling {
				t.Errorf("the audit says %+v", a)
			}
			named := fmt.Sprint(onlyLoss(t, s.relay, loss.Audit).Problem().Line(), st.Warnings)
			for _, key := range []string{"unlogged", "lost", "changed"} {
				if !strings.Contains(named, s.idOf(key)) {
					t.Errorf("the row %s, with id %s, is not named: %s", key, s.idOf(key), named)
				}
			}
		})
	}
}

// keepOnlyChanged replaces the records of a topic by that of the key "changed", with another value.
func (s *auditSite) keepOnlyChanged(topic string) {
	changed := &sarama.ProducerMessage{
		Topic: topic, Key: sarama.StringEncoder("changed"), Value: sarama.StringEncoder("{}"),
	}
	sandbox.Require(s.t, s.Consume(s.t.Context(), func(m relaytest.Message) error {
		for _, h := range m.Headers {
			if string(m.Key) == "changed" {
				changed.Headers = append(changed.Headers, sarama.RecordHeader{Key: []byte(h.Key), Value: []byte(string(h.Value))})
			}
		}
		return nil
	}))
	withKafkaAdmin(s.t, s.kafka, func(admin sarama.ClusterAdmin) error {
		return admin.DeleteRecords(topic, map[int32]int64{0: sarama.OffsetNewest})
	})
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	producer, err := sarama.NewSyncProducer(s.kafka.Addrs(), config)
	sandbox.Require(s.t, err)
	defer producer.Close()
	_, _, err = producer.SendMessage(changed)
	sandbox.Require(s.t, err)
}
