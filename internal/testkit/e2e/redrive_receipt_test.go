package e2e_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/repair/redrive"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// dropFirstDeadLetter creates the topic anew with the other dead letters, as if they had arrived after a truncation.
func (s redrivenSite) dropFirstDeadLetter(topic string) {
	s.t.Helper()
	k, ctx := sandbox.SharedKafka(s.t), testContext(s.t)
	var records []*kgo.Record
	from := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}}
	sandbox.Require(s.t, relaytest.Consume(ctx, from, func(m relaytest.Message) error {
		record := &kgo.Record{Topic: topic, Key: m.Key, Value: m.Value}
		for _, h := range m.Headers {
			record.Headers = append(record.Headers, kgo.RecordHeader(h))
		}
		records = append(records, record)
		return nil
	}))
	admin, err := k.Admin()
	sandbox.Require(s.t, err)
	defer admin.Close()
	sandbox.Require(s.t, admin.DeleteTopic(topic))
	sandbox.Eventually(s.t, "the topic is created again", func() bool {
		return k.CreateTopic(ctx, topic, 1, 0, nil) == nil
	})
	client, err := kgo.NewClient(kgo.SeedBrokers(k.Addrs()...))
	sandbox.Require(s.t, err)
	defer client.Close()
	sandbox.Require(s.t, client.ProduceSync(ctx, records[1:]...).FirstErr())
}

func TestRedriveDeletesNoRowWhenTheTopicIsRefilledDuringItsRun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ refilled, later bool }{
		"control": {false, true}, "same run": {true, false}, "later run": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, ctx := newRedrivenSite(t, false, redrivenColumns, redrivenDelete), testContext(t)
			s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000))")
			s.await(redrivenStatuses, "FAILED")
			_, _, topic := s.coordinator()
			args := s.relay.Cmd.Args
			cfg, err := config.Load(config.Options{
				File: args[slices.Index(args, "--config")+1], Sets: []string{"kafka.compression=lz4"},
			})
			sandbox.Require(t, err)
			q, err := redrive.Open(ctx, redrive.Options{
				Kafka: setup.KafkaOptions(cfg), Relay: cfg.Name, Topic: topic,
			})
			sandbox.Require(t, err)
			defer q.Close()
			round := func() {
				_, err := q.Publish(ctx, deadletter.Plan{})
				sandbox.Require(t, err)
			}
			round()
			s.exec("INSERT INTO o (k, v) VALUES ('b', REPEAT('2', 5000)), ('c', REPEAT('3', 5000))")
			s.await(redrivenStatuses, "FAILED FAILED FAILED")
			_, _, err = s.relay.Stop(ctx)
			sandbox.Require(t, err)
			if c.refilled {
				s.dropFirstDeadLetter(topic)
			}
			round() // like one that catches up with the relay
			if c.later {
				s.redrive(0, "dead letters published")
			} else {
				_, err := setup.MarkRedriven(ctx, cfg, q)
				sandbox.Require(t, err)
			}
			if !c.refilled {
				s.expect(redrivenIDs, "none")
			}
			if got := s.values(); !strings.Contains(got, "2") {
				t.Logf("the topic has %s", got)
				s.expect("SELECT COUNT(*) FROM o WHERE id = 2", "1")
			}
		})
	}
}
