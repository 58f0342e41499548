package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// step runs a subtest on the site.
func (s *agedSite) step(name string, test func()) {
	parent := s.t
	defer func() { s.t = parent }()
	parent.Run(name, func(t *testing.T) {
		s.t = t
		test()
	})
}

// expectText checks that some output has all texts, with any spacing.
func (s *agedSite) expectText(output string, texts ...string) {
	s.t.Helper()
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(output), " "), text) {
			s.t.Errorf("want %q in:\n%s", text, output)
		}
	}
}

// catchUp measures a relay that runs until it has published all rows.
func (s *agedSite) catchUp(config string) agedCost {
	s.t.Helper()
	c := s.cost(func() {
		s.relay = start(s.t, s.Site, e2e.RelayOptions{Config: config, Args: []string{"--until-caught-up"}})
		if code, err := s.relay.WaitExit(s.ctx); err != nil || code != 0 {
			s.t.Fatalf("exit code %d: %v", code, err)
		}
	})
	c.cpu = s.relay.CPUTime()
	return c
}

// writeOversized writes a row that the broker rejects, and returns its id.
func (s *agedSite) writeOversized(age time.Duration) string {
	s.t.Helper()
	const payload = "(SELECT JSON_ARRAYAGG(HEX(RANDOM_BYTES(1024))) FROM numbers AS parts)"
	s.execAged(age, agedInsert(1, payload))
	return s.value("SELECT MAX(id) FROM orders_outbox")
}

func TestCommandsAskMySQLOnlyForTheirRange(t *testing.T) {
	t.Parallel()
	const perHour, rows = 1500, 23 * 1500
	s := newAgedSite(t, agedOptions{})
	s.writeDay(rows)
	s.catchUp(s.options.Config)
	size, key := s.total(), s.rowAged(15*time.Hour, "aggregate_id")
	s.exec("DELETE FROM orders_outbox WHERE id = 1 OR aggregate_id = '" + key + "'")

	s.step("a whole comparison says how much it reads", func() {
		logged := s.total().logged // the DELETE has made the binlog longer, which can change the rounded size
		c, out := s.run(0, "verify")
		if c.fetched < size.produced*9/10 || c.dumped < size.logged || c.examined < rows || c.logins == 0 {
			s.t.Errorf("the site has counted only %+v of %+v", c, size)
		}
		s.expectText(out.Stderr, "whole binlog ("+quote.Bytes(logged)+"); --since", "searching table")
	})
	s.step("verify of an hour", func() {
		c, out := s.run(0, "verify", "--since", "1h")
		s.atMost("rows examined", c.examined, 5*perHour)
		s.expectText(out.Stdout, "starting at the first id")
	})
	s.step("watch of an hour", func() {
		// Its survey samples a fixed number of rows, which are most of this table. So compare with a full scan.
		watch := []string{"watch", s.Database() + ".orders_outbox", "--topics", s.topic, "--since", "1h"}
		c, _ := s.run(0, watch...)
		full, _ := s.run(0, append(watch, "--time-column", "created_at")...)
		s.atMost("rows examined", c.examined, full.examined-20*perHour)
	})
	s.step("trace reads the binlog once", func() {
		c, out := s.run(0, "trace", key, "--column", "aggregate_id", "--json", "--set=source.heartbeat=30s")
		s.atMost("bytes dumped", c.dumped, size.logged*17/10) // a short look at the binlog may be sent megabytes
		s.expectText(out.Stdout, `"from":"binlog"`)
	})

	const insertID = `INSERT INTO orders_outbox (id, aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES (%s, 'order', 'late', 'Placed', '1', UUID())`
	s.step("a row that bypassed the binlog is repaired", func() {
		s.exec("SET sql_log_bin = 0;" + fmt.Sprintf(insertID, "NULL"))
		_, out := s.run(0, "verify", "--since", "1h", "--repair", "--yes", "--json")
		s.expectText(out.Stdout, `"repaired":1`)
	})
	s.step("a row with a low id does not look deleted", func() {
		s.exec(fmt.Sprintf(insertID, "1"))
		s.catchUp(s.options.Config)
		s.exec("UPDATE orders_outbox SET payload = '2' WHERE id = 1")
		_, out := s.run(1, "verify", "--since", "1h", "--json")
		s.expectText(out.Stdout, `"different":1`)
	})
	s.step("trace starts again at DDL", func() {
		// Today's columns then fit the old rows, but would name them wrongly.
		s.exec("ALTER TABLE orders_outbox RENAME COLUMN locked_until TO published_at, " +
			"RENAME COLUMN published_at TO created_at, RENAME COLUMN created_at TO locked_until")
		_, out := s.run(0, "trace", key, "--column", "aggregate_id")
		s.expectText(out.Stdout, "created_at 2", "locked_until NULL")
	})
}

func TestASweptSnapshotStoresOnlyItsFailedRows(t *testing.T) {
	t.Parallel()
	const rows = 10_000
	s := newAgedSite(t, agedOptions{start: "snapshot", config: "poison: {policy: dead_letter, topic: <name>-dead}"})
	sandbox.Require(t, s.CreateTopic(s.ctx, s.Name+"-dead"))
	s.writeDay(rows)
	s.atMost("bytes logged", s.catchUp(s.options.Config).logged, 25*rows)

	rejected := s.writeOversized(0)
	s.catchUp(strings.Replace(s.options.Config, "name: ", "name: again-", 1))
	s.expect("SELECT GROUP_CONCAT(id) FROM orders_outbox WHERE status = 'FAILED'", rejected)
}
