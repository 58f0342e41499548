//tier:long

package main

import (
	"fmt"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

// besideAnotherTeam returns an operator whose relay has a row for outbox.event.order, and no ACLs.
func besideAnotherTeam(t *testing.T, msk bool) (*operator, *bystander) {
	t.Helper()
	m := sandbox.SharedMySQL(t)
	k := runSharedCluster(t, msk, sandbox.KafkaOptions{
		Listeners: map[string]sandbox.KafkaListener{"TEAMS": teamsListener},
	})
	sandbox.Require(t, k.CreateTopic(t.Context(), "outbox.event.order", 1, 0, nil))

	o, db := newOperator(t, m, k), m.NewDatabase(t)
	o.run("outbox-relay schema --minimal | mysql " + db)
	o.insert(db)
	o.write("outbox-relay.yaml", fmt.Sprintf(`name: %.48[1]s
source: {address: %[2]q, user: relay, password: relay, start: snapshot}
kafka: {brokers: %[3]q, sasl: {mechanism: plain, user: relay, password: relay}}
tables: [{table: %[1]s.outbox_events}]
`, db, m.Addr(), k.ListenerAddrs("TEAMS")[0]))
	o.write("admin.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config="+
		`org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin";`+"\n")
	return o, startBystander(t, k, msk)
}

// applyMissingACLs expects that one pass is enough.
func (o *operator) applyMissingACLs(flags string) {
	o.t.Helper()
	o.run("outbox-relay check --acls " + flags + " | sh -e")
	sandbox.Require(o.t, o.k.Settle(o.t.Context()))
	holds(o.t, o.run("outbox-relay check --acls "+flags), []string{"No ACL is missing"})
	o.run("outbox-relay check " + flags)
}

func TestTheACLForAnOldSendersTopicClosesNoOther(t *testing.T) {
	t.Parallel()
	o, others := besideAnotherTeam(t, true)
	sandbox.Require(t, o.k.Grant(
		sandbox.ACL{User: "billing", Resource: "topic", Name: "outbox.event.order", Operation: sarama.AclOperationWrite}))

	const debezium = "--set tables.0.preset=debezium --set tables.0.debezium.route=aggregate_type " +
		"--set tables.0.debezium.key=aggregate_id"
	for _, flags := range []string{"", debezium} {
		out, _ := o.try("outbox-relay check " + flags)
		holds(t, out, []string{"--topic outbox.event.order\n", " 1 failed"})
		wantCount(t, out, "prefixed", 0)
	}

	o.applyMissingACLs("")
	others.wantUnharmed()
	o.run("outbox-relay run --until-caught-up")
	o.wantEachRowOnce(0)

	// A relay that has run gets a warning, and the ACL.
	sandbox.Require(t, o.k.Grant(
		sandbox.ACL{User: "billing", Resource: "topic", Name: "next.order", Operation: sarama.AclOperationWrite}))
	const next = " --set 'tables.0.topic=next.{aggregate_type}'"
	holds(t, o.run("outbox-relay check"+next), []string{"recent rows use this topic"})
	holds(t, o.run("outbox-relay check --acls"+next), []string{"--topic next.order\n"})

	// No rule names the old sender's topics yet.
	out, _ := o.try("outbox-relay check --topics 'next.order,invoices,other.*'")
	holds(t, out, []string{"--operation Read --topic next.order\n"})
	wantCount(t, out, "kafka-acls.sh", 1)
	out = o.run("outbox-relay check --acls --topics 'next.order,invoices,other.*'")
	holds(t, out, []string{"--operation Write --operation DescribeConfigs --operation Read --topic next.order\n"})
	wantCount(t, out, "kafka-acls.sh", 1)
}

func TestAnACLForOneTopicDoesNotHideThatAnotherIsMissing(t *testing.T) {
	t.Parallel()
	o, others := besideAnotherTeam(t, false)
	sandbox.Require(t, o.k.CreateTopic(t.Context(), "outbox.event.refund", 1, 0, nil))
	sandbox.Require(t, o.k.Grant(
		sandbox.ACL{User: "relay", Resource: "topic", Name: "outbox.event.refund", Operation: sarama.AclOperationAll}))

	out, _ := o.try("outbox-relay check")
	holds(t, out, []string{"recent rows use this topic", "--topic outbox.event.order\n", " 1 failed"})
	wantCount(t, out, "prefixed", 0)

	// A filter changes the name of the topic.
	const upper = " --set 'tables.0.topic=outbox.event.{aggregate_type|upper}'"
	holds(t, o.run("outbox-relay check --acls"+upper), []string{"--topic outbox.event.ORDER\n"})

	// The rows cannot be read.
	out, code := o.try("outbox-relay check --acls --set source.password=wrong")
	if wantCount(t, out, "No ACL is missing", 0); code != exitUnproved {
		t.Errorf("without a login to MySQL it exits %d: %s", code, out)
	}

	// The user may see the topic, but may not write to it.
	sandbox.Require(t, o.k.Grant(
		sandbox.ACL{User: "relay", Resource: "topic", Name: "outbox.event.order", Operation: sarama.AclOperationDescribe}))
	out, _ = o.try("outbox-relay check")
	holds(t, out, []string{"recent rows use this topic", "--topic outbox.event.order\n", " 1 failed"})
	wantCount(t, out, "the user may not write to ", 1)

	o.applyMissingACLs("")
	others.wantUnharmed()
	o.run("outbox-relay run --until-caught-up")
	o.wantEachRowOnce(0)
}

func TestOnePassAddsEveryMissingACL(t *testing.T) {
	t.Parallel()
	o, others := besideAnotherTeam(t, false)
	out, code := o.try("outbox-relay check --acls --set kafka.sasl.password=wrong")
	if code != exitUnproved {
		t.Errorf("without a login it exits %d: %s", code, out)
	}

	const flags = "--set checkpoint.store=kafka --set poison.policy=dead_letter --set poison.topic=dead " +
		"--set kafka.create_topics.enabled=true --set kafka.create_topics.replication_factor=1"
	o.applyMissingACLs(flags)
	others.wantUnharmed()
	o.run("outbox-relay run --until-caught-up " + flags + " && outbox-relay trace 1 " + flags)
}
