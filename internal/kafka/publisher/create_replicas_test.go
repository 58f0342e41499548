package publisher_test

import (
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
)

// expectCreated publishes to a missing topic without a replication factor, and compares the topic that results.
func expectCreated(t *testing.T, k *sandbox.Kafka, topic string, replicas, minInSync int, more func(*setup)) {
	t.Helper()
	h := start(t, k.Addrs(), func(o *setup) {
		o.CreateTopics = publisher.CreateTopics{Enabled: true, Partitions: 1}
		more(o)
	})
	h.publish(topic, 1, 1)
	h.drain(patience)

	sandbox.Eventually(t, "the topic is replicated as expected", func() bool {
		in, err := publisher.Inspect(t.Context(), publisher.Options{Brokers: k.Addrs()}, []string{topic})
		return err == nil && in.Topics[0].ReplicationFactor == replicas && in.Topics[0].MinInSync == minInSync
	})
}

func TestANewTopicHasOneReplicaOnASingleBroker(t *testing.T) {
	t.Parallel()
	expectCreated(t, sandbox.SharedKafka(t), uniqueTopic(t), 1, 1, func(*setup) {})
}

// The brokers have Kafka's own defaults, and the user has only the ACLs to create and write the topic.
//
//tier:slow
func TestANewTopicHasThreeReplicasWhileABrokerIsDown(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{
		Brokers: 3, Authorizer: true,
		Properties: map[string]string{"default.replication.factor": "1", "min.insync.replicas": "1"},
		Listeners: map[string]sandbox.KafkaListener{
			"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": password}},
		},
	})
	topic := uniqueTopic(t)
	for _, operation := range []sarama.AclOperation{sarama.AclOperationCreate, sarama.AclOperationWrite} {
		sandbox.Require(t, k.Grant(sandbox.ACL{User: "relay", Resource: "topic", Name: topic, Operation: operation}))
	}
	sandbox.Require(t, k.Broker(3).Stop(t.Context()))

	expectCreated(t, k, topic, 3, 2, func(o *setup) {
		o.Brokers = k.ListenerAddrs("LOGIN")
		o.SASL = login("plain", "relay", password)
	})
}
