//tier:slow

package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// The relay reads the end of a chain, whose middle drops the table. The audit reads the primary.
func TestAuditSeesAFilterUpTheReplicationChain(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	var chain [3]*sandbox.MySQL
	for i := range chain {
		chain[i] = sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	}
	primary, middle, last := chain[0], chain[1], chain[2]
	s := newAuditSite(t, e2e.SiteOptions{MySQL: primary, Sources: []string{last.Addr(), primary.Addr()}}, false)
	for i, replica := range chain[1:] {
		sandbox.Require(t, replica.CloneFrom(ctx, primary))
		sandbox.Require(t, replica.Follow(ctx, chain[i]))
	}
	executed, err := s.Executed(ctx)
	sandbox.Require(t, err)
	s.First = executed.String()
	s.run(auditRepairs)
	s.add("order", "first")
	s.expectVerified(1)
	if st := s.audited(); st.Source.Address != last.Addr() {
		t.Fatalf("the relay reads %s", st.Source.Address)
	}
	sandbox.Require(t, middle.Exec(ctx, "STOP REPLICA",
		"CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = ("+s.Database()+".orders_outbox)", "START REPLICA"))
	s.add("order", "lost")
	s.expectRepair("2")
}

func TestAuditSeesAnUncleanElection(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Brokers: 3, JVMFlags: e2e.ChaosKafka.JVMFlags})
	s := newAuditSite(t, e2e.SiteOptions{Kafka: k}, false)
	topic := s.Topics()[0]
	withKafkaAdmin(t, k, func(admin sarama.ClusterAdmin) error {
		set := func(value string) sarama.IncrementalAlterConfigsEntry {
			return sarama.IncrementalAlterConfigsEntry{Operation: sarama.IncrementalAlterConfigsOperationSet, Value: &value}
		}
		if err := admin.AlterPartitionReassignments(topic, [][]int32{{2, 3}}); err != nil {
			return err
		}
		return admin.IncrementalAlterConfig(sarama.TopicResource, topic, map[string]sarama.IncrementalAlterConfigsEntry{
			"min.insync.replicas": set("1"), "unclean.leader.election.enable": set("true"),
		}, false)
	})
	s.run()
	s.add("order", "first")
	s.expectVerified(1)
	sandbox.Require(t, k.WaitInSync(testContext(t), topic))
	operateBroker(t, k.Broker(3).Stop)
	s.publishUnaudited()
	sandbox.Require(t, k.Broker(2).Kill())
	operateBroker(t, k.Broker(3).Start)
	sandbox.Eventually(t, "broker 3 leads", func() bool {
		leader, err := k.Leader(testContext(t), topic, 0)
		return err == nil && leader == 3
	})

	// The election may also have taken rows that were audited before it, and only fix looks at those.
	if a := s.awaitRepair("2"); a.Verified {
		t.Errorf("beside a truncated partition the audit says %+v", a)
	}
	truncated := onlyLoss(t, s.relay, loss.KafkaTruncated)
	fixSite{auditSite: s}.fix(0, "is resolved", truncated.ID, "--yes")
	s.awaitAudit("has verified the rows", func(a *status.Audit) bool { return a.Verified })
	if n, _ := deliveriesOf(t, s.Site, "lost"); n != 1 {
		t.Errorf("Kafka has the row %d times", n)
	}
}

func TestAuditOnOtherServers(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"5.7", "8.4-nogtid", "mariadb-11.8"} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			s := newAuditSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, flavor.Options())}, false)
			s.options.RuleConfig = ", after_publish: {action: delete}"
			s.run(auditRepairs)
			s.add("order", "first")
			s.expectVerified(1)
			stop(t, s.relay)
			s.exec("FLUSH BINARY LOGS")
			s.add("order", "second")
			s.addUnlogged("lost")
			s.expectRepair("3")
			s.await("SELECT GROUP_CONCAT(aggregate_id) FROM orders_outbox", "lost")
		})
	}
}

func TestAuditWithoutReadHoldsDeletesBack(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	login := ", sasl: {mechanism: plain, user: relay, password: relay}"
	s := newAuditSite(t, e2e.SiteOptions{Kafka: k, KafkaConfig: login}, false)
	grant := func(operations ...sarama.AclOperation) {
		for _, o := range operations {
			acl := sandbox.ACL{User: "relay", Resource: "topic", Name: s.Name, Prefixed: true, Operation: o}
			sandbox.Require(t, k.Grant(acl))
		}
	}
	grant(sarama.AclOperationWrite, sarama.AclOperationDescribeConfigs)
	s.options = e2e.RelayOptions{Brokers: k.ListenerAddrs("LOGIN"), RuleConfig: ", after_publish: {action: delete}"}
	s.run()
	s.add("order", "kept")
	s.awaitWarning(s.relay, "Read on that topic; published rows are not deleted in the meantime")
	commandSays(t, s.relay, 1, "lacks Read on this topic", "check")
	commandSays(t, s.relay, 0, "Read for the audit", "config", "grants")
	const count = "SELECT COUNT(*) FROM orders_outbox"
	if sandbox.Within(3*time.Second, func() bool { return s.value(count) == "0" }) {
		t.Fatal("the row is deleted")
	}
	grant(sarama.AclOperationRead)
	s.await(count, "0")
	waitStatus(t, s.relay, "the warning is gone", func(st status.Status) bool {
		return st.Audit.Verified && !strings.Contains(strings.Join(st.Warnings, " "), "audit")
	})
	commandSays(t, s.relay, 0, "existing topics (3 checked)", "check")
}

func TestAuditPassesSkippedRowsOfADeniedTopic(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	login := ", sasl: {mechanism: plain, user: relay, password: relay}"
	s := newAuditSite(t, e2e.SiteOptions{Kafka: k, KafkaConfig: login}, false)
	for _, name := range s.Topics() {
		acl := sandbox.ACL{User: "relay", Resource: "topic", Name: name, Operation: sarama.AclOperationAll}
		sandbox.Require(t, k.Grant(acl))
	}
	s.options.Brokers = k.ListenerAddrs("LOGIN")
	s.run()
	s.add("typo", "skipped")
	s.add("order", "published")
	waitWaiting(t, s.Site, s.relay, "typo", 1)
	s.command(s.relay, "skip", "--topic", s.Name+".typo")
	s.expectVerified(2)
}

func TestAuditGoesOnAfterAFailoverThatLosesTransactions(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	primary, replica := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newAuditSite(t, e2e.SiteOptions{MySQL: primary, Sources: []string{replica.Addr(), primary.Addr()}}, false)
	sandbox.Require(t, replica.CloneFrom(ctx, primary))
	sandbox.Require(t, replica.Follow(ctx, primary))
	executed, err := s.Executed(ctx)
	sandbox.Require(t, err)
	s.First = executed.String()
	sandbox.Require(t, replica.CatchUp(ctx, primary))
	sandbox.Require(t, replica.Exec(ctx, "STOP REPLICA",
		"CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600", "START REPLICA"))
	s.run()
	s.expectVerified(0)
	s.exec("CREATE TABLE unrelated (id INT PRIMARY KEY)")
	sandbox.Eventually(t, "a pass waits for that transaction", func() bool {
		c, err := s.relay.Checkpoint()
		return err == nil && strings.Count(string(c.Audit), `"executed"`) > 1
	})
	sandbox.Require(t, primary.Kill())
	sandbox.Require(t, replica.Promote(ctx))
	s.audited()
}

// A proxy or wait_timeout closes connections that are idle for audit.delay.
func TestAuditNeedsNoIdleConnection(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.run(auditWaits)
	stop(t, s.relay)
	s.exec("BEGIN;" + e2e.InsertStatement(goodRow("leaves a gap")) + "; ROLLBACK")
	s.add("order", "first")
	s.run("--set=audit.delay=6s")
	idle := "SELECT COALESCE(GROUP_CONCAT(id SEPARATOR ' '), '') FROM information_schema.PROCESSLIST " +
		"WHERE command = 'Sleep' AND time >= 3 AND user = '" + s.Database() + "'"
	s.awaitAudit("has passed the row", func(a *status.Audit) bool {
		for id := range strings.FieldsSeq(s.value(idle)) {
			_, _ = s.DB.ExecContext(t.Context(), "KILL "+id) // it may have ended
		}
		return a.Checked > 0
	})
	if strings.Contains(s.relay.Log(), "the audit cannot run") {
		t.Error("a pass has failed")
	}
}

//tier:slow
func TestTheAuditFindsALostRowUnderAReusedGTID(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})}, false, "")
	stop(t, s.relay)
	before := s.value("SELECT @@gtid_executed")
	s.exec(s.MySQL().ResetSQL())
	waiting := s.options
	waiting.Args = append(slices.Clip(waiting.Args), auditWaits)
	s.relay = start(t, s.Site, waiting)
	s.command(s.relay, "skip", haltedAt(t, s.relay))
	s.command(s.relay, "dismiss", s.listed(problem.PossibleLoss).ID)

	s.exec(fmt.Sprintf(plainRow, 1, "b") + "DELETE FROM plain_1 WHERE v = 'b'") // only the binlog has it
	for s.value("SELECT GTID_SUBSET('"+before+"', @@gtid_executed)") == "0" {
		s.exec("CREATE TABLE filler (id INT); DROP TABLE filler")
	}
	waitRelayed(t, s.Site, s.relay)
	stop(t, s.relay)
	s.recreateTopic()
	s.run()
	if st := s.audited(); st.Audit.Missing != 1 {
		t.Errorf("the audit has passed over the row: %+v", st.Audit)
	}
}
