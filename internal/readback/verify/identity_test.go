//tier:long

package verify_test

import (
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
)

// equalRule makes records without an id that differ only in their keys.
const equalRule = defaultRule + `, preset: none, key: "{aggregate_id}", value: same`

// loseAudited records a finding of the audit that begins now.
func (s *system) loseAudited() {
	s.editCheckpoint(func(c *checkpoint.Checkpoint) {
		c.Losses = c.Losses.Add(loss.Loss{Reason: loss.Audit, From: time.Now()}, time.Now())
	})
}

func TestAPolledRecordCountsOnlyForItsOwnRow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ rule, change string }{
		"a shared idempotency_key":   {`, headers: [{name: idempotency_key, value: "{aggregate_id}"}]`, ""},
		"created_at in a later zone": {"", "MODIFY created_at DATETIME(6) DEFAULT (NOW(6) + INTERVAL 9 HOUR)"},
		"order_by in the key": {
			", snapshot: {order_by: created_at}", "DROP PRIMARY KEY, ADD PRIMARY KEY (id, created_at)",
		},
		"an old timestamp": {", timestamp: at", "ADD at TIMESTAMP DEFAULT (NOW() - INTERVAL 2 DAY)"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, setup{source: ", mode: poll", rule: equalRule + c.rule})
			s.sql("ALTER TABLE outbox " + c.change)
			s.insert(1, "a")
			s.insert(2, "b")
			s.relayUntilMarked()
			s.sql("DELETE FROM outbox WHERE id = 1", "INSERT INTO outbox (aggregate_id, status) VALUES ('a', 'PUBLISHED')")
			s.loseAudited()
			s.verify(0, "1 delivered, 3:missing", "--since", "1m", "--repair", "--yes")
			s.equal("records", s.contents(s.topic), "a=same b=same a=same")
		})
	}
}

func TestARepairRepeatsNoPolledRowWhoseTimeIsInALaterZone(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{source: ", mode: poll", rule: equalRule})
	s.sql("ALTER TABLE outbox MODIFY created_at DATETIME(6) DEFAULT (NOW(6) + INTERVAL 9 HOUR)")
	s.insert(1, "a")
	s.relayUntilMarked()
	s.sql("INSERT INTO outbox (aggregate_id, status) VALUES ('b', 'PUBLISHED')")
	time.Sleep(time.Second + time.Millisecond) // more than a time can be rounded
	since := time.Now().Format(time.RFC3339Nano)
	s.loseAudited()
	s.verify(0, "1 delivered, 2:missing", "--since", since, "--repair", "--yes")
	s.equal("records", s.contents(s.topic), "a=same b=same")
}

func TestARecordOutlastsTheKeyInItsPosition(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{source: ", mode: poll", table: "outbox%", rule: equalRule})
	s.insert(1, "a")
	s.relayUntilMarked()
	s.sql("ALTER TABLE outbox DROP PRIMARY KEY, ADD PRIMARY KEY (id, created_at)")
	s.verify(0, "1 delivered")
	s.sql("ALTER TABLE outbox ADD KEY (created_at)")
	s.insert(2, "a")
	s.relayUntilMarked()
	s.rule += ", snapshot: {order_by: created_at}"
	s.verify(0, "2 delivered")
	s.sql("RENAME TABLE outbox TO outbox2")
	s.verify(0, "2 delivered")
}

//tier:slow
func TestASnapshotsRecordCountsForItsRowOrADeletedOne(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{rule: equalRule + ", snapshot: {order_by: id}"})
	s.sql("ALTER TABLE outbox ADD tenant INT DEFAULT 7, ADD KEY (id), DROP PRIMARY KEY, ADD PRIMARY KEY (tenant, id)")
	s.insert(1, "a")
	s.insert(2, "a")
	s.run(0, "run", "--until-caught-up", "--set", "source.start=snapshot")
	s.sql("DELETE FROM outbox WHERE id = 1")
	s.equal("duplicates", s.verify(0, "2 delivered").Duplicates, 0)
	s.insertUnlogged(3, "a")
	s.verify(1, "1 delivered, 3:missing", "--from", "table")
}

//tier:slow
func TestAnEarlierTransactionsRecordDoesNotHideARowAboutAnOldEvent(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{rule: equalRule + ", timestamp: at"})
	s.sql("ALTER TABLE outbox ADD at DATETIME DEFAULT (UTC_DATE() - INTERVAL 2 DAY)")
	s.relay()
	s.insert(1, "a")
	s.relay()
	s.sql("DELETE FROM outbox")
	since := time.Now().Format(time.RFC3339Nano)
	s.insert(2, "b")
	s.relay()
	s.insertUnlogged(3, "a")
	s.loseAudited()
	s.verify(6, "0 delivered, 2:unknown, 3:unknown", "--since", since, "--from", "table")
	s.verify(0, "1 delivered, 3:missing", "--since", since, "--repair", "--yes")
	s.equal("records", s.contents(s.topic), "a=same b=same a=same")
}
