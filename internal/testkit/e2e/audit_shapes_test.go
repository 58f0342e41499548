//tier:slow

package e2e_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// newPlainSite has the tables plain_1 and plain_2. Their rule publishes the columns k and v to the topic that it
// returns, and has further settings.
func newPlainSite(t *testing.T, o e2e.SiteOptions, polls bool, key, settings string) (s *auditSite, topic string) {
	topic = sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	o.Rules = `  - {table: <database>.plain_%, preset: none, key: "{k}", value: "{v}", topic: ` + topic + settings + "}\n"
	s = newAuditSite(t, o, polls)
	s.exec("CREATE TABLE plain_1 (" + key + ", k VARCHAR(20), v VARCHAR(20), status VARCHAR(20) DEFAULT 'PENDING', " +
		"published_at DATETIME(6)); CREATE TABLE plain_2 LIKE plain_1; " +
		"GRANT SELECT, UPDATE, DELETE ON " + s.Database() + ".* TO <user>")
	return s, topic
}

const (
	serialKey = "id INT AUTO_INCREMENT PRIMARY KEY"
	idHeader  = `, headers: [{name: id, value: "{id}"}]`
	sharedKey = `, headers: [{name: idempotency_key, value: "{k}"}]`
	plainRow  = "INSERT INTO plain_%d (k, v) VALUES ('k', '%s');"
	// lostRow is published in neither mode.
	lostRow = "SET sql_log_bin = 0; INSERT INTO plain_%d (k, v, status) VALUES ('k', '%s', 'PUBLISHED');"
)

func (s *auditSite) expectFound(missing, unknown int64) {
	s.t.Helper()
	if st := s.audited(); st.Audit.Verified || st.Audit.Missing != missing || st.Audit.Unknown != unknown {
		s.t.Fatalf("want %d missing and %d unknown: %+v\n%q", missing, unknown, st.Audit, st.Warnings)
	}
}

func TestAuditDoesNotTakeTheRecordOfAnEqualRow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		polls  bool
		header string
	}{
		"binlog": {}, "poll": {polls: true}, "binlog, shared key": {header: sharedKey}, "poll, shared key": {true, sharedKey},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const partitioned = "id INT AUTO_INCREMENT, created_at TIMESTAMP(3) DEFAULT NOW(3), PRIMARY KEY (id, created_at)"
			s, topic := newPlainSite(t, e2e.SiteOptions{}, c.polls, partitioned, c.header)
			s.run(auditRepairs)
			s.exec(strings.Repeat(fmt.Sprintf(plainRow, 1, "same"), 2))
			s.expectVerified(2)
			for lost := range 2 { // nor that of a repair
				s.exec(fmt.Sprintf(lostRow, 1, "same"))
				a := s.audited().Audit
				if a.Repaired != int64(lost+1) || !a.Verified || len(committedMessages(t, topic)) != lost+3 {
					t.Fatalf("the audit says %+v", a)
				}
			}
		})
	}
}

func TestAuditRepairKeepsANewerValueWithoutAnID(t *testing.T) {
	t.Parallel()
	topic := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"cleanup.policy": "compact"})
	s := newAuditSite(t, e2e.SiteOptions{
		Rules: `  - {table: <database>.plain, preset: none, key: "k", value: "{v}", topic: ` + topic + "}\n",
	}, false)
	s.exec("CREATE TABLE plain (" + serialKey + ", v TEXT); GRANT SELECT ON plain TO <user>")
	s.run(auditWaits)
	s.skipPast("INSERT INTO plain (v) VALUES ('lost')")
	s.run(auditWaits)
	s.awaitAudit("has chosen its rows", func(a *status.Audit) bool { return len(a.Tables) > 0 })
	stop(t, s.relay)
	s.exec("INSERT INTO plain (v) VALUES ('newer')")
	s.run(auditRepairs)
	a := s.audited().Audit
	if records := committedMessages(t, topic); string(records[len(records)-1].Value) != "newer" || a.Missing != 1 {
		t.Errorf("the last value is %q; the audit says %+v", records[len(records)-1].Value, a)
	}
}

func TestAuditDoesNotTakeTheRecordOfAnotherPolledTable(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey, idHeader)
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "same") + fmt.Sprintf(plainRow, 1, "first"))
	s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'PUBLISHED'", "2")
	s.exec("UPDATE plain_1 SET v = 'updated' WHERE id = 2")
	s.expectVerified(2)
	s.exec(fmt.Sprintf(lostRow, 2, "same") + fmt.Sprintf(lostRow, 2, "second"))
	s.expectFound(2, 0)
}

func TestAuditReadsANewPolledTableFromItsBeginning(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey, idHeader)
	s.run()
	s.exec("CREATE TABLE later LIKE plain_1; INSERT INTO later (k, v, status) VALUES ('k', 'lost', 'PUBLISHED'), " +
		"('k', 'published', 'PENDING'); RENAME TABLE later TO plain_3")
	s.await("SELECT COUNT(*) FROM plain_3 WHERE status = 'PUBLISHED'", "2")
	s.expectFound(0, 1)
}

func TestAuditFollowsARenamedPolledTable(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey+", created_at DATETIME(6) DEFAULT NOW(6)", idHeader)
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "audited"))
	s.expectVerified(1)
	stop(t, s.relay)
	s.run(auditWaits)
	s.exec(fmt.Sprintf(plainRow, 1, "only published"))
	s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'PUBLISHED'", "2")
	stop(t, s.relay)

	s.exec("RENAME TABLE plain_1 TO plain_3")
	s.run()
	s.expectVerified(2)
	s.exec(fmt.Sprintf(lostRow, 3, "lost"))
	s.expectFound(1, 0)
}

func TestAuditReadsAPolledTableAgainAfterATruncate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ key, refill string }{
		"past the cursor":    {serialKey + ", created_at DATETIME(6) DEFAULT NOW(6)", fmt.Sprintf(plainRow, 1, "new")},
		"without created_at": {serialKey, ""},
		"older created_at":   {serialKey + ", created_at DATETIME DEFAULT '2020-01-01'", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, _ := newPlainSite(t, e2e.SiteOptions{}, true, c.key, idHeader)
			s.run()
			s.exec(strings.Repeat(fmt.Sprintf(plainRow, 1, "old"), 3))
			s.expectVerified(3)
			if c.refill != "" { // a lower greatest id alone is no alarm
				s.exec("DELETE FROM plain_1 WHERE id = 3")
				s.expectVerified(3)
			}
			stop(t, s.relay)
			s.exec("TRUNCATE plain_1; INSERT INTO plain_1 (k, v, status) VALUES ('k', 'lost', 'PUBLISHED');" +
				strings.Repeat(c.refill, 3))
			s.run()
			s.expectFound(0, 1)
		})
	}
}

func TestAuditReadsAFailedRowThatIsPolledAgain(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey, idHeader)
	s.run()
	s.exec("INSERT INTO plain_1 (k, v, status) VALUES ('k', 'retried', 'FAILED'), ('k', 'lost', 'FAILED'), " +
		"('k', 'stays', 'FAILED'), ('k', 'good', 'PENDING')")
	s.expectVerified(1)
	stop(t, s.relay)
	s.run()
	s.exec("UPDATE plain_1 SET status = 'PENDING' WHERE v = 'retried'")
	s.expectVerified(2)
	s.exec("UPDATE plain_1 SET status = 'PUBLISHED' WHERE v = 'lost'")
	s.expectFound(1, 0)
}

func TestAuditContinuesAfterSwitchMode(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		to, key, header  string
		missing, unknown int64
	}{
		"to poll":               {"poll", serialKey, idHeader, 1, 1},
		"to binlog":             {"binlog", serialKey, idHeader, 1, 1},
		"records without an id": {"poll", serialKey, "", 1, 2},
		"tables without a key":  {"poll", "id VARCHAR(36) DEFAULT (UUID()) PRIMARY KEY", idHeader, 0, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := e2e.SiteOptions{MySQL: sandbox.MariaDB11.Shared(t)} // its binlog is short, and the switch searches it
			s, _ := newPlainSite(t, o, false, c.key, c.header+", after_publish: {action: mark}")
			s.options.RuleConfig, s.First = ", after_publish: {action: mark}", ""
			modes := []string{"--set=source.start=latest", pollMode}
			if c.to == "binlog" {
				slices.Reverse(modes)
			}
			s.run(auditWaits, modes[0])
			s.exec(fmt.Sprintf(plainRow, 1, "published") +
				"SET sql_log_bin = 0; INSERT INTO plain_1 (k, v, status) VALUES ('lost', 'v', 'PUBLISHED'), " +
				"('f', 'v', 'FAILED')")
			s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'PUBLISHED'", "2")
			stop(t, s.relay)
			s.command(s.relay, "switch-mode", c.to, auditWaits)
			s.run(modes[1])
			s.expectFound(c.missing, c.unknown)
		})
	}
}

func TestAuditDoesNotTakeTheRecordOfAnotherPolledSource(t *testing.T) {
	t.Parallel()
	s := newShards(t, 2, fmt.Sprintf("audit: {enabled: true, delay: %s}", *auditDelay))
	for i := range 2 {
		sandbox.Require(t, s.Shard(i).Exec(t.Context(),
			"CREATE TABLE app.plain ("+serialKey+", v TEXT, status VARCHAR(20) DEFAULT 'PENDING')",
			"GRANT SELECT, UPDATE ON app.plain TO relay"))
	}
	r, err := s.Start(testContext(t), e2e.RelayOptions{Args: []string{
		pollMode, "--set=source.start=", "--set=tables.0.table=app.plain", "--set=tables.0.preset=none",
		"--set=tables.0.key=k", "--set=tables.0.value=v={v}",
	}})
	sandbox.Require(t, err)
	await := func(what string, ok func(*status.Audit) bool) (last status.Status) {
		waitOverview(t, r, what, func(v status.Overview) bool {
			last, _ = e2e.SourceOf(v, s.Shard(1).Name)
			return last.Audit != nil && ok(last.Audit)
		})
		return last
	}
	await("the audit has begun", func(a *status.Audit) bool { return !a.Since.IsZero() })
	sandbox.Require(t, s.Shard(0).Exec(t.Context(), "INSERT INTO app.plain (v) VALUES ('same')"))
	sandbox.Eventually(t, "the first row is published", func() bool { return len(committedMessages(t, s.Topic)) == 1 })
	sandbox.Require(t, s.Shard(1).Exec(t.Context(), "INSERT INTO app.plain (v, status) VALUES ('same', 'PUBLISHED')"))
	st := await("the second row is checked", func(a *status.Audit) bool { return a.Checked > 0 })
	if st.Audit.Verified || st.Audit.Unknown != 1 {
		t.Errorf("%+v\n%q", st.Audit, st.Warnings)
	}
}

func TestAuditAcceptsAnUpdateInATableWithoutAnIDColumn(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, "n INT AUTO_INCREMENT, day INT DEFAULT 5, PRIMARY KEY (n, day)", "")
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "first") + "UPDATE plain_1 SET v = 'second'")
	s.expectVerified(1)
	s.exec(fmt.Sprintf(lostRow, 1, "lost"))
	s.expectFound(1, 0)
	commandSays(t, s.relay, 0, "plain_1 id 2,5 not in Kafka", "status")
}

func TestAuditOfARuleInAnotherCaseThanTheServers(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{FoldNames: true})
	for name, polls := range map[string]bool{"binlog": false, "poll": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
			rule := "  - {table: <database>.Events, topic: " + topic +
				`, key: "{@table}", after_publish: {action: mark, retention: 1s}}` + "\n"
			s := newAuditSite(t, e2e.SiteOptions{MySQL: m, Rules: rule}, polls)
			s.exec("CREATE TABLE Events LIKE orders_outbox; GRANT SELECT, UPDATE, DELETE ON Events TO <user>")
			s.run(auditRepairs)
			row := func() string { return strings.Replace(e2e.InsertStatement(goodRow("k")), "orders_outbox", "Events", 1) }
			s.exec(row())
			s.expectVerified(1)
			s.await("SELECT COUNT(*) FROM Events", "0")
			s.exec("SET sql_log_bin = 0; " + row())
			s.audited()
			if m := committedMessages(t, topic); len(m) != 2 || string(m[0].Key) != string(m[1].Key) {
				t.Errorf("want two records with one spelling of the table: %+v", m)
			}
		})
	}
}

func TestAuditReleasesRowsOfThePreviousRules(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ rule, key string }{
		"another topic":     {"<other>, when: {k: [k]}", "k"},
		"another condition": {"<same>, when: {k: [k, old]}", "old"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey,
				", when: {k: [k]}, otherwise: ignore, after_publish: {action: delete}"+idHeader)
			s.run(auditWaits)
			rule := strings.NewReplacer("<same>", topic, "<other>", s.Topics()[0]).Replace(c.rule)
			reload(t, s.relay, strings.Replace(configOf(t, s.relay), topic+", when: {k: [k]}", rule, 1), true)
			s.exec("INSERT INTO plain_1 (k, v) VALUES ('" + c.key + "', 'kept')")
			waitRelayed(t, s.Site, s.relay)
			stop(t, s.relay)
			s.run()
			s.expectVerified(1)
			s.await("SELECT COUNT(*) FROM plain_1", "0")
		})
	}
}

func TestAuditPassesSkippedRowsWithoutASchema(t *testing.T) {
	t.Parallel()
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.URL.Path, "/known/") {
			http.Error(w, `{"error_code": 40401, "message": "Subject not found"}`, http.StatusNotFound)
			return
		}
		fmt.Fprint(w, `{"id": 7, "version": 1, "schema": "\"int\""}`)
	}))
	t.Cleanup(registry.Close)
	o := e2e.SiteOptions{Config: "schema_registry: {url: " + registry.URL + "}"}
	s, topic := newPlainSite(t, o, false, serialKey, idHeader+`, schema: {format: avro, subject: "{k}"}`)
	s.run()
	s.exec("INSERT INTO plain_1 (k, v) VALUES ('known', '1')")
	s.expectVerified(1)
	s.exec("INSERT INTO plain_1 (k, v) VALUES ('typo', '2')")
	waitStatus(t, s.relay, "the row waits for its schema", func(st status.Status) bool { return st.Stall != nil })
	s.command(s.relay, "skip", "--topic", topic)
	s.expectVerified(1)
	s.exec("SET sql_log_bin = 0; INSERT INTO plain_1 (k, v) VALUES ('known', '3')")
	s.expectFound(1, 0)
}

func TestAuditStopsARepairWhoseRecordIsRemoved(t *testing.T) {
	t.Parallel()
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+", created_at DATETIME(6) DEFAULT NOW(6)", idHeader)
	s.run(auditRepairs, "--set=audit.delay=4s")
	s.exec(fmt.Sprintf(lostRow, 1, "lost"))
	sandbox.Eventually(t, "the row is repaired", func() bool {
		return strings.Contains(s.relay.Log(), "the audit has published missing rows")
	})
	withKafkaAdmin(t, s.kafka, func(admin sarama.ClusterAdmin) error {
		return admin.DeleteRecords(topic, map[int32]int64{0: sarama.OffsetNewest})
	})
	st := s.awaitAudit("has looked again", func(a *status.Audit) bool { return a.Repaired > 0 })
	stopped := func(text string) bool { return strings.Contains(text, "the audit has stopped repairing rows") }
	if st.Audit.Verified || !slices.ContainsFunc(st.Warnings, stopped) {
		t.Errorf("%+v\n%q", st.Audit, st.Warnings)
	}
}

func TestAuditGoesOnAfterAFailoverDuringAnXATransaction(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{}) // a prepared transaction holds back every relay of its server
	s := newAuditSite(t, e2e.SiteOptions{MySQL: m, MySQLStore: true}, false)
	s.options.RuleConfig = ", after_publish: {action: delete}"
	s.run()
	standby := start(t, s.Site, s.options)
	waitStandby(t, standby)
	for _, name := range []string{"committed", "rolled back"} {
		s.exec(fmt.Sprintf("XA START '%s'; %s; XA END '%[1]s'; XA PREPARE '%[1]s'", name, e2e.InsertStatement(goodRow(name))))
	}
	s.add("order", "later")
	s.addUnlogged("lost")
	s.relay.Kill()
	s.relay = standby
	waitActive(t, standby)
	s.exec("XA COMMIT 'committed'; XA ROLLBACK 'rolled back'")
	s.expectFound(1, 0)
	s.command(s.relay, "dismiss", onlyLoss(t, s.relay, loss.Audit).ID)
	s.await("SELECT GROUP_CONCAT(aggregate_id) FROM orders_outbox", "lost")
}

func TestAuditKeepsRowsAfterAPurgeOfItsBinlog(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newAuditSite(t, e2e.SiteOptions{MySQL: m}, false)
	s.exec(randomIDs)
	s.options.RuleConfig = ", after_publish: {action: delete}"
	s.run(auditWaits)
	s.exec("CREATE TABLE other (id INT PRIMARY KEY); FLUSH BINARY LOGS")
	s.add("order", "kept")
	waitRelayed(t, s.Site, s.relay)
	stop(t, s.relay)
	sandbox.Require(t, m.PurgeAllBut(testContext(t), 1))
	s.run()
	s.expectFound(0, 1)
	onlyLoss(t, s.relay, loss.Unaudited)
	s.expect("SELECT COUNT(*) FROM orders_outbox", "1")
}

func TestAuditOfSeveralSources(t *testing.T) {
	t.Parallel()
	s := newShards(t, 2, fmt.Sprintf("audit: {enabled: true, delay: %s, on_missing: repair}", *auditDelay))
	r := startShards(t, s)
	await := func(what string, ok func(int, *status.Audit) bool) {
		for i := range 2 {
			waitOverview(t, r, what, func(v status.Overview) bool {
				st, _ := e2e.SourceOf(v, s.Shard(i).Name)
				return st.Audit != nil && ok(i, st.Audit)
			})
		}
	}
	await("the audits have begun", func(_ int, a *status.Audit) bool { return !a.Since.IsZero() })
	write(t, s.Shard(0), 1)
	write(t, s.Shard(1), 1)
	lost := e2e.InsertStatement(goodRow("lost"))
	sandbox.Require(t, s.Shard(1).Exec(t.Context(), "USE app", "SET sql_log_bin = 0", lost))
	await("only the second source is repaired", func(i int, a *status.Audit) bool {
		return a.Verified && a.Checked > int64(i) && a.Repaired == int64(i)
	})
}

func TestAuditTellsRowsWithTheSameIDApart(t *testing.T) {
	t.Parallel()
	const lost = "SET sql_log_bin = 0; INSERT INTO plain_1 (k, v) VALUES ('k', 'lost')"
	for name, before := range map[string]string{
		"deleted": fmt.Sprintf(plainRow, 1, "deleted") + "DELETE FROM plain_1;",
		"updated": strings.Repeat(fmt.Sprintf(plainRow, 1, "old"), 3) + "UPDATE plain_1 SET v = 'new';",
		"skipped": "INSERT INTO plain_1 (v) VALUES ('without a key');",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := e2e.SiteOptions{Config: "poison: {policy: skip}"}
			s, _ := newPlainSite(t, o, false, "seq INT AUTO_INCREMENT PRIMARY KEY, id INT DEFAULT 7", "")
			s.run(auditWaits)
			stop(t, s.relay)
			s.exec(before + lost)
			s.run()
			s.expectFound(1, 0)
			commandSays(t, s.relay, 0, "plain_1 id 7 not in Kafka", "status")
		})
	}
}

func TestAuditPassesRowsThatEarlierRulesSkipped(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{"policy": "poison.policy=halt", "value": "tables.3.value={v|or:k}"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, _ := newPlainSite(t, e2e.SiteOptions{Config: "poison: {policy: skip}"}, false, serialKey, idHeader)
			s.run(auditWaits)
			s.exec("INSERT INTO plain_1 (k, v) VALUES ('skipped', NULL), ('published', 'v')")
			waitRelayed(t, s.Site, s.relay)
			stop(t, s.relay)
			s.run("--set=" + change)
			s.expectVerified(2)
		})
	}
}

// The newer record is older than those that the audit reads.
func TestAuditDoesNotRepairAFailedRowThatAnOperatorHasClosed(t *testing.T) {
	t.Parallel()
	topic := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"cleanup.policy": "compact"})
	s := newAuditSite(t, e2e.SiteOptions{
		Rules: `  - {table: <database>.plain, preset: none, key: "{k}", value: "{v}", topic: ` + topic + idHeader + "}\n",
	}, true)
	s.exec("CREATE TABLE plain (" + serialKey + ", k TEXT, v TEXT, status VARCHAR(20) DEFAULT 'PENDING', " +
		"created_at DATETIME(6) DEFAULT (NOW(6) - INTERVAL 1 HOUR)); GRANT SELECT, UPDATE ON plain TO <user>")
	s.run("--set=tables.3.timestamp=created_at")
	s.exec("INSERT INTO plain (k, v, status) VALUES ('k', 'older', 'FAILED'); " +
		"INSERT INTO plain (k, v) VALUES ('k', 'newer'), ('other', 'last')")
	s.expectVerified(2)
	stop(t, s.relay)
	s.run(auditRepairs)
	s.expectVerified(2)
	s.exec("UPDATE plain SET status = 'PUBLISHED' WHERE v = 'older'")
	a := s.audited().Audit
	if records := committedMessages(t, topic); len(records) != 2 || a.Missing != 1 {
		t.Errorf("the last value is %q; the audit says %+v", records[len(records)-1].Value, a)
	}
}

// Commit markers leave gaps in the offsets, as compaction does.
func TestAuditDoesNotTakeItsRepairForANewerValue(t *testing.T) {
	t.Parallel()
	topic := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"cleanup.policy": "compact"})
	s := newAuditSite(t, e2e.SiteOptions{
		ExactlyOnce: true,
		Rules:       `  - {table: <database>.plain, preset: none, key: "{k}", value: "{v}", topic: ` + topic + "}\n",
	}, false)
	s.exec("CREATE TABLE plain (" + serialKey + ", k TEXT, v TEXT, created_at DATETIME(6) DEFAULT NOW(6)); " +
		"GRANT SELECT ON plain TO <user>")
	s.run(auditRepairs, "--set=audit.delay=3s")
	s.exec("SET sql_log_bin = 0; INSERT INTO plain (k, v) VALUES ('k', 'older')")
	sandbox.Eventually(t, "the row is repaired", func() bool {
		return strings.Contains(s.relay.Log(), "the audit has published missing rows")
	})
	s.exec("INSERT INTO plain (k, v) VALUES ('other', 'v'); SET sql_log_bin = 0; " +
		"INSERT INTO plain (k, v, created_at) SELECT k, 'newer', created_at + INTERVAL 1 SECOND FROM plain WHERE id = 1")
	a, records := s.audited().Audit, committedMessages(t, topic)
	if a.Verified && string(records[len(records)-1].Value) != "newer" {
		t.Errorf("Kafka lacks the newer value; the audit says %+v", a)
	}
}

// verify selects rows by created_at. An earlier start would repeat all rows whose records have expired since.
func TestAuditDatesALossByWhenItsRowWasWritten(t *testing.T) {
	t.Parallel()
	const times = ", created_at TIMESTAMP DEFAULT (NOW() - INTERVAL 3 HOUR), due TIMESTAMP DEFAULT NOW()"
	s, topic := newPlainSite(t, e2e.SiteOptions{}, true, serialKey+times, idHeader+", timestamp: due")
	s.run()
	s.exec(fmt.Sprintf(lostRow, 1, "scheduled") + "INSERT INTO plain_1 (k, v, status, created_at, due) " +
		"VALUES ('k', 'old event', 'PUBLISHED', NOW(), NOW() - INTERVAL 2 DAY)")
	s.expectFound(2, 0)
	p := onlyLoss(t, s.relay, loss.Audit)
	command, _, _ := strings.Cut(p.Repair, " --config")
	commandSays(t, s.relay, 0, "published 2 of 2", append(strings.Fields(command)[1:], "--repair", "--yes")...)
	n, age := len(committedMessages(t, topic)), time.Since(p.From)
	if n != 2 || age < 2*time.Hour || age > 24*time.Hour {
		t.Errorf("after %s, Kafka has %d records", p.Repair, n)
	}
}

func TestAuditAcceptsAChangeOfARowsPrimaryKey(t *testing.T) {
	t.Parallel()
	const key = "id CHAR(36) DEFAULT (UUID()), done INT DEFAULT 0, n INT AUTO_INCREMENT UNIQUE, PRIMARY KEY (id, done)"
	for _, header := range []string{idHeader, sharedKey} {
		s, _ := newPlainSite(t, e2e.SiteOptions{}, false, key, header)
		s.run()
		s.exec("BEGIN;" + fmt.Sprintf(plainRow, 1, "v") + "UPDATE plain_1 SET done = 1; COMMIT")
		s.expectVerified(1)
	}
}

func TestAuditNeedsARecordForEachTableAfterARuleChange(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader)
	s.run(auditWaits)
	s.exec(fmt.Sprintf(plainRow, 2, "published") + fmt.Sprintf(lostRow, 1, "lost"))
	waitRelayed(t, s.Site, s.relay)
	stop(t, s.relay)
	s.run("--set=tables.3.value=new {v}")
	s.expectFound(1, 0)
}

func TestAuditDoesNotTakeOneDeadLetterForTwoRows(t *testing.T) {
	t.Parallel()
	dead := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"max.message.bytes": "2000"})
	o := e2e.SiteOptions{Config: "poison: {policy: dead_letter, topic: " + dead + "}"}
	s, _ := newPlainSite(t, o, false, serialKey, "")
	s.exec("ALTER TABLE plain_1 MODIFY v MEDIUMTEXT")
	s.run(auditWaits)
	stop(t, s.relay)
	s.exec("INSERT INTO plain_1 (k, v) VALUES ('k', NULL), ('too large', REPEAT('x', 2000000));" +
		fmt.Sprintf(lostRow, 1, "lost"))
	s.run("--set=kafka.compression=none")
	s.expectFound(1, 0)
	commandSays(t, s.relay, 0, "plain_1 id 3 not in Kafka", "status")
}

func TestAuditAcceptsAnotherPrimaryKeyOfAPolledTable(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey+", created_at DATETIME NOT NULL DEFAULT NOW()", idHeader)
	for i, change := range []string{
		"DROP PRIMARY KEY, ADD PRIMARY KEY (id, created_at)", "MODIFY created_at DATETIME(6) NOT NULL DEFAULT NOW(6)",
	} {
		if i > 0 {
			stop(t, s.relay)
		}
		s.run(auditWaits)
		s.exec(fmt.Sprintf(plainRow, 1, "published"))
		s.await("SELECT COUNT(*) FROM plain_1 WHERE status <> 'PUBLISHED'", "0")
		stop(t, s.relay)
		s.exec("ALTER TABLE plain_1 " + change)
		s.run()
		s.expectVerified(int64(i + 1))
	}
	s.exec(fmt.Sprintf(lostRow, 1, "lost"))
	s.expectFound(1, 0)
}

func TestAuditKeepsRowsAfterAPollerTookOverWithoutItsCheckpoint(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey, idHeader+", after_publish: {action: mark, retention: 1s}")
	s.run()
	standby := start(t, s.Site, e2e.RelayOptions{Checkpoint: filepath.Join(t.TempDir(), "checkpoint")})
	waitStandby(t, standby)
	s.exec("INSERT INTO plain_1 (k, v, status, published_at) VALUES ('k', 'lost', 'PUBLISHED', NOW(6))")
	s.expectFound(1, 0)
	stop(t, s.relay)
	s.relay = standby
	s.expectFound(0, 0)
	p := onlyLoss(t, s.relay, loss.Unaudited)
	const count = "SELECT COUNT(*) FROM plain_1"
	if sandbox.Within(4*time.Second, func() bool { return s.value(count) == "0" }) {
		t.Fatal("the row is deleted")
	}
	commandSays(t, s.relay, 1, "plain_1 id 1", strings.Fields(strings.Split(p.Verify, " --config")[0])[1:]...)
	s.command(s.relay, "dismiss", p.ID)
	s.await(count, "0")
}

func TestAuditLeavesOutATableThatTheRulesExclude(t *testing.T) {
	t.Parallel()
	const excluded = `, when_not: {"@table": [plain_offsets]}, otherwise: ignore`
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey, excluded)
	s.exec("CREATE TABLE plain_offsets (consumer VARCHAR(20) PRIMARY KEY)")
	s.run()
	s.expectVerified(0)
}

func TestAuditDoesNotTakeOldRowsForNew(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		polls       bool
		key, change string
	}{
		"the newest row is deleted": {true, serialKey, "DELETE FROM plain_1 WHERE id = 2"},
		"created_at gets fractions": {
			true, serialKey + ", created_at DATETIME DEFAULT NOW()", "ALTER TABLE plain_1 MODIFY created_at DATETIME(6)",
		},
		"created_at becomes a local time": {
			false, "id CHAR(36) DEFAULT (UUID()) PRIMARY KEY, created_at TIMESTAMP DEFAULT NOW(), KEY (created_at)",
			"SET time_zone = '+13:00'; ALTER TABLE plain_1 MODIFY created_at DATETIME; SET time_zone = DEFAULT",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, _ := newPlainSite(t, e2e.SiteOptions{}, c.polls, c.key, "")
			s.exec(strings.Repeat(fmt.Sprintf(lostRow, 1, "old"), 2) + "SET sql_log_bin = 1")
			s.run(auditWaits)
			stop(t, s.relay)
			s.exec(c.change)
			s.run()
			s.expectVerified(0)
		})
	}
}

func TestAuditDoesNotTakeTheApplicationsFailedStatusForASkip(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader+", after_publish: {action: delete}")
	s.run()
	s.skipPast("INSERT INTO plain_1 (k, v, status) VALUES ('k', 'lost', 'FAILED')")
	s.run()
	s.expectFound(1, 0)
	commandSays(t, s.relay, 6, "replay --where", "verify", "--from", "table")
	s.command(s.relay, "replay", "--table", s.Database()+".plain_1", "--where", "id = 1", "--yes")
	s.command(s.relay, "verify", "--from", "table")
}

func TestAuditFindsARecordWhoseTimestampMarkingHasChanged(t *testing.T) {
	t.Parallel()
	const times = ", created_at TIMESTAMP(1) NULL, updated_at TIMESTAMP NULL ON UPDATE NOW()"
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey+times, idHeader+", timestamp: updated_at")
	s.run(auditWaits)
	s.exec("INSERT INTO plain_1 (k, v, created_at, updated_at) " +
		"VALUES ('k', 'v', NOW() - INTERVAL 3599.6 SECOND, NOW() - INTERVAL 1 HOUR)")
	s.await("SELECT status FROM plain_1", "PUBLISHED")
	stop(t, s.relay)
	s.run()
	s.expectVerified(1)
}

func TestAuditDoesNotMissARecordThatItCannotDate(t *testing.T) {
	t.Parallel()
	const updated = ", updated_at TIMESTAMP NULL ON UPDATE NOW()"
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey+updated, idHeader+", timestamp: updated_at")
	s.run(auditWaits)
	s.exec("INSERT INTO plain_1 (k, v, updated_at) VALUES ('k', 'v', NOW() - INTERVAL 1 HOUR)")
	s.await("SELECT status FROM plain_1", "PUBLISHED")
	stop(t, s.relay)
	s.run()
	s.expectFound(0, 1)
}

func TestAuditDoubtsAFailedStatusAfterTooManySkips(t *testing.T) {
	t.Parallel()
	o := e2e.SiteOptions{Config: "poison: {policy: skip}"}
	s, _ := newPlainSite(t, o, false, serialKey, idHeader+", after_publish: {action: mark}")
	s.run(auditWaits)
	s.exec("INSERT INTO plain_1 (v) VALUES ('no key')" + strings.Repeat(", ('no key')", 200))
	waitRelayed(t, s.Site, s.relay)
	stop(t, s.relay)
	s.exec("SET sql_log_bin = 0; INSERT INTO plain_1 (k, v, status) VALUES ('k', 'lost', 'FAILED')")
	s.run()
	s.expectFound(0, 1)
}

// The commit waits for a replica that does not exist. Meanwhile the binlog has the rows, and SELECT does not.
func TestAuditFindsTheRecordsOfASlowCommit(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	s, _ := newPlainSite(t, e2e.SiteOptions{MySQL: m}, false, serialKey, "")
	s.run()
	s.exec("SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC, GLOBAL rpl_semi_sync_master_timeout = 3600000, " +
		"GLOBAL rpl_semi_sync_master_enabled = 1")
	committed := make(chan error, 1)
	go func() {
		committed <- m.Exec(t.Context(), "INSERT INTO "+s.Database()+".plain_1 (k, v) VALUES ('k', 'a'), ('k', 'b')")
	}()
	s.awaitAudit("has read the INSERT", func(a *status.Audit) bool { return a.Checked == 2 })
	s.exec("SET GLOBAL rpl_semi_sync_master_enabled = 0")
	sandbox.Require(t, <-committed)
	s.expectVerified(4)
	s.exec(fmt.Sprintf(lostRow, 1, "a"))
	s.expectFound(1, 0)
}

func TestAuditMissesNoRowAfterItsTableGotAnotherID(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ key, change string }{
		"id":  {"n INT AUTO_INCREMENT PRIMARY KEY", "ADD id INT DEFAULT 7"},
		"key": {"n INT AUTO_INCREMENT UNIQUE, id INT DEFAULT 7", "ADD part INT DEFAULT 7, ADD PRIMARY KEY (n, part)"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, _ := newPlainSite(t, e2e.SiteOptions{}, false, c.key, "")
			s.run(auditWaits)
			// A pass that is beginning could take the row without its INSERT, and each would then find the record.
			stop(t, s.relay)
			s.exec(fmt.Sprintf(plainRow, 1, "published"))
			s.run(auditWaits)
			waitRelayed(t, s.Site, s.relay)
			stop(t, s.relay)
			s.exec("ALTER TABLE plain_1 " + c.change)
			s.run()
			s.expectFound(0, 1)
			s.exec(fmt.Sprintf(lostRow, 1, "lost"))
			s.expectFound(1, 1)
		})
	}
}
