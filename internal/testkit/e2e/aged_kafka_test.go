//tier:long

package e2e_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// sweepTime is long enough for several rounds of a sweeper that hurries.
const sweepTime = 5 * time.Second

func TestOneRowCostsKafkaLittleAfterADay(t *testing.T) {
	t.Parallel()
	s := newAgedSite(t, agedOptions{})
	s.write(120_000, agedSpan, 15*time.Minute)
	s.catchUp(s.options.Config)

	s.step("trace", func() {
		for _, age := range []time.Duration{24 * time.Hour, 15 * time.Hour, time.Hour} {
			c, out := s.run(0, "trace", s.rowAged(age, "id"))
			s.atMost(fmt.Sprint("bytes fetched at ", age), c.fetched, 2_500_000) // two batches
			s.expectText(out.Stdout, "status delivered")
		}
	})
	s.step("counting copies needs no disk", func() {
		c, out := s.run(0, "trace", "1", "--json")
		s.atMost("temporary bytes", c.disk, 0)
		s.expectText(out.Stdout, `"copies":1`)
	})
	s.step("fix of a corrected row", func() {
		s.exec(strings.Replace(agedInsert(1, agedPayload), "'order',", "'no topic',", 1))
		s.relay = start(s.t, s.Site, e2e.RelayOptions{Config: s.options.Config, Args: []string{"--set=audit.delay=1h"}})
		waitStatus(s.t, s.relay, "a halt", func(st status.Status) bool { return st.Halt != nil })
		s.exec("UPDATE orders_outbox SET aggregate_type = 'order' ORDER BY id DESC LIMIT 1")
		s.exec("UPDATE orders_outbox SET created_at = created_at - INTERVAL 1 DAY WHERE id = 1") // another row is due

		c, out := s.run(0, "fix", "--yes")
		s.atMost("bytes fetched", c.fetched, 10_000) // less than any older batch
		s.expectText(out.Stdout, "Published the corrected row")
		waitStatus(s.t, s.relay, "no problem", func(st status.Status) bool { return len(st.Problems) == 0 })
	})
	s.step("trace of that row once it is deleted", func() {
		id := s.value("SELECT MAX(id) FROM orders_outbox")
		s.exec("DELETE FROM orders_outbox WHERE id = " + id)

		_, out := s.run(0, "trace", id)
		s.expectText(out.Stdout, "status delivered: the row was corrected and then published by a command")
	})
}

func TestTheSweeperFetchesAboutWhatItDeletes(t *testing.T) {
	t.Parallel()
	const due, fallingDue, young = 10_000, 900, 40_000
	for name, from := range map[string]string{"after a snapshot": "snapshot", "after a purge": "earliest"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newAgedSite(t, agedOptions{start: from})
			s.write(due, checklist.Retention+4*time.Hour, checklist.Retention+time.Hour)
			var script strings.Builder
			for n := range fallingDue {
				age := checklist.Retention + time.Minute - time.Duration(n)*time.Second/3
				script.WriteString(agedSQL(age, agedInsert(1, agedPayload)))
			}
			s.exec(script.String())
			s.writeDay(young)

			// The audit would fetch too.
			config := strings.Replace(s.options.Config, "enabled: true", "enabled: false", 1)
			keeping := strings.Replace(config, checklist.Cleanup(checklist.Retention), checklist.Cleanup(48*time.Hour), 1)
			s.catchUp(keeping)
			if from == "earliest" {
				s.exec("FLUSH BINARY LOGS;" + agedInsert(1, agedPayload))
				s.catchUp(keeping)
				s.purge()
			}

			c := s.cost(func() {
				s.relay = start(t, s.Site, e2e.RelayOptions{Config: config})
				s.await(fmt.Sprintf("SELECT COUNT(*) <= %d FROM orders_outbox", fallingDue+young+1), "1")
				time.Sleep(sweepTime)
			})
			s.atMost("bytes fetched", c.fetched, 3*s.total().produced*due/(due+fallingDue+young))
			s.expect(fmt.Sprintf("SELECT COUNT(*) >= %d FROM orders_outbox", young), "1")
		})
	}
}

// purge removes all binlog files but the last.
func (s *agedSite) purge() {
	s.t.Helper()
	pattern := s.value("SELECT @@log_bin_basename") + ".[0-9]*"
	sandbox.Eventually(s.t, "no dump holds an old file", func() bool {
		s.exec("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
		files, _ := filepath.Glob(pattern)
		return len(files) == 1
	})
}

func TestAnOldDeadLetterCostsAStartNothing(t *testing.T) {
	t.Parallel()
	s := newAgedSite(t, agedOptions{config: "poison: {policy: dead_letter, topic: <name>.dead}"})
	sandbox.Require(t, s.CreateTopic(s.ctx, s.Name+".dead"))
	s.options.Config = strings.Replace(s.options.Config, "enabled: true", "enabled: false", 1) // the audit fetches too
	s.execAged(25*time.Hour, strings.Replace(agedInsert(1, agedPayload), "'order',", "'no topic',", 1))
	s.writeDay(5000)
	s.catchUp(s.options.Config)
	s.relay = start(t, s.Site, s.options)
	s.await("SELECT status FROM orders_outbox WHERE id = 1", "FAILED")
	_, _, err := s.relay.Stop(s.ctx)
	sandbox.Require(t, err)
	s.exec("UPDATE orders_outbox SET aggregate_type = 'order' WHERE id = 1")

	c := s.cost(func() {
		s.relay = start(t, s.Site, s.options)
		waitStatus(t, s.relay, "caught up", func(st status.Status) bool { return st.CaughtUp })
		time.Sleep(sweepTime)
	})
	s.atMost("bytes fetched", c.fetched, 50_000)

	s.run(0, "verify", "--ids", "1", "--strict", "--from", "table", "--repair", "--yes")
	s.expect("SELECT COUNT(*) FROM orders_outbox WHERE id = 1", "0")
	_, out := s.run(0, "trace", "1")
	s.expectText(out.Stdout, "status delivered: the row was corrected and then published by a command")
}
