package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var pollKills = flag.Int("poll-kills", 4, "kills of the relay in TestPollingSurvivesKills")

const pollMode = "--set=source.mode=poll"

// newPollSite returns a site whose account has privileges only on the tables.
func newPollSite(t *testing.T, o e2e.SiteOptions) markSite {
	t.Helper()
	o.SourceConfig = ", mode: poll, poll: {interval: 20ms, lease: 3s}"
	s := newMarkSite(t, o)
	s.First = ""
	return s
}

func (s markSite) awaitAllPublished() {
	s.t.Helper()
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE status <> 'PUBLISHED'", "0")
	s.await("SELECT COUNT(*) FROM shipments_outbox WHERE status <> 'PUBLISHED'", "0")
}

func (s markSite) awaitGauge(r *e2e.Relay, name string, want float64) {
	s.t.Helper()
	name = fmt.Sprintf(`outbox_relay_%s{source=%q,table="%s.orders_outbox"}`, name, s.Name, s.Database())
	waitStatus(s.t, r, fmt.Sprint(name, " ", want), func(status.Status) bool {
		got, err := r.Metric(s.t.Context(), name)
		return err == nil && got == want
	})
}

// records returns the site's records in the order of each partition, without position and time.
func (s markSite) records() (all []string) {
	s.t.Helper()
	byTopic := map[string][]string{}
	err := s.Consume(testContext(s.t), func(m relaytest.Message) error {
		text := fmt.Sprintf("%s %q %q %v", strings.TrimPrefix(m.Topic, s.Name), m.Key, m.Value, m.Headers[:len(m.Headers)-1])
		byTopic[m.Topic] = append(byTopic[m.Topic], text)
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	for _, topic := range s.Topics() {
		all = append(all, byTopic[topic]...)
	}
	return all
}

func TestPollingSurvivesKills(t *testing.T) {
	t.Parallel()
	o := e2e.SiteOptions{
		MySQL: sandbox.SharedMySQL(t), Kafka: sandbox.SharedKafka(t), SourceConfig: ", mode: poll",
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute+time.Duration(*pollKills)*20*time.Second)
	defer cancel()
	result, err := e2e.MarkCrash(ctx, e2e.MarkCrashOptions{Site: o, Action: "mark", Kills: *pollKills, Seed: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Log("\n" + result.String())
	if err := result.Err(); err != nil {
		t.Error(err)
	}
}

func TestPolledRecordsEqualThoseOfTheBinlog(t *testing.T) {
	t.Parallel()
	publish := func(s markSite) []string {
		s.exec(`ALTER TABLE orders_outbox CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
ALTER TABLE orders_outbox ADD amount DECIMAL(9,2) DEFAULT -1.5, ADD ratio DOUBLE DEFAULT 1e-7,
  ADD raw BINARY(3) DEFAULT 'a', ADD size ENUM('s', 'm') DEFAULT 'm', ADD note VARCHAR(9) CHARSET latin1 DEFAULT 'é',
  ADD at TIMESTAMP(3) NULL DEFAULT '2024-02-29 01:02:03.4';
CREATE TABLE copy LIKE orders_outbox; DROP TABLE shipments_outbox; RENAME TABLE copy TO shipments_outbox`)
		s.First = "latest"
		r := start(s.t, s.Site, e2e.RelayOptions{RuleConfig: `, after_publish: {action: mark}` +
			`, headers: [{name: types, value: "{amount} {ratio} {raw} {size} {note} {at}"}]`})
		waitActive(s.t, r)
		s.exec(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('order', 'ключ🔑', 'Odd', '{"b": [1.50, 1e3, null, "\\n✓"], "a": {}}', 'odd')`)
		if err := s.Fill(testContext(s.t), 900, 7); err != nil {
			s.t.Fatal(err)
		}
		s.awaitAllPublished()
		expectCommand(s.t, r, 0, " 0 failed", "check")
		stop(s.t, r)
		return s.records()
	}
	for _, flavor := range []sandbox.Flavor{sandbox.MySQLNoBinlog, sandbox.MySQL57, sandbox.MariaDB10, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			m := flavor.Shared(t)
			s := newPollSite(t, e2e.SiteOptions{MySQL: m})
			s.expect("SELECT GROUP_CONCAT(PRIVILEGE_TYPE) FROM information_schema.USER_PRIVILEGES "+
				"WHERE GRANTEE LIKE '_"+s.Database()+"%'", "USAGE")
			got := publish(s)
			if m.NoBinlog() {
				m = sandbox.SharedMySQL(t)
			}
			want := publish(newMarkSite(t, e2e.SiteOptions{MySQL: m}))
			if len(got) != 901 || !slices.Equal(got, want) {
				t.Errorf("%d polled records differ from the binlog's %d:\n%s\n%s", len(got), len(want), got[0], want[0])
			}

			ddl, err := s.Command(testContext(t), "schema", "--table", "orders_outbox")
			if err != nil {
				t.Fatal(err)
			}
			s.exec("DROP TABLE orders_outbox; " + strings.TrimSpace(ddl.Stdout))
			s.add("order", "recommended")
			expectCommand(t, s.drain(0, "action: mark"), 0, "0 pending rows", "check")
			s.expect(rowStatuses, "recommended=PUBLISHED")
		})
	}
}

func TestPollingHaltsSkipsAndPauses(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	insert(t, s.Site, goodRow("a"), poisonRow("bad"), goodRow("b"), poisonRow("worse"))
	r := s.start("action: delete")
	skip := awaitPrintedSkip(t, r, "poison")
	s.await(rowStatuses, "bad=PROCESSING b=PROCESSING worse=PROCESSING")
	s.command(r, skip...)
	s.await(rowStatuses, "bad=FAILED worse=PROCESSING")
	stop(t, r)
	s.command(r, "skip", "poll:"+s.Database()+".orders_outbox:4#0", "--stopped")

	r = s.start("action: delete")
	s.await("SELECT SUM(status = 'FAILED' AND attempts = 1 AND last_error LIKE 'invalid_topic:%') FROM orders_outbox", "2")
	waitActive(t, r)
	control(t, r, "/pause")
	s.add("order", "c")
	r.Kill()
	r = s.start("action: delete")
	waitPaused(t, r)
	s.awaitGauge(r, "pending_rows", 1)
	s.awaitGauge(r, "failed_rows", 2)
	control(t, r, "/resume")
	s.await(rowStatuses, "bad=FAILED worse=FAILED")
	expectCommand(t, r, 0, "poll", "checkpoint", "show")
	stop(t, r)
	expectDeliveries(t, s.Site, map[string]int{"a": 1, "b": 1, "c": 1})
}

func TestPollingKeepsKeysParkedAcrossRestarts(t *testing.T) {
	t.Parallel()
	topic := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	s := newPollSite(t, e2e.SiteOptions{Config: "poison: {policy: dead_letter, park_keys: true, topic: " + topic + "}"})
	s.add("order", "large", "good")
	s.exec("UPDATE orders_outbox SET payload = JSON_QUOTE(REPEAT('x', 5000)) WHERE id = 1")
	s.drain(0, "action: mark", "--set=limits.row=2KiB")
	s.add("order", "large")
	s.drain(0, "action: mark")
	s.expect(rowStatuses, "large=FAILED good=PUBLISHED large=FAILED")
	s.expect("SELECT last_error FROM orders_outbox WHERE id = 3", "parked")
	expectDeliveries(t, s.Site, map[string]int{"good": 1})
}

//tier:slow
func TestPollingOutlastsKafkaAndAFrozenLeader(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{NoTopics: true})
	s.add("order", "a", "a")
	s.exec("UPDATE orders_outbox SET created_at = NOW() - INTERVAL 1 HOUR")
	leader := s.start("action: mark")
	waitStatus(t, leader, "a stall, with the rows' age as lag", func(st status.Status) bool {
		return st.Cause == status.CauseTopic && st.LagSeconds >= 3600
	})
	expiry := s.value("SELECT MAX(locked_until) FROM orders_outbox")
	s.await("SELECT NOW(6) > '"+expiry+"' AND MIN(locked_until) > NOW(6) FROM orders_outbox", "1")

	standby := start(t, s.Site, e2e.RelayOptions{Checkpoint: s.CheckpointPath() + ".elsewhere"})
	leader.Freeze()
	waitActive(t, standby)
	createTopics(t, s.Site, s.Topics())
	s.add("order", "a")
	s.awaitAllPublished()
	leader.Thaw()
	waitStandby(t, leader)
	s.expect("SELECT SUM(attempts = 0 AND status = 'PUBLISHED') FROM orders_outbox", "3")
	judge(t, s.Site, relaytest.Options{})
}

//tier:slow
func TestBrokerOutageUsesUpNoAttempts(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{})
	s := newPollSite(t, e2e.SiteOptions{Kafka: k, Config: "poison: {policy: skip}"})
	r := s.start("action: mark")
	s.add("order", "a")
	s.awaitAllPublished()
	if err := k.Kill(); err != nil {
		t.Fatal(err)
	}
	s.add("order", "a", "b")
	s.await(rowStatuses, "a=PUBLISHED a=PROCESSING b=PROCESSING")
	expiry := s.value("SELECT MAX(locked_until) FROM orders_outbox")
	s.await("SELECT NOW(6) > '"+expiry+"'", "1")
	s.expect(statusCounts+" WHERE status IN ('PUBLISHED', 'FAILED')", "1 PUBLISHED")
	if err := k.Start(testContext(t)); err != nil {
		t.Fatal(err)
	}
	s.awaitAllPublished()
	s.expect("SELECT SUM(attempts = 0 AND last_error IS NULL) FROM orders_outbox", "3")
	n, err := r.Metric(testContext(t), fmt.Sprintf("outbox_relay_publish_attempts_total{source=%q}", s.Name))
	if err != nil || n < 3 {
		t.Errorf("%v publish attempts: %v", n, err)
	}
	judge(t, s.Site, relaytest.Options{Restarts: 1})
}

func TestPollingTakesOverFromAWorker(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	s.add("order", "done", "crashed", "busy", "busy", "new")
	s.exec(`UPDATE orders_outbox SET status = 'PUBLISHED' WHERE id = 1;
UPDATE orders_outbox SET status = 'PROCESSING', locked_by = 'worker', locked_until = NOW() WHERE id IN (2, 3)`)
	before := s.value(rowStatuses)
	if log := s.drain(0, "action: mark", "--dry-run").Log(); strings.Count(log, `{"topic":`) != 4 {
		t.Errorf("the dry run printed:\n%s", log)
	}
	s.expect(rowStatuses, before)

	s.exec("UPDATE orders_outbox SET locked_until = NOW() + INTERVAL 1 HOUR WHERE id = 3")
	s.start("action: mark")
	s.await(rowStatuses, "done=PUBLISHED crashed=PUBLISHED busy=PROCESSING busy=PENDING new=PUBLISHED")
	s.exec("UPDATE orders_outbox SET status = 'PUBLISHED' WHERE id = 3")
	s.awaitAllPublished()
	expectDeliveries(t, s.Site, map[string]int{"crashed": 1, "busy": 1, "new": 1})
}

//tier:slow
func TestSwitchModeUnderLoad(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]e2e.SiteOptions{"file": {}, "mysql": {MySQLStore: true}, "kafka": {KafkaStore: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newMarkSite(t, o)
			s.add("order", "history")
			r := start(t, s.Site, e2e.RelayOptions{})
			waitStatus(t, r, "caught up", func(st status.Status) bool { return st.CaughtUp && st.Sink.InFlightRecords == 0 })
			expectCommand(t, r, 1, "stop all its instances first\n", "switch-mode", "poll")
			stop(t, r)
			s.add("order", "unread")
			load, err := s.StartLoad(e2e.Load{Rate: 50, MaxRows: 3, Workers: 2})
			if err != nil {
				t.Fatal(err)
			}
			defer load.Stop()

			expectCommand(t, r, 78, "outbox-relay switch-mode poll", "run", pollMode)
			expectCommand(t, r, 1, "outbox-relay switch-mode poll", "check", pollMode)
			expectCommand(t, r, 0, "switched to poll", "switch-mode", "poll", "--pending=mark")
			s.add("order", "polled")
			s.drain(0, "action: mark", pollMode)
			s.add("order", "pending")
			expectCommand(t, r, 78, "outbox-relay switch-mode binlog", "run")
			expectCommand(t, r, 0, "switched to binlog", "switch-mode", "binlog")
			if stats := load.Stop(); stats.Err != nil {
				t.Fatal(stats.Err)
			}
			s.add("order", "last")
			s.awaitGauge(s.start("action: mark"), "pending_rows", 0)
			s.awaitAllPublished()

			judge(t, s.Site, relaytest.Options{Restarts: 2, LateRequests: true})
			if n, _ := deliveries(t, s.Site); n["history"]+n["polled"]+n["pending"] != 3 {
				t.Errorf("rows from before a switch were published again: %v", n)
			}
		})
	}
}

func TestSwitchModeLeavesPendingRowsToTheOperator(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		action, advice, choice, rows string
		earlySent                    int
	}{
		{"none", "mark", "mark", "early=PUBLISHED unread=PUBLISHED bad=FAILED", 0},
		{"delete", "delete", "delete", "bad=FAILED", 0},
		{"delete", "delete", "publish", "early=PENDING bad=FAILED", 1},
	} {
		t.Run(c.choice, func(t *testing.T) {
			t.Parallel()
			s := newMarkSite(t, e2e.SiteOptions{MySQL: sandbox.MariaDB11.Shared(t), Config: "poison: {policy: skip}"})
			s.add("order", "early")
			s.First = "latest"
			r := s.drain(0, "action: "+c.action)
			insert(t, s.Site, goodRow("unread"), poisonRow("bad"))
			expectCommand(t, r, 64, "--pending takes", "switch-mode", "poll", "--pending=yes")
			expectCommand(t, r, 1, "--pending="+c.advice, "switch-mode", "poll")
			if c.action == "delete" {
				expectCommand(t, r, 1, ": 1 in "+s.Database(), "switch-mode", "poll", "--pending=mark")
			}
			s.expect("SELECT status FROM orders_outbox WHERE id = 1", "PENDING")
			expectCommand(t, r, 0, "switched to poll", "switch-mode", "poll", "--pending="+c.choice)
			s.expect(rowStatuses, c.rows)

			expectCommand(t, r, 0, "switched to binlog", "switch-mode", "binlog")
			s.add("order", "last")
			expectCommand(t, r, 0, "switched to poll", "switch-mode", "poll") // no row is in doubt
			if n, _ := deliveries(t, s.Site); n["early"] != c.earlySent || n["unread"] == 0 || n["last"] == 0 {
				t.Errorf("Kafka has %v", n)
			}
		})
	}
}

func TestSwitchModeAdvisesAVerifyThatFindsRowsFromBeforeTheStart(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "early")
	s.First = "latest"
	r := s.drain(0, "action: mark")
	expectCommand(t, r, 1, `"outbox-relay verify --strict"`, "switch-mode", "poll")
	expectCommand(t, r, 1, "orders_outbox id 1 ", "verify", "--strict")
}

func TestSwitchModeWithoutACheckpoint(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "a")
	r := s.drain(0, "action: none", "--dry-run")
	expectCommand(t, r, 1, "there is no checkpoint", "switch-mode", "poll")
	expectCommand(t, r, 1, "there is no checkpoint", "switch-mode", "binlog")
	s.expect(rowStatuses, "a=PENDING")
	if out, err := s.Command(testContext(t), "switch-mode", "binlog", pollMode); err != nil || out.Code != 0 {
		t.Fatal(out, err)
	}
	s.add("order", "b")
	s.drain(0, "action: none")
	expectDeliveries(t, s.Site, map[string]int{"a": 1, "b": 1})
}

func TestSymfonyMessengerDelay(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, nil)
	s := newMarkSite(t, e2e.SiteOptions{Rules: `  - {table: <database>.messenger_messages, preset: none, topic: ` + topic +
		`, value: "{body}", headers: [{name: "*", value: "{headers}"}], when: {queue_name: [kafka]}, otherwise: ignore` +
		", key: '{id}', after_publish: {action: delete}, poll: {time_zone: UTC}}\n"})
	s.exec(`CREATE TABLE messenger_messages (id BIGINT AUTO_INCREMENT PRIMARY KEY, body LONGTEXT NOT NULL,
  headers LONGTEXT NOT NULL, queue_name VARCHAR(190) NOT NULL, created_at DATETIME NOT NULL,
  available_at DATETIME NOT NULL, delivered_at DATETIME, KEY (queue_name), KEY (available_at), KEY (delivered_at));
GRANT SELECT, UPDATE, DELETE ON messenger_messages TO <user>;
INSERT INTO messenger_messages (body, headers, queue_name, created_at, available_at) VALUES
  ('later', '{"type":"Remind"}', 'kafka', UTC_TIMESTAMP(), UTC_TIMESTAMP() + INTERVAL 1 HOUR),
  ('mail', '[]', 'default', UTC_TIMESTAMP(), UTC_TIMESTAMP()),
  ('now', '{"type":"Placed"}', 'kafka', UTC_TIMESTAMP(), UTC_TIMESTAMP())`)
	if out, err := s.Command(testContext(t), "check"); !strings.Contains(out.Stdout, "ignores the column available_at") {
		t.Errorf("check does not warn in binlog mode: %+v, %v", out, err)
	}
	const left = "SELECT GROUP_CONCAT(body ORDER BY id) FROM messenger_messages"
	r := s.drain(0, "action: mark", pollMode)
	s.expect(left, "later,mail")
	expectCommand(t, r, 1, "1 row is delayed", "switch-mode", "binlog")
	s.exec("UPDATE messenger_messages SET available_at = UTC_TIMESTAMP()")
	s.drain(0, "action: mark", pollMode)
	s.expect(left, "mail")
	var got string
	from := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}}
	err := relaytest.Consume(testContext(t), from, func(m relaytest.Message) error {
		got += fmt.Sprintf("%s %s=%s;", m.Value, m.Headers[0].Key, m.Headers[0].Value)
		return nil
	})
	if err != nil || got != "now type=Placed;later type=Remind;" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestPrintedGrantsSufficeForPollingIntoAnArchive(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{sandbox.MySQLNoBinlog, sandbox.MariaDB11} {
		s := newPollSite(t, e2e.SiteOptions{MySQL: flavor.Shared(t)})
		s.exec("REVOKE ALL, GRANT OPTION FROM <user>; CREATE TABLE archive LIKE orders_outbox")
		s.add("order", "a")
		const policy = `action: delete, archive: "{schema}.archive", minimal_row_image: true`
		r := s.start(policy)
		waitHalted(t, r, "config grants")
		expectCommand(t, r, 1, "config grants", "check")
		grants, err := r.Command(testContext(t), "config", "grants", "--mysql")
		if err != nil {
			t.Fatal(err)
		}
		s.exec(strings.TrimSpace(grants.Stdout))
		s.await("SELECT CONCAT_WS(' ', aggregate_id, status) FROM archive", "a PUBLISHED")
		s.expect(rowStatuses, "")
	}
}
