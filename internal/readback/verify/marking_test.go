//tier:long

package verify_test

import (
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

const retainingRule = defaultRule + ", after_publish: {action: mark, retention: 1d}"

func retaining(t *testing.T, o setup) *system {
	o.rule = retainingRule
	s := newSystem(t, o)
	s.sql("ALTER TABLE outbox ADD published_at DATETIME(6)")
	s.relay()
	return s
}

// statusList returns the rows' statuses in the order of their ids.
func (s *system) statusList() (list string) {
	s.must(s.conn.QueryRowContext(s.Context(), "SELECT GROUP_CONCAT(status ORDER BY id) FROM outbox").Scan(&list))
	return list
}

func TestARepairMarksTheRowsThatItPublishes(t *testing.T) {
	t.Parallel()
	s := retaining(t, setup{})
	s.insert(1, "a")
	s.passUnread()
	s.insertUnlogged(2, "b")
	s.insertUnlogged(3, "c")
	s.run(0, "verify", "--since", "1h", "--ids", "1,2", "--repair", "--yes")
	s.equal("statuses", s.statusList(), "PUBLISHED,PUBLISHED,PENDING")

	s.sql("CREATE TRIGGER refuse BEFORE UPDATE ON outbox FOR EACH ROW SIGNAL SQLSTATE '45000'")
	s.prints(0, "cannot mark the repaired rows", "verify", "--ids", "3", "--repair", "--yes")
	s.equal("records", s.contents(s.topic), "a=1 b=2 c=3")
}

func TestARepairMarksNoRowThatKafkaRejects(t *testing.T) {
	t.Parallel()
	s := retaining(t, setup{topicConfigs: map[string]string{"max.message.bytes": "1000"}})
	s.unlogged("INSERT INTO outbox (aggregate_id, payload) VALUES ('a', JSON_QUOTE(TO_BASE64(RANDOM_BYTES(1024))))")
	s.prints(1, "published 0 of 1", "verify", "--ids", "1", "--repair", "--yes")
	s.equal("statuses", s.statusList(), "PENDING")
}

func TestTheAuditsRepairMarksItsRows(t *testing.T) {
	t.Parallel()
	s := retaining(t, setup{top: "audit: {enabled: true, delay: 1s, on_missing: repair}"})
	defer sandbox.RunDaemon(s, s.command("run")).Stop(s.Context())
	s.insert(1, "a")
	sandbox.Eventually(t, "the first row is marked", func() bool { return s.statusList() == "PUBLISHED" })
	s.insertUnlogged(2, "b")
	sandbox.Eventually(t, "the lost row is marked", func() bool { return s.statusList() == "PUBLISHED,PUBLISHED" })
	s.equal("records", s.contents(s.topic), "a=1 b=2")
}

const onlyA = ", when: {aggregate_id: [a]}, otherwise: ignore"

func TestCheckReportsUnmatchedRowsFromBeforeTheFirstStart(t *testing.T) {
	t.Parallel()
	s := retaining(t, setup{})
	advice := func() string {
		out, _ := s.run(0, "check")
		return regexp.MustCompile(`(?s)DELETE\s+FROM.*?LIMIT\s+\d+`).FindString(out)
	}
	s.insert(1, "a")
	s.insert(2, "b")
	s.relay()
	s.rule += onlyA
	s.insert(3, "b")
	s.equal("advice before the rows expire", advice(), "")

	s.sql("UPDATE outbox SET published_at = published_at - INTERVAL 2 DAY")
	s.prints(0, "match no rule (at least 1)", "check")
	s.sql(strings.Replace(advice(), "CONDITION", "aggregate_id <> 'a'", 1))
	s.equal("statuses", s.statusList(), "PUBLISHED,PENDING")
	s.equal("advice afterwards", advice(), "")
}

func TestANewConditionLeavesNoPublishedRowBehind(t *testing.T) {
	t.Parallel()
	s := retaining(t, setup{})
	s.insert(1, "a")
	s.insert(2, "b")
	s.relay()
	s.rule = strings.Replace(s.rule, "retention: 1d", "retention: 1s", 1) + onlyA
	s.insert(3, "b")
	s.sql("UPDATE outbox SET published_at = published_at - INTERVAL 2 SECOND")
	if out, _ := s.run(0, "check"); strings.Contains(out, "kept rows") {
		t.Errorf("check warns:\n%s", out)
	}

	defer sandbox.RunDaemon(s, s.command("run")).Stop(s.Context())
	sandbox.Eventually(t, "only the ignored row is left", func() bool { return s.statusList() == "PENDING" })
}

func TestReplayPublishesRowsThatTheBinlogHasInPart(t *testing.T) {
	t.Parallel()
	s := retaining(t, setup{})
	s.sql("SET binlog_row_image = MINIMAL")
	s.insert(1, "a")
	s.insert(2, "a")
	s.run(4, "run", "--until-caught-up")
	s.run(0, "run", "--until-caught-up", "--set", "poison.policy=skip")
	s.run(0, "replay", "--since", "2h", "--from", "table", "--yes")
	s.equal("records", s.contents(s.topic), "a=1 a=2")
	s.equal("statuses", s.statusList(), "PUBLISHED,PUBLISHED")
}
