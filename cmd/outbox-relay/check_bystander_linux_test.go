package main

import (
	"context"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"outbox-relay/internal/testkit/sandbox"
)

// bystander is another team's producer and consumer. They stay connected to the listener TEAMS.
type bystander struct {
	t      *testing.T
	client *kgo.Client
}

// bystanderTopics are an unrelated topic, and one with the relay's prefix.
var bystanderTopics = []string{"invoices", "outbox.event.invoice"}

var teamsListener = sandbox.KafkaListener{
	Mechanisms: []string{"PLAIN"},
	Users:      map[string]string{"billing": "billing", "relay": "relay", "admin": "admin"},
}

// startBystander gives it ACLs only if the cluster is not open to all.
func startBystander(t *testing.T, k *sandbox.Kafka, open bool) *bystander {
	t.Helper()
	acls := []sandbox.ACL{{User: "billing", Resource: "group", Name: "billing", Operation: sarama.AclOperationRead}}
	for _, topic := range bystanderTopics {
		sandbox.Require(t, k.CreateTopic(t.Context(), topic, 1, 0, nil))
		acls = append(acls, sandbox.ACL{User: "billing", Resource: "topic", Name: topic, Operation: sarama.AclOperationAll})
	}
	if !open {
		sandbox.Require(t, k.Grant(acls...))
	}

	client, err := kgo.NewClient(kgo.SeedBrokers(k.ListenerAddrs("TEAMS")...),
		kgo.SASL(plain.Auth{User: "billing", Pass: "billing"}.AsMechanism()), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics(bystanderTopics...), kgo.DisableAutoCommit())
	sandbox.Require(t, err)
	t.Cleanup(client.Close)

	b := &bystander{t, client}
	b.wantUnharmed()
	return b
}

// wantUnharmed sends, receives and commits a record in each topic. Errors of the consumer since the last call show too.
func (b *bystander) wantUnharmed() {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), 2*time.Minute)
	defer cancel()

	for _, topic := range bystanderTopics {
		if err := b.client.ProduceSync(ctx, &kgo.Record{Topic: topic}).FirstErr(); err != nil {
			b.t.Fatalf("another team cannot write to %s: %v", topic, err)
		}

		var fetched kgo.Fetches
		for fetched.Empty() {
			fetched = b.client.PollFetches(ctx)
			if err := fetched.Err(); err != nil {
				b.t.Fatalf("another team cannot read %s: %v", topic, err)
			}
		}
		if err := b.client.CommitRecords(ctx, fetched.Records()...); err != nil {
			b.t.Fatalf("another team cannot commit: %v", err)
		}
	}
}
