//tier:long

package verify_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

func (s *system) unlogged(statements ...string) {
	s.Helper()
	s.sql("SET sql_log_bin = 0")
	s.sql(statements...)
	s.sql("SET sql_log_bin = 1")
}

func (s *system) executed() (set string) {
	s.must(s.conn.QueryRowContext(s.Context(), "SELECT @@global.gtid_executed").Scan(&set))
	return set
}

// editCheckpoint changes the checkpoint of a relay that is not running.
func (s *system) editCheckpoint(edit func(*checkpoint.Checkpoint)) {
	s.Helper()
	data, err := os.ReadFile(s.checkpointPath())
	s.must(err)
	c, err := checkpoint.Unmarshal(data, "r"+s.database[len(s.database)-8:])
	s.must(err)
	edit(c)
	data, err = checkpoint.Marshal(c)
	s.must(err)
	s.must(os.WriteFile(s.checkpointPath(), data, 0o600))
}

// passUnread moves the checkpoint to the end of the binlog, as a bug might.
func (s *system) passUnread() {
	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		s.must(c.GTIDSet.UnmarshalText([]byte(s.executed())))
		c.BinlogFile, c.BinlogPosition, c.Last = "", 0, nil
	})
}

// publishedAt writes the record of insert(id, "a") with a timestamp.
func (s *system) publishedAt(id int, at time.Time) {
	c := sarama.NewConfig()
	c.Producer.Return.Successes, c.Producer.Retry.Max, c.Metadata.Retry.Max = true, 1000, 1000
	producer, err := sarama.NewSyncProducer(s.broker.Addrs(), c)
	s.must(err)
	defer producer.Close()
	text := fmt.Append(nil, id)
	_, _, err = producer.SendMessage(&sarama.ProducerMessage{
		Topic: s.topic, Key: sarama.StringEncoder("a"), Value: sarama.ByteEncoder(text), Timestamp: at,
		Headers: []sarama.RecordHeader{{Key: []byte("id"), Value: text}},
	})
	s.must(err)
}

// idRule makes the records that publishedAt writes.
const idRule = defaultRule + `, preset: none, key: "{aggregate_id}", value: "{payload}", ` +
	`headers: [{name: id, value: "{id}"}]`

func (s *system) deleteRecordsBefore(offset int64) {
	admin, err := s.broker.Admin()
	s.must(err)
	defer admin.Close()
	s.must(admin.DeleteRecords(s.topic, map[int32]int64{0: offset}))
}

func TestARowThatTheApplicationDeletedIsNotOverlooked(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	s.insert(1, "a")
	s.relay()
	s.insert(2, "a")
	s.sql("DELETE FROM outbox WHERE id = 2")
	s.passUnread()
	s.insert(2, "b") // the id comes again
	s.relay()
	s.verify(1, "2 delivered, 2:missing")
	s.prints(6, "cannot select deleted rows", "verify", "--where", "aggregate_id = 'a' AND id = 2")
	s.prints(0, "covered: no deleted rows", "verify", "--from", "table")
	s.equal("repaired", s.verify(0, "2 delivered, 2:missing", "--since", "1h", "--repair", "--yes").Repaired, 1)
	s.equal("records", s.contents(s.topic), "a=1 b=2 a=2")
}

func TestARowThatChangedBeforeTheSnapshotCountsOnce(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{})
	s.insert(1, "a")
	s.sql("UPDATE outbox SET payload = '10'")
	s.run(0, "run", "--until-caught-up", "--set", "source.start=snapshot")
	s.equal("rows", s.verify(0, "1 delivered").Rows, 1)
}

func TestALostRowThatNoLongerMatchesItsRuleIsMissing(t *testing.T) {
	t.Parallel()
	s := started(t, setup{rule: defaultRule + ", when: {event_type: [Created]}, otherwise: ignore"})
	s.insert(1, "a")
	s.sql("UPDATE outbox SET event_type = 'Done'")
	s.passUnread()
	s.verify(1, "0 delivered, 1:missing")
}

// limitedAccount creates an account that may read one table, and returns the flag that selects it.
func (s *system) limitedAccount(table string) string {
	user := "u" + s.database[len(s.database)-8:]
	s.sql("CREATE USER "+user, "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+user,
		"GRANT SELECT ON "+table+" TO "+user)
	return "--set=source.user=" + user
}

func TestATableThatTheAccountCannotSeeIsNamed(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{table: "outbox%"})
	s.sql("CREATE TABLE outbox2 " + outboxColumns)
	s.relay()
	s.sql("INSERT INTO outbox2 (aggregate_id, payload) VALUES ('b', '1')")
	s.relay()
	s.prints(6, "only the binlog is checked for table "+s.database+".outbox2", "verify", s.limitedAccount("outbox"))
}

func TestARangeDoesNotOverlookRowsWithADoubtfulTime(t *testing.T) {
	t.Parallel()
	const now = "UNIX_TIMESTAMP()"
	for name, c := range map[string]struct {
		column, time, rule string
		code               int
		want               string
	}{
		"null":          {"TIMESTAMP NULL", "NULL", "", 6, "2:unknown"},
		"zero":          {"BIGINT NULL", "0", "", 6, "2:unknown"},
		"zone behind":   {"DATETIME NULL", "NOW() - INTERVAL 5 HOUR", "", 6, "2:unknown"},
		"zone is known": {"DATETIME NULL", "UTC_TIMESTAMP() - INTERVAL 5 HOUR", "Etc/GMT+5", 1, "2:missing"},
		"seconds":       {"INT UNSIGNED NULL", now, "", 1, "2:missing"},
		"milliseconds":  {"BIGINT NULL", now + " * 1000", "", 1, "2:missing"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, setup{})
			if c.rule != "" {
				s.rule += ", poll: {time_zone: " + c.rule + "}"
			}
			s.sql("ALTER TABLE outbox DROP created_at, ADD created_at " + c.column)
			s.relay()
			insert := "INSERT INTO outbox (aggregate_id, payload, created_at) VALUES ('a', '1', " + c.time + ")"
			s.sql(insert)
			s.relay()
			s.unlogged(insert)
			s.verify(c.code, "1 delivered, "+c.want, "--since", "2h")
			if name == "null" || name == "seconds" { // as a possible loss without a beginning prints it
				s.verify(c.code, "1 delivered, "+c.want, "--since", "1970-01-01T00:00:00Z")
			}
			if c.code == 6 {
				s.prints(1, "were left out", "replay", "--since", "2h", "--where", "TRUE", "--yes")
			}
		})
	}
}

func TestLaterRowsDateARowWithoutATime(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{rule: idRule, topicConfigs: map[string]string{"retention.ms": "86400000"}})
	s.sql("ALTER TABLE outbox DROP created_at")
	s.relay()
	for id, age := range []time.Duration{50 * time.Hour, 49 * time.Hour, 0, 0} {
		s.insertUnlogged(id+1, "a")
		if id != 2 {
			s.publishedAt(id+1, time.Now().Add(-age))
		}
	}
	s.deleteRecordsBefore(1)
	s.verify(6, "2 delivered, 1:expired, 3:unknown")
	s.verify(6, "1 delivered, 3:unknown", "--since", "2h")
}

func TestALostRowBetweenRetainedRecordsHasNotExpired(t *testing.T) {
	t.Parallel()
	s := started(t, setup{
		rule: defaultRule + ", timestamp: created_at", topicConfigs: map[string]string{"retention.ms": "3600000"},
	})
	const insert = "INSERT INTO outbox (aggregate_id, payload, created_at) VALUES "
	const row = "('a', '1', UTC_TIMESTAMP() - INTERVAL %d MINUTE)"
	s.sql(insert + fmt.Sprintf(row+","+row+","+row, 100, 90, 0))
	s.relay()
	s.unlogged(insert + fmt.Sprintf(row, 80))
	s.deleteRecordsBefore(1)
	s.verify(1, "2 delivered, 1:expired, 4:missing")

	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		c.Losses = c.Losses.Add(loss.Loss{Reason: loss.KafkaTruncated}, time.Now())
	})
	s.verify(1, "2 delivered, 1:unknown, 4:missing")
}

func TestABinlogThatIsYoungerThanItsTableProvesNothing(t *testing.T) {
	t.Parallel()
	s := started(t, setup{rule: idRule})
	s.prints(0, "the binlog does not go back as far as --since", "replay", "--since", "3000d", "--yes")
	restored := time.Now().AddDate(-5, 0, 0)
	s.insertUnlogged(1, "a")
	s.unlogged("UPDATE outbox SET created_at = '" + restored.Format(time.DateOnly) + "'")
	s.prints(1, "the tables have older rows", "replay", "--since", "3000d", "--yes")
	s.topic = s.broker.NewTopic(t, 1, map[string]string{"retention.ms": "-1"})
	s.publishedAt(1, restored)
	s.prints(6, "does not go back to --since", "verify", "--since", "3000d")
	s.verify(0, "1 delivered")
}

func TestVerifyNamesThePoisonRowThatHaltsTheRelay(t *testing.T) {
	t.Parallel()
	s := started(t, setup{})
	s.insert(1, "")
	s.insert(2, "a")
	s.prints(6, "the relay halts at "+s.database+".outbox id 1, a poison row (null_key)", "verify")
}

// The table is the README's, which has no time column.
func TestTheCommandOfAPossibleLossRepairsWhatTheTableHas(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{mysql: sandbox.RunMySQL(t, sandbox.MySQLOptions{})})
	s.sql("ALTER TABLE outbox DROP created_at, DROP updated_at, DROP status")
	s.relay()
	s.insert(1, "a")
	s.relay()
	s.verify(0, "1 delivered", "--since", "2h")
	s.insert(2, "a")
	s.insert(3, "a")
	s.sql("DELETE FROM outbox WHERE id = 3")
	s.purgeBinlogs()
	s.prints(6, "the relay halts before it can read further (purged)", "verify")
	s.run(0, "run", "--until-caught-up", "--set", "source.on_gap=skip")
	var losses loss.List
	s.editCheckpoint(func(c *checkpoint.Checkpoint) { losses = c.Losses })
	s.equal("possible losses", len(losses), 1)

	flags := strings.Fields(losses[0].VerifyCommand())[2:]
	s.prints(6, "published 1 of 1", append([]string{"verify", "--repair", "--yes"}, flags...)...)
	s.equal("records", s.contents(s.topic), "a=1 a=2")
	s.prints(6, "possible loss "+losses[0].ID, "verify")
	s.editCheckpoint(func(c *checkpoint.Checkpoint) { c.Losses = nil })
	s.prints(0, "covered: the binlog since 2", "verify")

	s.sql("SET GLOBAL read_only = ON")
	s.prints(0, "on the replica at", "verify")
	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		s.must(c.GTIDSet.UnmarshalText([]byte(s.executed() + ",3e11fa47-71ca-11e1-9e33-c80aa9429562:1")))
	})
	s.prints(6, "is missing transactions that the relay has already read", "verify", "--from", "table")
}

func TestOneRecordDoesNotCountForEqualRowsOfTwoSources(t *testing.T) {
	t.Parallel()
	west := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newSystem(t, setup{
		top: fmt.Sprintf("sources: [{name: east, address: $MYSQL}, {name: west, address: %q}]", west.Addr()),
	})
	insertWest := func(logged, id int) {
		s.must(west.Exec(t.Context(), fmt.Sprint("SET sql_log_bin = ", logged),
			fmt.Sprintf("INSERT INTO %s.outbox (id, aggregate_id, payload) VALUES (%d, 'a', '%[2]d')", s.database, id),
			"SET sql_log_bin = 1"))
	}
	s.must(west.Exec(t.Context(), "CREATE DATABASE "+s.database, "CREATE TABLE "+s.database+".outbox "+outboxColumns))
	s.insert(1, "a")
	s.insert(2, "a")
	insertWest(1, 1)
	s.run(0, "run", "--until-caught-up", "--set", "source.start=snapshot")
	s.insert(3, "a")
	s.insert(4, "a")
	insertWest(1, 3)
	s.relay()
	s.run(0, "verify")

	insertWest(0, 2) // the record of a snapshot has no GTID
	s.prints(6, "Kafka has 1 too few records", "verify")
	insertWest(0, 4)
	s.verify(1, "3 delivered, 4:missing", "--source", "west")
}
