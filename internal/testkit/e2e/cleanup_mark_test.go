package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var markKills = flag.Int("mark-kills", 4, "kills of the relay in TestMarkSurvivesKills")

// markSite is a site whose tables have status columns.
type markSite struct {
	*e2e.Site

	t *testing.T
}

func newMarkSite(t *testing.T, o e2e.SiteOptions) markSite {
	t.Helper()
	o.SaveInterval, o.Partitions = 50*time.Millisecond, 1
	s := markSite{site(t, o), t}
	if err := s.AddStatusColumns(testContext(t)); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s markSite) start(afterPublish string, args ...string) *e2e.Relay {
	s.t.Helper()
	return start(s.t, s.Site, e2e.RelayOptions{RuleConfig: ", after_publish: {" + afterPublish + "}", Args: args})
}

// drain runs a relay until it has caught up, and checks its exit code.
func (s markSite) drain(wantCode int, afterPublish string, args ...string) *e2e.Relay {
	s.t.Helper()
	r := s.start(afterPublish, append(args, "--until-caught-up")...)
	if code, err := r.WaitExit(testContext(s.t)); err != nil || code != wantCode {
		s.t.Fatalf("exit code %d, want %d: %v", code, wantCode, err)
	}
	return r
}

// exec runs statements in which <user> is the relay's account.
func (s markSite) exec(statements string) {
	s.t.Helper()
	if err := s.ExecMany(testContext(s.t), strings.ReplaceAll(statements, "<user>", s.Database())); err != nil {
		s.t.Fatal(err)
	}
}

func (s markSite) deny()  { s.exec("REVOKE UPDATE, DELETE ON orders_outbox FROM <user>") }
func (s markSite) grant() { s.exec("GRANT UPDATE, DELETE ON orders_outbox TO <user>") }

func (s markSite) add(kind string, keys ...string) {
	s.t.Helper()
	for _, key := range keys {
		insert(s.t, s.Site, e2e.Row{Kind: kind, Key: key})
	}
}

// fill inserts 10^digits rows in one transaction. kind is SQL, in which n numbers the rows.
func (s markSite) fill(digits int, kind string) {
	s.t.Helper()
	n, from := "0", "(SELECT 1) one"
	for i := range digits {
		n = fmt.Sprintf("(%s) * 10 + d%d.n", n, i)
		from += fmt.Sprintf(", digits d%d", i)
	}
	s.exec(fmt.Sprintf(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
WITH RECURSIVE digits(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM digits WHERE n < 9)
SELECT %s, n, 'Filled', JSON_OBJECT('n', n, 'note', REPEAT('x', 200)), UUID() FROM (SELECT %s n FROM %s) numbers`,
		kind, n, from))
}

const (
	rowStatuses  = "SELECT GROUP_CONCAT(aggregate_id, '=', status ORDER BY id SEPARATOR ' ') FROM orders_outbox"
	statusCounts = "SELECT GROUP_CONCAT(n, ' ', status ORDER BY n) " +
		"FROM (SELECT status, COUNT(*) n FROM orders_outbox GROUP BY status) counts"
)

func (s markSite) value(query string) (text string) {
	s.t.Helper()
	if err := s.DB.QueryRow("SELECT COALESCE((" + query + "), '')").Scan(&text); err != nil {
		s.t.Fatal(err)
	}
	return text
}

func (s markSite) number(query string) int {
	s.t.Helper()
	n, err := strconv.Atoi(s.value(query))
	sandbox.Require(s.t, err)
	return n
}

func (s markSite) expect(query, want string) {
	s.t.Helper()
	if got := s.value(query); got != want {
		s.t.Fatalf("%s\n got %q\nwant %q", query, got, want)
	}
}

func (s markSite) await(query, want string) {
	s.t.Helper()
	_ = sandbox.Poll(testContext(s.t), func() (bool, error) { return s.value(query) == want, nil })
	s.expect(query, want)
}

func (s markSite) awaitWarning(r *e2e.Relay, text string) {
	s.t.Helper()
	waitStatus(s.t, r, "a ready relay that warns: "+text, func(st status.Status) bool {
		return st.Ready && strings.Contains(fmt.Sprint(st.Warnings), text)
	})
}

func (s markSite) command(r *e2e.Relay, args ...string) {
	s.t.Helper()
	if out, err := r.Command(testContext(s.t), args...); err != nil || out.Code != 0 {
		s.t.Fatalf("%v: %+v, %v", args, out, err)
	}
}

func inBothDeliveries(t *testing.T, test func(t *testing.T, exactlyOnce bool)) {
	t.Parallel()
	for name, exactlyOnce := range map[string]bool{"at-least-once": false, "exactly-once": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, exactlyOnce)
		})
	}
}

//tier:slow
func TestMarkSurvivesKills(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"mark", "delete", "delete-exactly-once"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute+time.Duration(*markKills)*40*time.Second)
			defer cancel()
			action, exactlyOnce := strings.CutSuffix(name, "-exactly-once")
			result, err := e2e.MarkCrash(ctx, e2e.MarkCrashOptions{
				Site: e2e.SiteOptions{
					MySQL: sandbox.SharedMySQL(t), Kafka: sandbox.SharedKafka(t), ExactlyOnce: exactlyOnce,
					TransactionTimeout: 20 * time.Second, // after each kill, the comparison waits for the open transaction
				},
				Action: action, Kills: *markKills, Seed: 1,
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Log("\n", result)
			if err := result.Err(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestMarkOutageAndCrashKeepFailedRows(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		kafka := sandbox.SharedKafka(t)
		s := newMarkSite(t, e2e.SiteOptions{
			ExactlyOnce: exactlyOnce,
			Config:      "poison: {policy: dead_letter, park_keys: true, topic: " + kafka.NewTopic(t, 1, nil) + "}",
		})
		err := kafka.CreateTopic(testContext(t), s.Name+".small", 1, 0, map[string]string{"max.message.bytes": "2000"})
		if err != nil {
			t.Fatal(err)
		}
		s.deny()
		s.add(e2e.PoisonKind, "invalid")
		s.exec(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
SELECT 'small', 'large', 'Big',
  JSON_ARRAY(HEX(RANDOM_BYTES(1024)), HEX(RANDOM_BYTES(1024)), HEX(RANDOM_BYTES(1024))), 1`)
		s.add("small", "large", "good")
		r := s.start("action: delete")
		s.awaitWarning(r, "config grants")
		waitMarked(t, s.Site, r)
		for _, name := range []string{"outbox_relay_mark_failures_total", "outbox_relay_mark_lag_seconds"} {
			if n, err := r.Metric(testContext(t), name+`{source="`+s.Name+`"}`); n <= 0 {
				t.Errorf("%s = %v, %v", name, n, err)
			}
		}
		r.Kill()
		s.drain(1, "action: delete")
		s.grant()
		s.drain(0, "action: delete")
		s.expect("SELECT GROUP_CONCAT(status, attempts, SUBSTRING_INDEX(last_error, ':', 1) ORDER BY id) FROM orders_outbox",
			"FAILED1invalid_topic,FAILED1too_large,FAILED1parked")
		if n, _ := deliveriesOf(t, s.Site, "marker"); n != 1 {
			t.Errorf("a row was published %d times", n)
		}
	})
}

// Under TLS, transactions that commit one by one are also read one by one, however many are waiting in the socket.
func TestMarkBatchesTheRowsOfACheckpoint(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.start("action: mark", "--set", "checkpoint.interval=1s", "--set", "source.tls.mode=required")
	waitActive(t, r)
	for n := range 100 {
		s.add("order", fmt.Sprint(n))
	}
	s.await(statusCounts, "100 PUBLISHED")
	saves, err := r.Metric(testContext(t), `outbox_relay_checkpoint_saves_total{source="`+s.Name+`"}`)
	sandbox.Require(t, err)
	statements, err := strconv.Atoi(s.value("SELECT COUNT(DISTINCT published_at) FROM orders_outbox"))
	sandbox.Require(t, err)
	if statements > 2*int(saves) { // a stall of a second also ends a batch
		t.Errorf("%d statements marked the rows of %.0f checkpoints", statements, saves)
	}
}

func TestMarkWaitsForKafka(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		s := newMarkSite(t, e2e.SiteOptions{ExactlyOnce: exactlyOnce})
		r := s.start("action: mark")
		s.add("order", "a")
		s.await(rowStatuses, "a=PUBLISHED")
		s.add("absent", "b")
		waitStatus(t, r, "a stalled topic", func(st status.Status) bool { return len(st.Sink.Stalled) > 0 })
		s.add("absent", "c")
		stop(t, r)
		s.expect(rowStatuses, "a=PUBLISHED b=PENDING c=PENDING")
		if err := s.CreateTopic(testContext(t), s.Name+".absent"); err != nil {
			t.Fatal(err)
		}
		s.drain(0, "action: mark")
		s.expect(statusCounts, "3 PUBLISHED")
	})
}

func TestMarkLeavesUnpublishedRowsAlone(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	now := func() string {
		set, err := s.Executed(testContext(t))
		if err != nil {
			t.Fatal(err)
		}
		return set.String()
	}
	s.add("order", "before")
	s.First = now()
	s.add("order", "published", "reused")
	s.add("payment", "ignored")
	s.drain(0, "action: delete", "--sink", "stdout")
	s.drain(0, "action: delete", "--dry-run")
	s.expect(statusCounts, "4 PENDING")

	s.deny()
	r := start(t, s.Site, e2e.RelayOptions{
		RuleConfig: ", after_publish: {action: delete}, when_not: {aggregate_id: [ignored]}, otherwise: ignore",
	})
	waitRelayed(t, s.Site, r)
	r.Kill()
	s.exec(`CREATE TABLE old LIKE orders_outbox; INSERT INTO old SELECT * FROM orders_outbox WHERE aggregate_id = 'reused';
UPDATE old SET payload = '{}'; DELETE FROM orders_outbox WHERE aggregate_id = 'reused';
INSERT INTO orders_outbox SELECT * FROM old`)
	s.add("order", "jumped")
	s.command(r, "checkpoint", "set", now(), "--yes")
	s.add("payment", "after")
	s.grant()
	r = s.drain(0, "action: delete")
	s.expect(rowStatuses, "before=PENDING reused=PENDING ignored=PENDING jumped=PENDING")
	if !strings.Contains(r.Log(), "reason=changed") {
		t.Error("the reused key was not reported")
	}
}

func TestMarkOperatorsSkipAsFailed(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		s := newMarkSite(t, e2e.SiteOptions{ExactlyOnce: exactlyOnce})
		insert(t, s.Site, e2e.Row{Kind: "order", Key: "a"}, e2e.Row{Kind: e2e.PoisonKind, Key: "b"},
			e2e.Row{Kind: "order", Key: "c"})
		r := s.start("action: mark")
		var halt *status.Halt
		waitStatus(t, r, "a halt", func(st status.Status) bool {
			halt = st.Halt
			return halt != nil
		})
		s.command(r, "skip", halt.Position)
		s.await(rowStatuses, "a=PUBLISHED b=FAILED c=PUBLISHED")
	})
}

func TestMarkSnapshotAcrossOutageAndCrash(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		s := newMarkSite(t, e2e.SiteOptions{ExactlyOnce: exactlyOnce, Config: "poison: {policy: skip}"})
		s.fill(4, "CASE n % 1000 WHEN 1 THEN '"+e2e.PoisonKind+"' ELSE IF(n % 100, 'order', 'payment') END")
		s.First = "snapshot"
		where := []string{"--set", "tables[0].snapshot.where=aggregate_type <> 'payment'"}
		s.deny()
		r := s.start("action: delete", where...)
		waitStatus(t, r, "the snapshot waits", func(st status.Status) bool {
			return strings.Contains(fmt.Sprint(st.Sink.Stalled), "to be marked")
		})
		r.Kill()
		s.grant()
		s.drain(0, "action: delete", where...)
		s.expect(statusCounts, "10 FAILED,100 PENDING")
		if byKey, _ := deliveries(t, s.Site); len(byKey) != 9890 {
			t.Errorf("Kafka has %d rows", len(byKey))
		}
	})
}

func TestMarkAndArchiveWithPattern(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{Rules: `  - table: <database>.tenant_%
    topic: ` + sandbox.SharedKafka(t).NewTopic(t, 1, nil) + `
    after_publish: {action: mark, retention: 1s, archive: "{schema}.old_{table}"}
`})
	s.exec("GRANT SELECT, INSERT, UPDATE, DELETE ON <user>.* TO <user>")
	r := s.start("action: none")
	s.add("order", "a", "b")
	s.exec("CREATE TABLE tenant_1 LIKE orders_outbox; INSERT INTO tenant_1 SELECT * FROM orders_outbox")
	s.awaitWarning(r, "CREATE TABLE")
	s.exec("CREATE TABLE old_tenant_1 LIKE tenant_1")
	s.await("SELECT GROUP_CONCAT(aggregate_id, status ORDER BY id) FROM old_tenant_1", "aPUBLISHED,bPUBLISHED")
	s.expect("SELECT COUNT(*) FROM tenant_1", "0")
	s.expect(statusCounts, "2 PENDING")
	waitRelayed(t, s.Site, r)
	if strings.Contains(r.Log(), "UPDATE") {
		t.Error("the relay warns about its own writes")
	}
}

func TestMarkOnPrimaryAcrossFailover(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	primary, replica := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(replica.Follow(ctx, primary))
	must(replica.Exec(ctx, "SET GLOBAL read_only = OFF")) // it must not be written to even so
	s := newMarkSite(t, e2e.SiteOptions{
		MySQL: primary, Sources: []string{replica.Addr(), primary.Addr()}, SourceConfig: ", on_divergence: continue",
	})
	must(replica.CatchUp(ctx, primary))
	r := s.start("action: mark")
	s.add("order", "a")
	s.await(rowStatuses, "a=PUBLISHED")
	expectCommand(t, r, 1, replica.Addr()+" is a replica", "switch-mode", "poll")
	s.deny()
	s.add("order", "b")
	waitRelayed(t, s.Site, r)
	must(replica.CatchUp(ctx, primary))
	must(primary.Kill())
	must(replica.Promote(ctx))
	must(s.Move(replica))
	s.grant()
	s.add("order", "c")
	s.await(statusCounts, "3 PUBLISHED")

	// Binlogs that are purged during an outage cost the marks of their rows, and nothing else.
	s.deny()
	s.add("order", "purged")
	s.exec("FLUSH BINARY LOGS")
	s.add("order", "d")
	waitRelayed(t, s.Site, r)
	stop(t, r)
	newest := s.value("SELECT LOCAL->>'$.binary_log_file' FROM performance_schema.log_status")
	must(s.KillSessions(testContext(t)))
	s.await("SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'", "0")
	s.exec("PURGE BINARY LOGS TO '" + newest + "'")
	s.grant()
	if r = s.drain(0, "action: mark"); !strings.Contains(r.Log(), "reason=purged") {
		t.Error("the purge was not reported")
	}
	s.expect(rowStatuses, "a=PUBLISHED b=PUBLISHED c=PUBLISHED purged=PENDING d=PUBLISHED")
	judge(t, s.Site, relaytest.Options{Restarts: 1})

	// A restored server gives the GTIDs of published transactions to new ones, which must wait for Kafka.
	backup := s.value("SELECT @@gtid_executed")
	s.deny()
	s.add("order", "lost", "lost")
	s.drain(1, "action: mark")
	s.exec("DELETE FROM orders_outbox")
	s.grant()
	s.exec(s.MySQL().ResetSQL() + "; SET GLOBAL gtid_purged = '" + backup + "'")
	r = s.start("action: mark")
	waitActive(t, r)
	s.add("order", "e")
	s.await(rowStatuses, "e=PUBLISHED") // first, because marking waits during a stall
	s.add("absent", "f")
	waitStatus(t, r, "the topic stalls", func(st status.Status) bool { return st.Stall != nil })
	stop(t, r)
	s.expect(rowStatuses, "e=PUBLISHED f=PENDING")
}

func TestMarkOnOtherServers(t *testing.T) {
	t.Parallel()
	for _, flavor := range sandbox.Flavors {
		t.Run(fmt.Sprint(flavor), func(t *testing.T) {
			t.Parallel()
			s := newMarkSite(t, e2e.SiteOptions{MySQL: flavor.Shared(t), Config: "poison: {policy: skip}"})
			s.exec("CREATE TABLE archive LIKE orders_outbox; GRANT INSERT ON archive TO <user>")
			s.deny()
			s.add("order", "a")
			s.add(e2e.PoisonKind, "b")
			s.exec(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('order', 'c', 'grün', '{"b":[1.0, 1e3, 12.50, 1e-9],  "a": "✓"}', 1)`)
			s.drain(1, "action: mark")
			s.grant()
			s.drain(0, "action: mark")
			s.expect(rowStatuses, "a=PUBLISHED b=FAILED c=PUBLISHED")
			s.start("action: mark, retention: 1s, archive: " + s.Database() + ".archive")
			s.add("order", "d")
			s.await(rowStatuses, "b=FAILED")
			s.expect("SELECT COUNT(*) FROM archive", "3")
		})
	}
}
