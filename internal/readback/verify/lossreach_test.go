//tier:long

package verify_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAPossibleLossOfATableWithoutARuleIsNotProved(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	s.sql("CREATE TABLE outbox2 LIKE outbox", "INSERT INTO outbox2 (aggregate_id, payload) VALUES ('a', '1')")
	s.relay()
	takeover := time.Now().Add(-time.Hour)
	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		c.Losses = c.Losses.Add(loss.Loss{
			Reason: loss.UnwatchedTable, From: takeover, Tables: []string{s.database + ".outbox2"},
		}, takeover)
	})
	s.prints(6, "no rule covers "+s.database+".outbox2", "verify", "--since", "1m", "--from", "table")
	s.verify(0, "0 delivered", "--table", s.database+".outbox")
	s.table = "outbox%"
	s.verify(1, "0 delivered, 1:missing", "--since", "2h", "--from", "table")
}

func TestAPossibleLossNamesRowsWhoseEventIsOlder(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{rule: idRule + ", timestamp: occurred_at"})
	s.sql("ALTER TABLE outbox DROP created_at, ADD occurred_at DATETIME DEFAULT (UTC_TIMESTAMP() - INTERVAL 2 DAY)")
	s.relay()
	s.insert(1, "a")
	s.relay()
	s.insertUnlogged(2, "a")
	s.verify(0, "0 delivered", "--since", "2h", "--from", "table")
	s.losePurged()
	s.verify(6, "0 delivered, 2:unknown", "--since", "2h", "--from", "table")
	s.verify(1, "1 delivered, 2:missing", "--since", "3d", "--from", "table")
}

//tier:slow
func TestTheRecordOfAnEarlierEqualRowDoesNotHideALostOne(t *testing.T) {
	t.Parallel()
	const rule = `topic: $TOPIC, preset: none, key: "{aggregate_id}", value: same, timestamp: created_at`
	s := started(t, setup{rule: rule})
	s.sql("INSERT INTO outbox (aggregate_id, created_at) VALUES ('a', UTC_TIMESTAMP() - INTERVAL 2 DAY)")
	s.relay()
	s.unlogged("INSERT INTO outbox (aggregate_id, created_at) VALUES ('a', UTC_TIMESTAMP())")
	s.loseAudited()
	s.verify(0, "0 delivered, 2:missing", "--since", "1m", "--from", "table", "--repair", "--yes")
	s.equal("records", s.contents(s.topic), "a=same a=same")
}

//tier:slow
func TestTheRecordOfADeletedEqualRowDoesNotHideALostOne(t *testing.T) {
	t.Parallel()
	const rule = `topic: $TOPIC, preset: none, key: "{aggregate_id}", value: same, timestamp: created_at`
	s := started(t, setup{rule: rule})
	s.sql("INSERT INTO outbox (aggregate_id, created_at) VALUES ('a', UTC_TIMESTAMP() - INTERVAL 10 MINUTE)")
	s.relay()
	s.sql("DELETE FROM outbox")
	s.unlogged("INSERT INTO outbox (aggregate_id, created_at) VALUES ('a', UTC_TIMESTAMP())")
	s.loseAudited()
	s.verify(0, "0 delivered, 2:missing", "--since", "1m", "--from", "table", "--repair", "--yes")
	s.equal("records", s.contents(s.topic), "a=same a=same")

	s.sql("ALTER TABLE outbox DROP created_at")
	s.rule = strings.TrimSuffix(rule, ", timestamp: created_at")
	s.verify(0, "2 delivered", "--since", "1m")
	s.insertUnlogged(3, "a")
	s.prints(6, "can be mistaken for that of an identical row", "verify", "--since", "1m", "--where", "TRUE")
}

func TestAnIgnoredStatementWriteIsNotProved(t *testing.T) {
	t.Parallel()
	s := started(t, setup{source: ", on_statement_write: ignore"})
	s.insert(1, "a")
	before := time.Now().Format(time.RFC3339Nano)
	s.sql("SET binlog_format = STATEMENT")
	s.insert(2, "a")
	s.sql("SET binlog_format = ROW", "DELETE FROM outbox WHERE id = 2")
	s.relay()
	s.editCheckpoint(func(c *checkpoint.Checkpoint) { c.Losses = nil })
	s.verify(0, "1 delivered", "--until", before)
	s.prints(6, "only some of the deleted rows were checked", "verify")
}

// A topic that is older than its retention has deleted records, and an outage may outlast that retention.
func TestRetentionDoesNotKeepALostRowFromItsRepair(t *testing.T) {
	t.Parallel()
	for _, dated := range []bool{false, true} {
		s := newSystem(t, setup{rule: idRule, topicConfigs: map[string]string{"retention.ms": "86400000"}})
		s.relay()
		for id := 1; id <= 4; id++ {
			s.insertUnlogged(id, "a")
		}
		s.unlogged("UPDATE outbox SET created_at = NOW() - INTERVAL ELT(id, 200, 100, 50, 0) HOUR")
		s.publishedAt(1, time.Now().Add(-200*time.Hour))
		s.publishedAt(2, time.Now().Add(-100*time.Hour))
		s.publishedAt(4, time.Now())
		want, contents := "1 delivered, 1:expired, 2:expired, 3:missing", "a=4 a=3"
		if dated {
			s.deleteRecordsBefore(2)
		} else {
			s.unlogged("ALTER TABLE outbox DROP created_at")
			s.deleteRecordsBefore(1)
			want, contents = "2 delivered, 1:expired, 3:missing", "a=2 a=4 a=3"
		}
		s.editCheckpoint(func(c *checkpoint.Checkpoint) {
			c.Losses = c.Losses.Add(loss.Loss{Reason: loss.Purged, From: time.Now().Add(-51 * time.Hour)}, time.Now())
		})
		s.verify(0, want, "--where", "TRUE", "--repair", "--yes")
		s.equal("records", s.contents(s.topic), contents)
	}
}

//tier:slow
func TestALostRowAboutAnOldEventIsNotTakenForExpired(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{
		rule: idRule + ", timestamp: occurred_at", topicConfigs: map[string]string{"retention.ms": "86400000"},
	})
	s.sql("ALTER TABLE outbox ADD occurred_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP")
	s.relay()
	s.insertUnlogged(1, "a")
	s.insertUnlogged(2, "a")
	s.unlogged("UPDATE outbox SET occurred_at = NOW() - INTERVAL 5 DAY",
		"UPDATE outbox SET created_at = occurred_at WHERE id = 1")
	s.publishedAt(1, time.Now())
	s.deleteRecordsBefore(1)
	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		c.Losses = c.Losses.Add(loss.Loss{Reason: loss.Skipped, From: time.Now().Add(-time.Minute)}, time.Now())
	})
	s.verify(1, "0 delivered, 1:expired, 2:missing", "--from", "table")
	s.unlogged("ALTER TABLE outbox DROP created_at")
	s.prints(6, "it is not known when they were written", "verify", "--from", "table", "--since", "1m")
	s.prints(6, "it is not known when they were written", "verify", "--from", "table")
}

//tier:slow
func TestAPossibleLossNamesRowsWhoseTimeIsInAnotherZone(t *testing.T) {
	t.Parallel()
	for column, rule := range map[string]string{"TIMESTAMP": "", "DATETIME": ", timestamp: created_at"} {
		t.Run(column, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, setup{rule: defaultRule + rule})
			s.sql("ALTER TABLE outbox MODIFY created_at " + column + " NULL")
			s.relay()
			s.insertUnlogged(1, "a")
			s.insertUnlogged(2, "a")
			s.unlogged("SET time_zone = '+00:00'", "UPDATE outbox SET created_at = NOW() - INTERVAL ELT(id, 72, 8) HOUR")
			s.losePurged()
			s.verify(6, "0 delivered, 2:unknown", "--since", "1m", "--from", "table")
			s.verify(1, "0 delivered, 1:missing, 2:missing", "--since", "1970-01-01T00:00:00Z", "--from", "table")
			s.verify(0, "0 delivered, 2:missing", "--since", "1d", "--from", "table", "--repair", "--yes")
		})
	}
}

// losePurged records a possible loss that begins now.
func (s *system) losePurged() {
	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		c.Losses = c.Losses.Add(loss.Loss{Reason: loss.Purged, From: time.Now()}, time.Now())
	})
}

func TestAPossibleLossNamesABackdatedRowAfterOneInItsRange(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	for id := 1; id <= 3; id++ {
		s.insertUnlogged(id, "a")
	}
	s.unlogged("UPDATE outbox SET created_at = NOW() - INTERVAL 5 DAY WHERE id <> 2")
	s.losePurged()
	s.verify(1, "0 delivered, 2:missing, 3:unknown", "--since", "1m", "--from", "table")
}

func TestTheRecordOfAnotherTablesRowDoesNotHideALostOne(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{table: "outbox%", rule: idRule})
	s.sql("CREATE TABLE outbox2 LIKE outbox")
	s.relay()
	s.unlogged("INSERT INTO outbox2 (id, aggregate_id, payload, created_at) VALUES (1, 'a', '1', NOW() - INTERVAL 3 DAY)")
	s.publishedAt(1, time.Now().Add(-72*time.Hour))
	s.insertUnlogged(1, "a")
	s.losePurged()
	s.verify(1, "0 delivered, 1:missing", "--since", "1m", "--from", "table")
}

//tier:slow
func TestALostRowIsNotMatchedByItsIDAlone(t *testing.T) {
	t.Parallel()
	rule := strings.Replace(idRule, "{payload}", "{payload} {status}", 1) + ", after_publish: {action: mark}"
	s := newSystem(t, setup{table: "outbox%", rule: rule})
	s.sql("CREATE TABLE outbox2 LIKE outbox")
	s.relay()
	s.insert(1, "a")
	s.relay()
	s.losePurged()
	s.verify(0, "1 delivered", "--from", "table")
	s.unlogged("INSERT INTO outbox2 (id, aggregate_id, payload, status) VALUES (1, 'a', '2', 'PUBLISHED')")
	s.verify(6, "1 delivered, 1:unknown", "--from", "table")
	s.unlogged("UPDATE outbox2 SET status = 'PENDING'")
	s.verify(0, "1 delivered, 1:different", "--where", "TRUE", "--repair", "--yes")
	s.equal("records", s.contents(s.topic), "a=1 PENDING a=2 PENDING")
}

//tier:slow
func TestARedrivenDeadLetterDoesNotHideALostRecord(t *testing.T) {
	t.Parallel()
	s := started(t, setup{
		topicConfigs: map[string]string{"max.message.bytes": "2000"}, kafka: ", compression: none",
		top: "poison: {policy: dead_letter, topic: " + sandbox.SharedKafka(t).NewTopic(t, 1, nil) + "}",
	})
	s.sql("INSERT INTO outbox (aggregate_id, payload) VALUES ('a', JSON_QUOTE(REPEAT('x', 3000))), (NULL, '2')")
	s.relay()
	s.losePurged()
	s.verify(0, "0 delivered, 1:dead_lettered, 2:dead_lettered", "--from", "table")

	admin, err := s.broker.Admin()
	s.must(err)
	defer admin.Close()
	s.must(admin.AlterConfig(sarama.TopicResource, s.topic, nil, false))
	sandbox.Eventually(t, "redrive publishes the large row", func() bool {
		_ = s.command("dead-letter", "redrive").Run() // it fails until the broker has dropped the limit
		return len(s.records(s.topic)) > 0
	})
	s.verify(0, "1 delivered, 2:dead_lettered", "--from", "table")
	s.deleteRecordsBefore(1)
	s.verify(1, "0 delivered, 1:missing, 2:dead_lettered", "--from", "table")
}

func TestTheRepairOfAPolledRowThatTheAuditFoundSucceeds(t *testing.T) {
	t.Parallel()
	s := started(t, setup{source: ", mode: poll"})
	s.sql("INSERT INTO outbox (aggregate_id, payload, status) VALUES ('a', '1', 'PUBLISHED')")
	lose := func(reason loss.Reason) {
		s.editCheckpoint(func(c *checkpoint.Checkpoint) {
			c.Losses = c.Losses.Add(loss.Loss{Reason: reason, From: time.Now()}, time.Now())
		})
	}
	lose(loss.Audit)
	s.verify(0, "0 delivered, 1:missing", "--since", "1m", "--repair", "--yes")
	lose(loss.KafkaTruncated)
	s.prints(6, "which poll mode cannot check", "verify")
}

func TestALossSince1970DoesNotRepeatAllExpiredRows(t *testing.T) {
	t.Parallel()
	s := started(t, setup{rule: idRule, topicConfigs: map[string]string{"retention.ms": "86400000"}})
	s.insertUnlogged(1, "a")
	s.unlogged("UPDATE outbox SET created_at = NOW() - INTERVAL 100 HOUR")
	s.publishedAt(1, time.Now())
	s.deleteRecordsBefore(1)
	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		c.Losses = c.Losses.Add(loss.Loss{Reason: loss.Audit, From: time.Unix(0, 0)}, time.Now())
	})
	s.verify(6, "0 delivered, 1:unknown", "--from", "table")
}

func TestABinlogDoesNotCoverTheSecondOfItsReset(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	out, _ := s.run(0, "verify", "--json")
	var report struct {
		Begin time.Time `json:"binlog_since"`
	}
	s.must(json.Unmarshal([]byte(out), &report))
	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		c.Losses = c.Losses.Add(loss.Loss{Reason: loss.BinlogReset, From: report.Begin}, time.Now())
	})
	s.prints(6, "extends beyond the binlog", "verify", "--since", report.Begin.Format(time.RFC3339))
}
