//tier:long

package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestAConditionOnAnUpdatedColumnIsNeitherAdvisedNorPassed(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON, phase INT DEFAULT 0"), orderEvents(60)
	s.insertEach(events, plainRow)
	s.sql("UPDATE %s SET phase = 1 WHERE id NOT BETWEEN 31 AND 33")
	s.sendEach(slices.Delete(events, 30, 33), plainRecord)

	wantCount(t, s.compareRule(0, s.plainRule(""), "fnv1a"), "when_not", 0)
	for _, condition := range []string{"when_not: {phase: [0]}, otherwise: ignore", "when: {phase: [1]}"} {
		s.compareRule(1, s.plainRule(", "+condition), "fnv1a", "0 of 57", "as it was inserted")
	}
	s.compareRule(0, s.plainRule(", when: {phase: [0]}, otherwise: ignore"), "fnv1a", "57 of 57")
}

func TestInitPrintsTheGrantThatShowsDeletedRows(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(30)
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)
	s.sql("DELETE FROM %s")
	args := s.initCommand("--brokers", s.k.Addrs()[0], "--topics", s.topic, "--production",
		"--mysql", "mysql://"+s.reader+":watching@"+s.m.Addr())

	mysqlExec(t, s.m, regexp.MustCompile(`GRANT [^;]*`).FindString(s.exits(1, args...)))
	out := s.exits(1, args...)
	t.Log(out)
	wantCount(t, out, "--set source.start=", 2)
	wantCount(t, out, "watching", 0)

	// No worker can see a row that its own transaction deletes, so the table has one reading.
	mysqlExec(t, s.m, "CREATE PROCEDURE "+s.table+"_emit() BEGIN START TRANSACTION; "+
		"INSERT INTO outbox SET payload = '{}'; DELETE FROM outbox; COMMIT; END", "CALL "+s.table+"_emit()")
	wantCount(t, s.exits(0, args...), "start: snapshot", 0)
}

func TestAnAddedTableIsNotAdvisedToMoveTheKeysOfAnother(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(60)
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)
	mysqlExec(t, s.m, "CREATE TABLE "+s.table+"_first LIKE "+s.table)

	rules := s.plainRule("}, {table: " + s.table + "_first, preset: none, " + s.plainRule(""))
	out := s.compareRule(1, rules, "murmur2", "a separate relay with kafka.partitioner: fnv1a")
	wantCount(t, strings.Join(strings.Fields(out), " "), "set kafka.partitioner", 0)
}

func TestATableIsNotComparedWithTheRecordsOfAnother(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(60)
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)
	s.sql("CREATE TABLE %s_first LIKE %s", "INSERT INTO %s_first SELECT * FROM %s")

	first := strings.Replace(s.plainRule(""), s.topic, s.k.NewTopic(t, 3, nil), 1)
	rules := s.plainRule("}, {table: " + s.table + "_first, preset: none, " + first)
	wantCount(t, s.compareRule(0, rules, "fnv1a", "60 of 60", "belong to "+s.table), "set topic", 0)
}

func TestCheckComparesTheComingSnapshotWithTheRecords(t *testing.T) {
	s := sharedWatchSite(t, pollerColumns+"JSON, status VARCHAR(9) DEFAULT 'NEW', error TEXT")
	events := orderEvents(60)
	s.insertEach(events, plainRow)
	s.sendEach(events[:55], plainRecord)
	s.sql("UPDATE %s SET status = 'SENT' WHERE id < 55", // the last record's row is not marked yet
		"UPDATE %s SET error = 'timeout' WHERE id IN (7, 8)", "UPDATE %s SET status = 'FAILED' WHERE id > 57")
	compare := func(where string, want ...string) string {
		return s.compareRule(0, s.plainRule(`, snapshot: {where: "`+where+`"}`), "fnv1a", want...)
	}

	wantCount(t, compare("status <> 'SENT'"), "snapshot.where", 0)
	compare("status = 'NEW'", "leaves out 3 recent rows")
	compare("status <> 'SENT' OR error IS NOT NULL", "would duplicate 2 recent rows")
}

func TestNoDeleteIsPrintedAheadOfASnapshotThatMayNeedItsRows(t *testing.T) {
	s := sharedWatchSite(t, pollerColumns+"JSON, sent_at DATETIME, verdict VARCHAR(9)")
	s.insertEach(orderEvents(3), plainRow)
	s.sql("UPDATE %s SET sent_at = NOW(), verdict = IF(id = 3, 'again', 'fine')",
		"GRANT DELETE ON %s TO relay")
	s.useConfig(s.rule(s.plainRule(`, snapshot: {where: "verdict = 'again'"}, after_publish: {action: delete}`), "fnv1a"))

	wantCount(t, s.exits(0, s.asRelay("check")...), "DELETE FROM", 0)
	s.exits(0, s.asRelay("run", "--until-caught-up")...)
	wantCount(t, s.exits(0, s.asRelay("check")...), "DELETE FROM", 1)
}
