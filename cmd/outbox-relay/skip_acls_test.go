package main

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestASkipPrintsTheACLsThatItsDeadLetterLacks(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	table, dead := m.NewDatabase(t)+".o", k.NewTopic(t, 1, nil)
	mysqlExec(t, m, "CREATE TABLE "+table+" "+outboxColumns)
	s := newSite(t, fmt.Sprintf(`source: {address: %q, user: relay, password: relay, start: latest}
kafka: {brokers: [%q], sasl: {mechanism: plain, user: relay, password: relay}}
poison: {topic: %q}
tables: [{table: %s, topic: %q}]
`, m.Addr(), k.ListenerAddrs("LOGIN")[0], dead, table, k.NewTopic(t, 1, nil)))
	sandbox.Require(t, k.Grant(s.aclsOf(nil)...))

	r := s.start("run", "--set=on_halt=wait")
	s.awaitReadyz(r, 200, "active")
	mysqlExec(t, m, "INSERT INTO "+table+" (aggregate_type, event_type, payload) VALUES ('order', 'Made', '{}')")
	s.awaitReadyz(r, 503, "halted")
	_, halt := s.get("/readyz")
	position := regexp.MustCompile(`\S+#0`).FindString(halt)

	grants := []string{
		"User:relay --operation Write --operation DescribeConfigs --operation Read --topic " + dead,
		"User:relay --operation Read --group ",
	}
	holds(t, s.exits(1, "skip", position, "--dead-letter"), grants)

	// Write is enough for the skip, but not to count or redrive its dead letter.
	write := sandbox.ACL{User: "relay", Resource: "topic", Name: dead, Operation: sarama.AclOperationWrite}
	sandbox.Require(t, k.Grant(write))
	holds(t, s.exits(0, "skip", position, "--dead-letter"), grants)
}
