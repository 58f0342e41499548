package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

func TestEveryFlavorSnapshotsSkipsAndFailsOver(t *testing.T) {
	t.Parallel()
	for _, flavor := range sandbox.Flavors {
		for mode, o := range map[string]e2e.SiteOptions{
			"file": {}, "mysql": {MySQLStore: true}, "kafka": {KafkaStore: true}, "exactly-once": {ExactlyOnce: true},
		} {
			t.Run(string(flavor)+"/"+mode, func(t *testing.T) {
				t.Parallel()
				o.MySQL, o.Partitions, o.SaveInterval = flavor.Shared(t), 1, 100*time.Millisecond
				snapshotSkipAndFailOver(t, site(t, o))
			})
		}
	}
}

func snapshotSkipAndFailOver(t *testing.T, s *e2e.Site) {
	sandbox.Require(t, s.Fill(testContext(t), 30, 4))
	s.First = "snapshot"
	active := start(t, s, e2e.RelayOptions{})
	waitStatus(t, active, "the snapshot has ended", func(st status.Status) bool {
		return st.Role == status.RoleActive && st.Source.Connected && st.Snapshot == nil
	})
	expectCommand(t, active, 0, "columns fit the rules", "check")

	insert(t, s, goodRow("before"), poisonRow("skipped"))
	expectCommand(t, active, 0, "discard only this row", awaitPrintedSkip(t, active, "poison")...)
	sandbox.Require(t, s.ExecMany(testContext(t), "DELETE FROM orders_outbox WHERE aggregate_id = 'skipped'"))
	waitAllSaved(t, s, active)

	s.First = "latest" // a relay that overlooks the checkpoint now loses a row
	standby := start(t, s, e2e.RelayOptions{})
	waitStandby(t, standby)
	active.Freeze()
	insert(t, s, goodRow("between"))
	active.Kill()
	waitAllSaved(t, s, standby)
	stop(t, standby)
	judge(t, s, relaytest.Options{})
}

// waitAllSaved waits until the checkpoint covers all that is committed. The further write makes a relay save again,
// since a checkpoint in MySQL cannot contain its own save.
func waitAllSaved(t *testing.T, s *e2e.Site, r *e2e.Relay) {
	t.Helper()
	executed, err := s.Executed(testContext(t))
	sandbox.Require(t, err)
	sandbox.Require(t, s.ExecMany(testContext(t), "INSERT INTO orders (customer, amount) VALUES ('next', 1)"))
	sandbox.Require(t, r.WaitCheckpoint(testContext(t), executed))
}

func TestCheckSpeaksMariaDB(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	s := site(t, e2e.SiteOptions{MySQL: m})
	expect := func(statements string, wants ...string) {
		t.Helper()
		sandbox.Require(t, s.ExecMany(testContext(t), statements))
		out, err := s.Command(testContext(t), "check")
		text := strings.Join(strings.Fields(out.Stdout), " ")
		for _, want := range wants {
			if err != nil || out.Code == 0 || !strings.Contains(text, want) || strings.Contains(text, "PERSIST") {
				t.Errorf("want a failure with %q: %+v, %v", want, out, err)
			}
		}
	}
	expect("CHANGE MASTER 'n' TO MASTER_HOST='127.0.0.1', MASTER_USE_GTID=slave_pos, IGNORE_DOMAIN_IDS=(7)",
		"START SLAVE 'n';", "filters GTID domains")
	expect("SET default_master_connection = 'n'; SET GLOBAL replicate_rewrite_db = '"+s.Database()+"->other'",
		"replicate-rewrite-db")
	expect("SET GLOBAL binlog_format = MIXED; REVOKE REPLICATION SLAVE, SLAVE MONITOR ON *.* FROM "+s.Database(),
		"SET GLOBAL binlog_format = 'ROW'", "GRANT REPLICATION SLAVE ON", "GRANT SLAVE MONITOR ON")
}

func TestRulesReadMariaDBsJSONAndUUID(t *testing.T) {
	t.Parallel()
	const id, payload = "123e4567-e89b-12d3-a456-426655440000", `{ "z" : 1.50,"a":"b" }`
	for name, c := range map[string]struct{ rule, want string }{
		"spread": {
			`preset: none, topic: TOPIC, key: "{id}", value: "{payload->>$.a}", headers: [{name: "*", value: "{payload}"}]`,
			id + " b a=b z=1.5", // spreading normalizes the object as MySQL would
		},
		"debezium": {"preset: debezium, debezium: {topic_replacement: TOPIC}", "k " + payload + " id=" + id},
		"envelope": {
			`preset: cloudevents, topic: TOPIC, key: "{id}", ` +
				`cloudevents: {mode: structured, source: /s, type: t, subject: s, id: "{id}"}`,
			`"data":` + payload,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := sandbox.SharedKafka(t)
			topic := k.NewTopic(t, 1, nil)
			rule := "  - {table: <database>.e, " + strings.Replace(c.rule, "TOPIC", topic, 1) + "}\n"
			s := site(t, e2e.SiteOptions{MySQL: sandbox.MariaDB11.Shared(t), Rules: rule, Partitions: 1})
			sandbox.Require(t, s.ExecMany(testContext(t),
				"CREATE TABLE e (id UUID PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, payload JSON); "+
					"GRANT SELECT ON e TO "+s.Database()+"; INSERT INTO e VALUES ('"+id+"', 't', 'k', '"+payload+"')"))
			waitRelayed(t, s, start(t, s, e2e.RelayOptions{Args: []string{"--set", "on_halt=exit"}}))
			var got strings.Builder
			from := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}}
			sandbox.Require(t, relaytest.Consume(testContext(t), from, func(m relaytest.Message) error {
				fmt.Fprintf(&got, "%s %s", m.Key, m.Value)
				for _, h := range m.Headers {
					if !strings.HasPrefix(h.Key, "__debezium.") {
						fmt.Fprintf(&got, " %s=%s", h.Key, h.Value)
					}
				}
				return nil
			}))
			if !strings.Contains(got.String(), c.want) {
				t.Errorf("got %s, want %s", &got, c.want)
			}
		})
	}
}
