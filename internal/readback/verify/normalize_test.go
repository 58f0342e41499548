//tier:long

package verify_test

import "testing"

func TestAMigrationFromTextToJSONMakesNoRowDifferent(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]string{"binlog": "", "poll": ", mode: poll"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, setup{source: source})
			s.sql("ALTER TABLE outbox MODIFY payload TEXT")
			s.relay()
			s.sql(`INSERT INTO outbox (aggregate_id, payload) VALUES ('a', '{"total":9.90,"id":[1,2]}'),
				('b', '{\n  "url": "\\/caf\\u00e9"\n}'), ('c', '{"text":"a b"}')`)
			s.relay()
			s.sql("ALTER TABLE outbox MODIFY payload JSON")
			s.verify(0, "3 delivered", repairing()...)
			s.prints(0, "delivered", "trace", "1")
			s.sql(`UPDATE outbox SET payload = '{"text":"ab"}' WHERE id = 3`)
			s.verify(1, "2 delivered, 3:different")
		})
	}
}

// The column stands in for a JSON column of MySQL 5.7, which prints 99.0 as 99.
func TestAnUpgradeOfMySQL57MakesNoRowDifferent(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{})
	s.sql("ALTER TABLE outbox MODIFY payload TEXT")
	s.relay()
	s.sql(`INSERT INTO outbox (aggregate_id, payload) VALUES ('a', '{"total": 99}'), ('b', '["1,", 2]')`)
	s.relay()
	s.sql("ALTER TABLE outbox MODIFY payload JSON")
	s.sql(`UPDATE outbox SET payload = IF(id = 1, '{"total": 99.0}', '["1.0,", 2]')`)
	s.verify(1, "1 delivered, 2:different")
}
