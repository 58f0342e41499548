package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestReplayAndDeadLetterListNameAllMissingACLsAtOnce(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	table, dead, copies := m.NewDatabase(t)+".o", k.NewTopic(t, 1, nil), k.NewTopic(t, 1, nil)
	mysqlExec(t, m, "CREATE TABLE "+table+" "+outboxColumns,
		"INSERT INTO "+table+" VALUES (1, 'a', 'k', 'Made', '{}'), (2, 'b', 'k', 'Made', '{}')")
	s := newSite(t, fmt.Sprintf(`source: {address: %q, user: root, start: latest}
kafka: {brokers: [%q], sasl: {mechanism: plain, user: relay, password: relay}}
poison: {topic: %q}
tables: [{table: %s, topic: "to.{aggregate_type}"}]
`, m.Addr(), k.ListenerAddrs("LOGIN")[0], dead, table))
	grant := func(topic string, operations ...sarama.AclOperation) {
		for _, o := range operations {
			sandbox.Require(t, k.Grant(sandbox.ACL{User: "relay", Resource: "topic", Name: topic, Operation: o}))
		}
	}
	const publishing = "User:relay --operation Write --operation DescribeConfigs "

	holds(t, s.exits(1, "replay", "--ids=1,2", "--dry-run"),
		[]string{publishing + "--topic to.a", publishing + "--topic to.b"})
	holds(t, s.exits(1, "replay", "--ids=1,2", "--yes", "--topic", copies), []string{publishing + "--topic " + copies})

	// Only a topic that does not exist needs Create.
	const creates = "--set=kafka.create_topics.enabled=true"
	grant(copies, sarama.AclOperationWrite, sarama.AclOperationDescribeConfigs)
	s.exits(0, "replay", "--ids=1,2", "--yes", "--topic", copies, creates)
	grant("to.a", sarama.AclOperationWrite)
	holds(t, s.exits(1, "replay", "--ids=1", "--dry-run", creates), []string{"--operation Create --topic to.a"})

	const group = "User:relay --operation Read --group "
	holds(t, s.exits(exitUnproved, "dead-letter", "list"), []string{"--operation Read --topic " + dead, group})
	grant(dead, sarama.AclOperationRead)
	holds(t, s.exits(exitUnproved, "dead-letter", "list"), []string{group})
}

// runKafkaWithGroupACL starts a broker on which the user relay may use every topic and group. It also returns the ACL
// for the groups, so that a test can revoke that ACL.
func runKafkaWithGroupACL(t *testing.T) (*sandbox.Kafka, sandbox.ACL) {
	t.Helper()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	group := sandbox.ACL{User: "relay", Resource: "group", Name: "*", Operation: sarama.AclOperationRead}
	sandbox.Require(t, k.Grant(group,
		sandbox.ACL{User: "relay", Resource: "topic", Name: "*", Operation: sarama.AclOperationAll}))
	return k, group
}

//tier:long
func TestStatusListsALostACLOfTheDeadLettersGroup(t *testing.T) {
	t.Parallel()
	k, group := runKafkaWithGroupACL(t)

	s := loginSite(t, k, "mechanism: plain, user: relay, password: relay")
	s.start("run", "--set=poison.policy=dead_letter", "--set=poison.topic="+k.NewTopic(t, 1, nil),
		"--set=source.heartbeat=1s")
	s.awaitPage("/status", `"problems": []`)

	sandbox.Require(t, k.Revoke(group))
	s.awaitPage("/status", `"dead_letters_denied"`)
	if _, body := s.get("/status"); !strings.Contains(body, "outbox-relay check --acls") {
		t.Errorf("no step finds the ACL: %s", body)
	}

	sandbox.Require(t, k.Grant(group))
	s.awaitPage("/status", `"problems": []`)
}

//tier:long
func TestAnotherRelaysDeadLettersNeedNoACL(t *testing.T) {
	t.Parallel()
	k, group := runKafkaWithGroupACL(t)
	sharedTopic := "--set=poison.topic=" + k.NewTopic(t, 1, nil)

	writer := loginSite(t, k, "mechanism: plain, user: relay, password: relay")
	writer.prints(0, "run --until-caught-up --set=name=writer")
	mysqlExec(t, sandbox.SharedMySQL(t),
		"INSERT INTO "+writer.table+" VALUES (NULL, 'a', 'k', 'e', JSON_QUOTE(REPEAT('x', 2000000)))")
	writer.prints(0, "run --until-caught-up --set=name=writer --set=limits.row=1MiB --set=poison.policy=dead_letter "+
		sharedTopic)
	writer.prints(0, "dead-letter list --set=name=writer "+sharedTopic, "row_too_large")
	sandbox.Require(t, k.Revoke(group))

	neighbour := loginSite(t, k, "mechanism: plain, user: relay, password: relay")
	neighbour.start("run", "--set=name=neighbour", sharedTopic)
	neighbour.awaitPage("/status", `"problems": []`)

	// The writer no longer has the policy dead_letter either, but it cannot tell whether its dead letter is resolved.
	writer.start("run", "--set=name=writer", sharedTopic).awaitLog("cannot count the waiting dead letters")
	if body := writer.awaitPage("/status", `"dead_letters_denied"`); !strings.Contains(body, "dead-letter list") {
		t.Errorf("no step finds the ACL: %s", body)
	}

	// Write on a prefix shows a relay the topic, but does not let it read the topic.
	everyTopic := sandbox.ACL{User: "relay", Resource: "topic", Name: "*", Operation: sarama.AclOperationAll}
	writes := everyTopic
	writes.Operation = sarama.AclOperationWrite
	sandbox.Require(t, k.Grant(writes))
	sandbox.Require(t, k.Revoke(everyTopic))
	stranger := loginSite(t, k, "mechanism: plain, user: relay, password: relay")
	stranger.start("run", "--set=name=stranger", sharedTopic)
	stranger.awaitPage("/status", `"problems": []`)
}
