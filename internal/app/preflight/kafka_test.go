package preflight_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestATopicWithFewerReplicasThanItsMinimumDoesNotKeepAStandbyUnready(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, map[string]string{"min.insync.replicas": "2"})

	for _, ruleTopic := range []string{topic, topic[:len(topic)-1] + "{event_type}"} {
		o := options(t, router.Rule{Table: "app.a", Topic: ruleTopic})
		o.Kafka = publisher.Options{Brokers: k.Addrs()}
		r := run(t, o)

		expect(t, r, "kafka", "topic "+topic, preflight.Warning, "min.insync.replicas=1")
		for _, item := range r.Items {
			if item.Area == "kafka" && item.State == preflight.Failed {
				t.Errorf("with the topic %s: %+v", ruleTopic, item)
			}
		}
	}
}

func TestTopicsOfTheRules(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	at := k.Addrs()[0]
	ordinary := k.NewTopic(t, 3, nil)
	small := k.NewTopic(t, 1, map[string]string{"max.message.bytes": "2000"})
	compacted := k.NewTopic(t, 1, map[string]string{"cleanup.policy": "compact"})
	tooFewReplicas := k.NewTopic(t, 1, map[string]string{"min.insync.replicas": "2"})
	pattern := k.NewTopic(t, 1, nil)
	o := options(t,
		router.Rule{Table: "app.a", Topic: ordinary}, router.Rule{Table: "app.b", Topic: small},
		router.Rule{Table: "app.c", Topic: compacted},
		router.Rule{Table: "app.d", Topic: tooFewReplicas}, router.Rule{Table: "app.e", Topic: "missing-topic"},
		router.Rule{Table: "app.f", Topic: pattern[:len(pattern)-4] + "{event_type}"},
		router.Rule{Table: "app.g", Topic: "none-of-{event_type}"})
	o.Kafka = publisher.Options{Brokers: []string{at, nothingListens}}
	o.DeadLetterTopics = []string{"missing-letters"}
	r := run(t, o)
	expect(t, r, "kafka", "topic missing-letters", preflight.Failed, "--config max.message.bytes=8388608")
	expect(t, r, "kafka", "brokers", preflight.OK, "1 broker is reachable")
	expect(t, r, "kafka", "broker "+nothingListens, preflight.Warning, "nothing listens")
	expect(t, r, "kafka", "producer id", preflight.OK)
	expect(t, r, "kafka", "topic "+ordinary, preflight.Warning,
		"3 partitions, replication factor 1, min.insync.replicas 1")
	expect(t, r, "kafka", "topic "+small, preflight.Warning,
		"up to 2.0 KiB (max.message.bytes), but limits.row allows rows up to 16.0 MiB",
		"kafka-configs.sh", "max.message.bytes=1048588")
	expect(t, r, "kafka", "topic "+compacted, preflight.Warning, "the topic is compacted", "cleanup.policy=delete")
	expect(t, r, "kafka", "topic "+tooFewReplicas, preflight.Warning, "older than Kafka 3.7", "min.insync.replicas=1")
	expect(t, r, "kafka", "topic missing-topic", preflight.Failed, "does not exist",
		"kafka-topics.sh --bootstrap-server "+at+","+nothingListens+
			" --create --topic missing-topic --partitions 6 --replication-factor 1")
	expect(t, r, "kafka", "topics "+pattern[:len(pattern)-4]+"{event_type}", preflight.OK,
		"1 topic of the cluster matches")
	expect(t, r, "kafka", "topic "+pattern, preflight.Warning, "1 partition,")
	expect(t, r, "kafka", "topics none-of-{event_type}", preflight.Warning, "no topic matches yet",
		"--create --topic '<topic>'")

	o.Kafka.CreateTopics = publisher.CreateTopics{Enabled: true, Partitions: 2, ReplicationFactor: 1}
	r = run(t, o)
	expect(t, r, "kafka", "topic missing-topic", preflight.OK,
		"the relay creates it with 2 partitions, replication factor 1")
	expect(t, r, "kafka", "topics none-of-{event_type}", preflight.OK, "the relay creates topics")
	o.Kafka.CreateTopics.ReplicationFactor = 3
	expect(t, run(t, o), "kafka", "topic missing-topic", preflight.Failed,
		"replication_factor 3 on 1 broker", "remove kafka.create_topics.replication_factor")
	o.Kafka.CreateTopics.ReplicationFactor = -1
	expect(t, run(t, o), "kafka", "topic missing-topic", preflight.OK, "the broker's default")
	o.Kafka.CreateTopics = publisher.CreateTopics{ByBroker: true}
	expect(t, run(t, o), "kafka", "topic missing-topic", preflight.Warning, "auto.create.topics.enable")
}

func TestCheckNamesWaysInWhichKafkaLosesRecords(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, map[string]string{"unclean.leader.election.enable": "true"})
	o := options(t, router.Rule{Table: "app.a", Topic: topic})
	o.Kafka = publisher.Options{Brokers: k.Addrs()}
	o.CheckpointTopic = &kafkastore.Options{
		Name: "test", Topic: "missing.checkpoint", Brokers: k.Addrs(), RowTopics: func(string) bool { return true },
	}
	r := run(t, o)
	expect(t, r, "kafka", "topic "+topic, preflight.Warning, "unclean.leader.election.enable=false")
	if k.Version() < "4.3" {
		return
	}
	expect(t, r, "kafka", "exactly-once", preflight.OK, "KAFKA-20734")
	o.CheckpointTopic.Conn.Version = sarama.V2_8_0_0 // which has no DescribeTransactions
	expect(t, run(t, o), "kafka", "exactly-once", preflight.Warning, "KAFKA-20734", "outbox-relay verify")
}

func TestTheTopicOfTheCheckpoint(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	o := options(t)
	o.Kafka = publisher.Options{Brokers: k.Addrs()}
	look := func(topic string) *preflight.Report {
		o.CheckpointTopic = &kafkastore.Options{Name: "test", Topic: topic, Brokers: k.Addrs()}
		return run(t, o)
	}
	r := look("missing.checkpoint")
	expect(t, r, "kafka", "checkpoint topic missing.checkpoint", preflight.OK, "the relay creates it")
	expect(t, r, "kafka", "transactional.id test", preflight.OK)
	expect(t, look("missing.checkpoint"), "kafka", "checkpoint topic missing.checkpoint", preflight.OK,
		"the topic does not exist yet")
	good := k.NewTopic(t, 1, map[string]string{"cleanup.policy": "compact"})
	expect(t, look(good), "kafka", "checkpoint topic "+good, preflight.Warning, "1 partition, replication factor 1")
	several := k.NewTopic(t, 3, map[string]string{"cleanup.policy": "compact"})
	expect(t, look(several), "kafka", "checkpoint topic "+several, preflight.Failed, "has 3 partitions", "kafka-topics.sh")
	deleted := k.NewTopic(t, 1, map[string]string{"cleanup.policy": "delete"})
	expect(t, look(deleted), "kafka", "checkpoint topic "+deleted, preflight.Failed, "cleanup.policy=delete",
		"kafka-configs.sh", "cleanup.policy=compact")
}

func TestUnreadableCleanupPolicyIsAWarning(t *testing.T) {
	t.Parallel()
	for _, code := range []*kerr.Error{kerr.TopicAuthorizationFailed, kerr.UnsupportedVersion} {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(1, "checkpoints"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cluster.Close)
		cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: code, Count: -1})
		o := options(t)
		o.Kafka = publisher.Options{Brokers: cluster.ListenAddrs()}
		o.CheckpointTopic = &kafkastore.Options{Name: "test", Topic: "checkpoints", Brokers: o.Kafka.Brokers}
		expect(t, run(t, o), "kafka", "checkpoint topic checkpoints", preflight.Warning,
			"the checkpoint can expire", "--add-config cleanup.policy=compact")
	}
}

// TestAClusterThatDemandsALogin: SASL on the clients' listener and an authorizer that lets a user only see.
//
//tier:long
func TestAClusterThatDemandsALogin(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Properties: map[string]string{
		"listener.security.protocol.map":               "CLIENT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
		"listener.name.client.sasl.enabled.mechanisms": "PLAIN",
		"listener.name.client.plain.sasl.jaas.config": `org.apache.kafka.common.security.plain.PlainLoginModule ` +
			`required user_relay="relay";`,
		"sasl.enabled.mechanisms": "PLAIN",
		"authorizer.class.name":   "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":             "User:ANONYMOUS",
	}})
	at := k.Addrs()[0]
	if err := k.CreateTopic(context.Background(), "orders", 1, 0, nil); err != nil {
		t.Fatal(err)
	}
	login := func(password string) publisher.Options {
		return publisher.Options{
			Brokers: []string{at}, SASL: conn.SASL{
				Mechanism: "plain", User: "relay", Secret: func(context.Context) (string, error) { return password, nil },
			},
		}
	}
	o := options(t, router.Rule{Table: "app.a", Topic: "orders"})
	o.Kafka = login("wrong")
	expect(t, run(t, o), "kafka", "broker "+at, preflight.Failed, "refuses to authenticate",
		"check kafka.sasl.user and kafka.sasl.password")
	o.Kafka = publisher.Options{Brokers: []string{at}}
	expect(t, run(t, o), "kafka", "broker "+at, preflight.Failed, "requires a login on this port", "set kafka.sasl")
	o.Kafka = login("relay")
	r := run(t, o)
	expect(t, r, "kafka", "topic orders", preflight.Failed, "may not write to this topic", "kafka-acls.sh",
		"--allow-principal User:relay --operation Write", "--topic orders")

	if err := k.CreateTopic(context.Background(), "place", 1, 0,
		map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	o.CheckpointTopic = &kafkastore.Options{
		Name: "test", Topic: "place", Brokers: []string{at}, Conn: conn.Options{SASL: o.Kafka.SASL},
	}
	r = run(t, o)
	expect(t, r, "kafka", "checkpoint topic place", preflight.Failed, "not authorized",
		"--allow-principal User:relay --operation Read --operation Write", "--topic place")
	expect(t, r, "kafka", "transactional.id test", preflight.Failed, "--allow-principal User:relay",
		"--operation Write --transactional-id test")
}

func TestATemplateWithoutAPrefixGetsNoCommandForOthersTopics(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	theirs := k.NewTopic(t, 1, map[string]string{"cleanup.policy": "compact"})
	o := options(t, router.Rule{Table: "app.a", Topic: "{event_type}" + theirs[1:]})
	o.Kafka = publisher.Options{Brokers: k.Addrs()}

	r := run(t, o)
	expect(t, r, "kafka", "topic "+theirs, preflight.Warning, "the topic is compacted", "only topics that are yours")
	if text := fmt.Sprint(r); strings.Contains(text, "cleanup.policy=delete") {
		t.Errorf("it advises to end the compaction: %s", text)
	}
}
