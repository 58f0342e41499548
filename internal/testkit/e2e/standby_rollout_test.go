package e2e_test

import (
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// startEdited starts another instance with the configuration of r, after replacing each old text with its new one.
func startEdited(t *testing.T, s *e2e.Site, r *e2e.Relay, oldNew ...string) *e2e.Relay {
	t.Helper()
	return start(t, s, e2e.RelayOptions{Config: strings.NewReplacer(oldNew...).Replace(configOf(t, r))})
}

// settled returns the first status after the start.
func settled(t *testing.T, r *e2e.Relay) (last status.Status) {
	t.Helper()
	waitStatus(t, r, "it has checked itself", func(st status.Status) bool {
		last = st
		return st.Cause != status.CauseStarting
	})
	return last
}

// addTable creates an outbox table that the relay may read.
func addTable(t *testing.T, s *e2e.Site, name string) {
	t.Helper()
	sandbox.Require(t, s.ExecMany(t.Context(),
		"CREATE TABLE "+name+" LIKE orders_outbox; GRANT SELECT ON "+name+" TO "+s.Database()))
}

func insertInto(t *testing.T, s *e2e.Site, table string) {
	t.Helper()
	statement := e2e.InsertStatement(e2e.Row{Kind: "order", Key: table})
	sandbox.Require(t, s.ExecMany(t.Context(), strings.Replace(statement, "orders_outbox", table, 1)))
}

const (
	plainRule  = "preset: outbox"
	tenantRule = `preset: outbox, headers: [{name: tenant, value: "{tenant}"}]`
)

func TestBadRolloutsWaitWhileTheLeaderPublishes(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{MySQLStore: true})
	addTable(t, s, "added")
	sandbox.Require(t, s.ExecMany(t.Context(),
		"CREATE VIEW shown AS SELECT * FROM added; GRANT SELECT ON shown TO "+s.Database()))
	leader := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, leader)
	waitStandby(t, start(t, s, e2e.RelayOptions{}))
	token := checkpointOf(t, leader).FencingToken
	load, err := s.StartLoad(e2e.Load{Seed: 5, Rate: 50, MaxRows: 3})
	sandbox.Require(t, err)
	defer load.Stop()

	const tables = "tables:\n"
	rule := func(text string) string { return tables + "  - {table: " + s.Database() + "." + text + "}\n" }
	for _, c := range []struct{ name, old, changed, reason string }{
		{"new table without from", tables, rule("added"), "set from"},
		{"rule before its migration", plainRule, tenantRule, "no column tenant"},
		{"column of the wrong type", plainRule, plainRule + ", partition: payload", "cannot serve"},
		{"wrong preset", tables, rule("added, from: latest, preset: debezium"), "no column aggregateid"},
		{"view", tables, rule("shown, from: latest"), "is a view"},
		{"impossible snapshot", tables, rule("added, from: snapshot, snapshot: {where: nope = 1}"), "snapshot of"},
		{"misspelled topic", `.shipment"`, `.shipmnet"`, "shipmnet: the topic does not exist"},
		{"deleting without the privilege", plainRule, plainRule + ", after_publish: {action: delete}", "after_publish"},
		{"missing spool", tables, "limits: {spool_dir: " + s.Dir + "/absent}\n" + tables, "absent does not exist"},
		{"TLS on a plain port", "kafka: {", "kafka: {tls: {mode: required}, ", "kafka.tls.mode"},
	} {
		t.Run(c.name, func(t *testing.T) {
			next := startEdited(t, s, leader, c.old, c.changed)
			defer next.Kill()
			if st := settled(t, next); st.Ready || !strings.Contains(st.Reason, c.reason) {
				t.Fatalf("ready: %t, with the reason %q; want %q", st.Ready, st.Reason, c.reason)
			}
			commandSays(t, next, 1, "failed", "check")
			waitStatus(t, next, "it blames its configuration", func(st status.Status) bool { return st.Misconfigured })
			waitMarked(t, s, leader)
		})
	}
	sandbox.Require(t, load.Stop().Err)
	waitMarked(t, s, leader)
	if got := checkpointOf(t, leader).FencingToken; got != token {
		t.Errorf("the leader was interrupted: the fencing token went from %d to %d", token, got)
	}
	judge(t, s, relaytest.Options{})
}

func TestARolloutGoesOnOnceItsMigrationHasRun(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	leader := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, leader)
	later := "tables:\n  - {table: " + s.Database() + ".later, from: latest, after_publish: {action: delete}}\n"
	next := startEdited(t, s, leader, plainRule, tenantRule, "tables:\n", later)
	if st := settled(t, next); st.Cause != status.CauseConfig {
		t.Fatalf("before the migration the cause is %q", st.Cause)
	}
	sandbox.Require(t, s.ExecMany(t.Context(),
		"ALTER TABLE orders_outbox ADD tenant INT; ALTER TABLE shipments_outbox ADD tenant INT"))
	waitStandby(t, next) // although one table does not exist yet
	stop(t, leader)
	waitMarked(t, s, next)
}

func TestARolloutThatMendsAHaltCompletes(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{MySQLStore: true})
	leader := start(t, s, e2e.RelayOptions{})
	insert(t, s, e2e.Row{Kind: "not a topic", Key: "halts"})
	waitStatus(t, leader, "it halts", func(st status.Status) bool { return st.Halted != "" })
	commandSays(t, leader, 0, "warning  halted", "check")
	next := startEdited(t, s, leader, "{aggregate_type}", "payment")
	waitStandby(t, next)
	stop(t, leader)
	waitMarked(t, s, next)
	if n, _ := deliveriesOf(t, s, "halts"); n != 1 {
		t.Errorf("the row was published %d times", n)
	}
}

func TestOnlyARolloutWithAGapPolicyIsReadyAfterAPurge(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})})
	first := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, first)
	stop(t, first)
	insert(t, s, e2e.Row{Kind: "order", Key: "purged"})
	sandbox.Eventually(t, "the row's binlog is purged", func() bool {
		sandbox.Require(t, s.ExecMany(t.Context(), "FLUSH BINARY LOGS; PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY"))
		out, err := first.Command(t.Context(), "check")
		return err == nil && out.Code == 1
	})
	leader := start(t, s, e2e.RelayOptions{})
	waitStatus(t, leader, "it halts", func(st status.Status) bool { return st.Halted != "" })
	same := start(t, s, e2e.RelayOptions{})
	if settled(t, same).Ready {
		t.Error("a standby that would halt too is ready")
	}
	stop(t, same)
	next := start(t, s, e2e.RelayOptions{Args: []string{"--set=source.on_gap=snapshot"}})
	waitStandby(t, next)
	stop(t, leader)
	waitMarked(t, s, next)
	if got, _ := deliveries(t, s); got["purged"] != 1 {
		t.Errorf("Kafka has %v", got)
	}
}

func TestAMisconfiguredStandbyTakesOverAndYieldsAtItsHalt(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{MySQLStore: true})
	leader := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, leader)
	bad := startEdited(t, s, leader, plainRule, tenantRule)
	if settled(t, bad).Ready {
		t.Fatal("it is ready")
	}
	stop(t, leader)
	insert(t, s, three...)
	waitStatus(t, bad, "it takes over and halts", func(st status.Status) bool { return st.Halted != "" })
	waitMarked(t, s, start(t, s, e2e.RelayOptions{}))
	judge(t, s, relaytest.Options{})
}

func TestAStandbyWithAFileOfItsOwnWarnsOrYields(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{MySQLStore: true})
	leader := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, leader)
	ownFile := []string{
		"--set=checkpoint.store=file", "--set=checkpoint.path=" + s.Dir + "/own",
		"--set=checkpoint.table=" + s.Database() + ".other", // so that it cannot find the leader's checkpoint
	}
	repeating := start(t, s, e2e.RelayOptions{Args: ownFile})
	waitStatus(t, repeating, "it warns", func(st status.Status) bool {
		return strings.Contains(strings.Join(st.Warnings, " "), "a failover would publish duplicates")
	})
	stop(t, repeating)

	bad := start(t, s, e2e.RelayOptions{Args: append(ownFile, "--set=source.start=snapshot")})
	waitStatus(t, bad, "it lacks the checkpoint", func(st status.Status) bool {
		return st.Cause == status.CauseCheckpoint
	})
	stop(t, leader)
	insert(t, s, three...)
	waitStatus(t, bad, "it takes over and halts", func(st status.Status) bool { return st.Halted != "" })
	waitMarked(t, s, start(t, s, e2e.RelayOptions{}))
	judge(t, s, relaytest.Options{})
}

func TestAServerThatIsDownIsNoMisconfiguration(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	waitMarked(t, s, start(t, s, e2e.RelayOptions{}))
	mysql := sandbox.RunProxy(t, sandbox.SharedMySQL(t).Addr())
	mysql.Refuse(true)
	standby := start(t, s, e2e.RelayOptions{Source: mysql.Addr()})
	if st := settled(t, standby); st.Cause != status.CauseSource || st.Misconfigured {
		t.Fatalf("the status is %+v", st)
	}
	spare := start(t, s, e2e.RelayOptions{
		Args: []string{"--set=source.address=" + mysql.Addr() + "," + sandbox.SharedMySQL(t).Addr()},
	})
	waitStandby(t, spare)
	mysql.Refuse(false)
	waitStandby(t, standby)
}

func TestAnotherRelayWithTheSameNameSaysSo(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	addTable(t, s, "other")
	leader := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, leader)
	second := startEdited(t, s, leader, "orders_outbox", "other", "shipments_outbox", "another_%",
		s.CheckpointPath(), s.CheckpointPath()+".other")
	const want = "another relay is active under the name"
	if st := settled(t, second); st.Cause != status.CauseName || !strings.Contains(st.Reason, want) {
		t.Errorf("the cause is %q: %s", st.Cause, st.Reason)
	}
	commandSays(t, second, 1, want, "check")
	commandSays(t, leader, 0, "0 failed", "check")
}

func TestARemovedTableIsQuietUntilItGetsARow(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	addTable(t, s, "retired")
	first := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, first)
	rule := "tables:\n  - {table: " + s.Database() + ".retired, from: latest, topic: " + s.Name + ".order}\n"
	reload(t, first, strings.Replace(configOf(t, first), "tables:\n", rule, 1), true)
	insertInto(t, s, "retired")
	waitMarked(t, s, first)
	next := start(t, s, e2e.RelayOptions{})
	waitStandby(t, next)
	stop(t, first)
	sandbox.Require(t, s.ExecMany(t.Context(), "DELETE FROM retired"))
	waitMarked(t, s, next)
	if losses := checkpointOf(t, next).Losses; len(losses) > 0 {
		t.Fatalf("no row was passed, but the checkpoint has %v", losses)
	}

	next.Kill()
	insertInto(t, s, "retired")
	next = start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, next)
	commandSays(t, next, 0, "dismissed", "dismiss", onlyLoss(t, next, loss.UnwatchedTable).ID)
	insertInto(t, s, "retired")
	waitMarked(t, s, next)
	if losses := checkpointOf(t, next).Losses; len(losses) > 0 {
		t.Errorf("the dismissal did not last: %v", losses)
	}
}

func TestAReloadWithTheSameRulesRetriesAHaltedRow(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	kafka, topic := sandbox.SharedKafka(t), s.Name+".small"
	sandbox.Require(t, kafka.CreateTopic(t.Context(), topic, 1, 0, map[string]string{"max.message.bytes": "100"}))
	r := start(t, s, e2e.RelayOptions{})
	insert(t, s, e2e.Row{Kind: "small", Key: "large"})
	waitStatus(t, r, "it halts", func(st status.Status) bool { return st.Halted != "" })
	admin, err := kafka.Admin()
	sandbox.Require(t, err)
	defer admin.Close()
	raise := map[string]sarama.IncrementalAlterConfigsEntry{"max.message.bytes": {Value: new("1048588")}}
	sandbox.Require(t, admin.IncrementalAlterConfig(sarama.TopicResource, topic, raise, false))
	sandbox.Eventually(t, "the broker has the new limit", func() bool {
		out, err := r.Command(t.Context(), "check")
		return err == nil && !strings.Contains(out.Stdout, "100 B")
	})
	reload(t, r, configOf(t, r), true)
	if st := settled(t, r); st.Halted != "" {
		t.Fatal(st.Halted)
	}
	waitMarked(t, s, r)
}

func TestAnIdleStandbyKeepsItsKafkaConnection(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{KafkaStore: true})
	waitMarked(t, s, start(t, s, e2e.RelayOptions{}))
	kafka := sandbox.RunProxy(t, sandbox.SharedKafka(t).Addrs()[0])
	standby := start(t, s, e2e.RelayOptions{Brokers: []string{kafka.Addr()}})
	waitStandby(t, standby)
	sandbox.Eventually(t, "three heartbeats pass without a new connection", func() bool {
		before := kafka.Stats().Accepted
		time.Sleep(3 * time.Second)
		return kafka.Stats().Accepted == before
	})
	kafka.Refuse(true)
	kafka.Cut()
	waitStatus(t, standby, "it notices the outage", func(st status.Status) bool {
		return st.Cause == status.CauseKafka && !st.Misconfigured
	})
}

func TestAFirstSnapshotMakesTheRelayReadyOnce(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	insert(t, s, three...)
	mysql := sandbox.RunProxy(t, sandbox.SharedMySQL(t).Addr())
	mysql.Delay(10 * time.Millisecond) // so that polling sees each phase
	r := start(t, s, e2e.RelayOptions{Source: mysql.Addr(), Args: []string{"--set=source.start=snapshot"}})
	wasReady := false
	waitStatus(t, r, "it has caught up", func(st status.Status) bool {
		if wasReady && st.Cause == status.CauseStarting {
			t.Fatalf("ready, and then: %s", st.Reason)
		}
		wasReady = wasReady || st.Ready
		return st.Ready && st.CaughtUp
	})
}
