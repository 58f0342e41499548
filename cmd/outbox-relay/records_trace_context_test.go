//tier:long

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/testkit/sandbox"
)

func TestTraceGoesOnToTheConsumers(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	table, topic := m.NewDatabase(t)+".o", k.NewTopic(t, 1, nil)
	mysqlExec(t, m, "CREATE TABLE "+table+" "+outboxColumns,
		"INSERT INTO "+table+" VALUES (1, 'order', '2', 'Made', '1'), (2, 'order', '7', 'Made', '2')")
	s := newSite(t, fmt.Sprintf("source: {address: %q, user: relay, password: relay, start: snapshot}\n"+
		"kafka: {brokers: [%q]}\ntables: [{table: %s, topic: %s}]\n", m.Addr(), k.Addrs()[0], table, topic))
	s.exits(0, "run", "--until-caught-up")
	holds(t, s.exits(0, "trace", "2"), []string{
		"id 2, from the table", "note: no consumer group", "note: 2 was treated as a row's id",
		"add --column aggregate_id\n",
	})
	if out := s.exits(0, "trace", "2", "--table", table); strings.Contains(out, "--column") {
		t.Errorf("the row was found in the given table, but trace suggests another column:\n%s", out)
	}
	holds(t, s.exits(0, "trace", "7", "--table", table), []string{"a value of aggregate_id\n", "id 2, from the table"})
	holds(t, s.exits(0, "trace", "2", "--column", "aggregate_id"), []string{"id 1, from the table"})
	holds(t, s.exits(1, "trace", "an-event-id"), []string{"no row has id an-event-id", "name it with --column"})

	consumer, err := kgo.NewClient(kgo.SeedBrokers(k.Addrs()...), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic),
		kgo.DisableAutoCommit())
	sandbox.Require(t, err)
	defer consumer.Close()
	var records []*kgo.Record
	for len(records) == 0 {
		records = consumer.PollRecords(t.Context(), 1).Records()
	}
	await := func(id, progress string) {
		t.Helper()
		sandbox.Eventually(t, progress, func() bool {
			return strings.Contains(s.exits(0, "trace", id), "\ngroup   "+topic+" "+progress+"\n")
		})
	}
	await("1", "has not passed it: no committed offset in this partition")
	sandbox.Require(t, consumer.CommitRecords(t.Context(), records[0]))
	await("1", "has passed it: committed offset 1, lag 1")
	consumer.LeaveGroup()
	await("2", "has not passed it: committed offset 1, lag 1; the group currently has no members")

	// This group uses the protocol of Kafka 4.
	newer, err := kgo.NewClient(kgo.SeedBrokers(k.Addrs()...), kgo.ConsumerGroup(topic+"-newer"),
		kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(), kgo.ServerSideBalancer())
	sandbox.Require(t, err)
	defer newer.Close()
	sandbox.Require(t, newer.PollRecords(t.Context(), 1).Err())
	holds(t, s.exits(0, "trace", "1"), []string{
		"-newer has not passed it: no committed offset in this partition\n", "note: a committed offset does not prove",
	})
}

// It has a broker of its own, because every trace names every share group.
//
//tier:long
func TestTraceDoesNotJudgeShareAndStreamsGroups(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.RunKafka(t, sandbox.KafkaOptions{})
	table, topic := m.NewDatabase(t)+".o", k.NewTopic(t, 1, nil)
	mysqlExec(t, m, "CREATE TABLE "+table+" "+outboxColumns, "INSERT INTO "+table+" VALUES (1, 'order', '2', 'Made', '1')")
	s := newSite(t, fmt.Sprintf("source: {address: %q, user: relay, password: relay, start: snapshot}\n"+
		"kafka: {brokers: [%q]}\ntables: [{table: %s, topic: %s}]\n", m.Addr(), k.Addrs()[0], table, topic))
	s.exits(0, "run", "--until-caught-up")
	client, err := kgo.NewClient(kgo.SeedBrokers(k.Addrs()...))
	sandbox.Require(t, err)
	defer client.Close()

	sandbox.Eventually(t, "a share consumer joins", func() bool {
		join := kmsg.NewPtrShareGroupHeartbeatRequest()
		join.GroupID, join.MemberID, join.SubscribedTopicNames = "workers", "m1", []string{topic}
		resp, err := join.RequestWith(t.Context(), client)
		return err == nil && resp.ErrorCode == 0
	})
	holds(t, s.exits(0, "trace", "1"), []string{"their progress cannot be seen: workers"})

	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group = "streams-app"
	commit.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic: topic, TopicID: topicID(t, client, topic), Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}},
	}}
	_, err = commit.RequestWith(t.Context(), client)
	sandbox.Require(t, err)
	join := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	join.Group, join.MemberID, join.RebalanceTimeoutMillis, join.ProcessID = "streams-app", "m1", 60_000, new("p1")
	join.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
		Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
			{SubtopologyID: "0", SourceTopics: []string{topic}},
		},
	}
	join.ActiveTasks, join.StandbyTasks, join.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
	joined, err := join.RequestWith(t.Context(), client.Broker(1))
	if err != nil || joined.ErrorCode != 0 {
		t.Fatalf("joining the streams group: %+v, %v", joined, err)
	}
	holds(t, s.exits(0, "trace", "1"), []string{"streams-app has passed it: committed offset 1, lag 0\n"})
}

func topicID(t *testing.T, client *kgo.Client, topic string) [16]byte {
	t.Helper()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	resp, err := req.RequestWith(t.Context(), client)
	sandbox.Require(t, err)
	return resp.Topics[0].TopicID
}

func TestTraceFollowsARecordOfTheFormerRelay(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.insert(1, 2)
	key, _ := watchedEvent(1)
	s.send(s.message(1, key, "in an envelope"))
	consumer, err := kgo.NewClient(kgo.SeedBrokers(s.k.Addrs()...), kgo.ConsumerGroup(s.topic), kgo.ConsumeTopics(s.topic))
	sandbox.Require(t, err)
	defer consumer.Close()
	sandbox.Require(t, consumer.CommitRecords(t.Context(), consumer.PollFetches(t.Context()).Records()...))

	own := newSite(t, fmt.Sprintf(`source: {address: %q, user: relay, password: relay, start: %q}
kafka: {brokers: [%q]}
tables:
  - {table: %s, topic: %s, preset: none, key: "{aggregate_id}", value: "{payload}",
     headers: [{name: id, value: "{id}"}]}
`, s.m.Addr(), query(t, s.m, "SELECT @@gtid_executed"), s.k.Addrs()[0], s.table, s.topic))
	own.exits(0, "run", "--until-caught-up")
	holds(t, own.exits(0, "trace", "1"), []string{"before this relay took over", "group   " + s.topic + " has passed it"})
	holds(t, own.exits(1, "trace", "2"), []string{"before the relay began to publish its table"})
}
