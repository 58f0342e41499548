//tier:long

package verify_test

import "testing"

func TestATraceSaysUntilWhenARowWaits(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{source: ", mode: poll", rule: defaultRule + ", poll: {time_zone: Asia/Tokyo}"})
	s.sql("ALTER TABLE outbox ADD available_at DATETIME")
	s.relay()
	s.sql("INSERT INTO outbox (id, aggregate_id, payload, created_at, available_at) VALUES " +
		"(1, 'a', '1', UTC_TIMESTAMP(), '2099-01-01 12:00'), " +
		"(2, 'b', '2', UTC_TIMESTAMP(), UTC_TIMESTAMP() + INTERVAL 1 HOUR)")

	s.prints(1, "the row waits until 2099-01-01 03:00:00 UTC", "trace", "1")
	s.prints(1, "the row was due at", "trace", "2")
}

func TestAReplayFollowsAnAutoIncrementColumnOutsideTheKey(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{})
	s.sql("ALTER TABLE outbox MODIFY id CHAR(36), ADD seq INT AUTO_INCREMENT UNIQUE")
	s.relay()
	s.sql("INSERT INTO outbox (id, aggregate_id, payload) VALUES ('z', 'a', '1'), ('y', 'a', '2'), ('x', 'a', '3')")

	s.run(0, "replay", "--yes", "--from", "table", "--since", "1h")
	s.equal("records", s.contents(s.topic), "a=1 a=2 a=3")
	s.verify(0, "3 delivered", "--from", "table")
}
