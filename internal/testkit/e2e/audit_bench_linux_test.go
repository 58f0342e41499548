package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var (
	auditPasses = flag.Int("audit-passes", 2, "measured passes under load in TestAuditBenchmark")
	auditRows   = flag.Int("audit-rows", 25_000, "rows of the larger table in TestAuditBenchmark")
)

// auditCost is what a relay needs under load, summed over rounds.
type auditCost struct {
	rows, peak             int
	elapsed, relay, server time.Duration
	latencies              []time.Duration // sorted
}

func (c *auditCost) add(round auditCost) {
	c.rows, c.peak = c.rows+round.rows, max(c.peak, round.peak)
	c.elapsed, c.relay, c.server = c.elapsed+round.elapsed, c.relay+round.relay, c.server+round.server
	c.latencies = append(c.latencies, round.latencies...)
	slices.Sort(c.latencies)
}

func (c *auditCost) perRow(cpu time.Duration) float64 { return cpu.Seconds() * 1e6 / float64(c.rows) }

func (c *auditCost) latency(percent int) time.Duration {
	return c.latencies[len(c.latencies)*percent/100].Round(10 * time.Microsecond)
}

func (c *auditCost) String() string {
	return fmt.Sprintf("%4.0f rows/s, %5.1f µs of relay CPU and %5.1f of MySQL's per row, %d MiB, p50 %v, p99 %v",
		float64(c.rows)/c.elapsed.Seconds(), c.perRow(c.relay), c.perRow(c.server), c.peak>>20, c.latency(50), c.latency(99))
}

// TestAuditBenchmark compares a relay with and without the audit, and passes over a small and a large table. It
// reports figures, and asserts only that the rows were verified and that a pass reads no old rows.
//
//tier:slow
func TestAuditBenchmark(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	auditedLoad(t, m, false) // Kafka's JVM warms up
	var with, without auditCost
	for i := range 2 * *auditPasses { // off, on, on, off: a drift of the machine's speed affects both alike
		audit, sum := i%4 == 1 || i%4 == 2, &without
		if audit {
			sum = &with
		}
		round := auditedLoad(t, m, audit)
		t.Logf("audit %-5t %v", audit, &round)
		sum.add(round)
	}
	small, large := *auditRows/50, *auditRows
	smallCPU, smallReads := auditPassCost(t, m, small)
	largeCPU, largeReads := auditPassCost(t, m, large)

	t.Logf("audit.delay %v, %d passes", *auditDelay, *auditPasses)
	t.Logf("without the audit: %v", &without)
	t.Logf("with the audit:    %v", &with)
	t.Logf("ratios: %.2fx the relay's CPU, %.2fx the p50 latency; peak %d MiB",
		with.perRow(with.relay)/without.perRow(without.relay),
		float64(with.latency(50))/float64(without.latency(50)), with.peak>>20)
	t.Logf("a pass on %d and on %d rows: %v and %v of CPU in relay and MySQL (%.2fx), %d and %d rows read by InnoDB",
		small, large, smallCPU, largeCPU, float64(largeCPU)/float64(smallCPU), smallReads, largeReads)
	if largeReads-smallReads > int64(large/10) {
		t.Error("a pass reads the old rows")
	}
}

func cpuOf(t *testing.T, pid int) time.Duration {
	t.Helper()
	used, err := e2e.CPUOf(pid)
	sandbox.Require(t, err)
	return used
}

// auditedLoad writes 2,000 rows per second, each in a transaction. It measures one whole pass, after the first.
func auditedLoad(t *testing.T, m *sandbox.MySQL, audit bool) (c auditCost) {
	config := fmt.Sprintf("audit: {enabled: %t, delay: %s}", audit, *auditDelay)
	s := &auditSite{markSite: markSite{site(t, e2e.SiteOptions{MySQL: m, Config: config}), t}}
	load, err := s.StartLoad(e2e.Load{Rate: 2000 * 100 / 99, RollbackEvery: 100, Workers: 24})
	sandbox.Require(t, err)
	defer load.Stop()
	s.relay = start(t, s.Site, e2e.RelayOptions{})
	waitActive(t, s.relay)
	if time.Sleep(10 * time.Second); audit { // the first pass has no rows
		time.Sleep(*auditDelay)
	}

	relayBefore, serverBefore, rows, began := cpuOf(t, s.relay.Pid()), cpuOf(t, m.Pid()), load.Stats(), time.Now()
	c.latencies = probeLatency(t, s.Site, max(*auditDelay, 4*time.Second))
	c.rows, c.elapsed = load.Stats().Transactions-rows.Transactions+len(c.latencies), time.Since(began)
	c.relay, c.server = cpuOf(t, s.relay.Pid())-relayBefore, cpuOf(t, m.Pid())-serverBefore
	c.peak, err = sandbox.PeakMemory(s.relay.Pid())
	sandbox.Require(t, err)
	if load.Stop(); audit {
		st, err := s.relay.Status(t.Context())
		if err != nil || !st.Audit.Verified || st.Audit.Checked < int64(c.rows/4) {
			t.Errorf("of %d rows the audit says %+v, %v", c.rows, st.Audit, err)
		}
	}
	stop(t, s.relay)
	return c
}

// probeLatency inserts 20 rows per second, and returns the sorted times from their INSERTs to a consumer.
func probeLatency(t *testing.T, s *e2e.Site, period time.Duration) (latencies []time.Duration) {
	topic := s.Name + ".probe"
	sandbox.Require(t, s.CreateTopic(t.Context(), topic))
	ctx, cancel := context.WithTimeout(t.Context(), period)
	defer cancel()
	defer async.Start(ctx, func(ctx context.Context) {
		for backoff.Sleep(ctx, time.Second/20) == nil {
			row := e2e.Row{Kind: "probe", Key: fmt.Sprint(time.Now().UnixMicro())}
			if _, err := s.DB.Exec(e2e.InsertStatement(row)); err != nil {
				t.Error(err)
			}
		}
	})()
	o := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(t).Addrs(), Topics: []string{topic}, Follow: true}
	err := relaytest.Consume(ctx, o, func(m relaytest.Message) error {
		sent, err := strconv.ParseInt(string(m.Key), 10, 64)
		latencies = append(latencies, time.Since(time.UnixMicro(sent)))
		return err
	})
	if ctx.Err() == nil || len(latencies) == 0 {
		t.Fatalf("%d probes have arrived: %v", len(latencies), err)
	}
	slices.Sort(latencies)
	return latencies
}

// auditPassCost returns the median CPU time and InnoDB reads from the start of a relay that has 10,000 unaudited rows
// to the end of its pass, on a table that had so many rows before.
func auditPassCost(t *testing.T, m *sandbox.MySQL, rows int) (time.Duration, int64) {
	s := &auditSite{markSite: markSite{site(t, e2e.SiteOptions{MySQL: m, Config: "audit: {enabled: true}"}), t}}
	s.fill(2, "'order'")
	for have := 100; have < rows; have += min(have, 200_000) {
		_, err := s.DB.Exec(fmt.Sprintf("INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, "+
			"idempotency_key) SELECT 'order', 'k', 'Old', '1', CONCAT(LPAD(%d, 9, '0'), LPAD(id, 9, '0')) "+
			"FROM orders_outbox ORDER BY id LIMIT %d", have, min(have, 200_000, rows-have)))
		sandbox.Require(t, err)
	}
	s.exec("FLUSH BINARY LOGS")
	executed, err := s.Executed(t.Context())
	sandbox.Require(t, err)
	s.First = executed.String()
	reads := func() int64 {
		n, _ := strconv.ParseInt(s.value("SELECT VARIABLE_VALUE FROM performance_schema.global_status "+
			"WHERE VARIABLE_NAME = 'Innodb_rows_read'"), 10, 64)
		return n
	}
	var times []time.Duration
	var counts []int64
	for range 2**auditPasses - 1 {
		s.run(auditWaits)
		s.fill(4, "'order'")
		waitRelayed(t, s.Site, s.relay)
		stop(t, s.relay)
		cpu, read := cpuOf(t, m.Pid()), reads()
		s.run("--set=audit.delay=2s")
		s.expectVerified(int64(10_000 * (len(times) + 1)))
		stop(t, s.relay)
		times, counts = append(times, cpuOf(t, m.Pid())-cpu+s.relay.CPUTime()), append(counts, reads()-read)
	}
	slices.Sort(times)
	slices.Sort(counts)
	return times[len(times)/2].Round(time.Millisecond), counts[len(counts)/2]
}
