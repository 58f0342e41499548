//go:build !race

package e2e_test

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var (
	tenantCounts  = flag.String("tenants", "", "numbers of tenants in TestCostOfTenants, such as 1,100,1000")
	tenantSeconds = flag.Int("tenant-seconds", 60, "how long TestCostOfTenants measures each relay")
)

// tenants is a server with a database for each tenant, each with the recommended table.
type tenants struct {
	markSite

	server *sandbox.MySQL
	schema string // of the table
	count  int
	runs   int
}

func newTenants(t *testing.T, m *sandbox.MySQL) *tenants {
	t.Helper()
	s := &tenants{markSite: markSite{site(t, e2e.SiteOptions{MySQL: m}), t}, server: m}
	out, err := s.Command(testContext(t), "schema")
	sandbox.Require(t, err)
	s.schema = out.Stdout
	return s
}

func (s *tenants) growTo(count int) {
	s.t.Helper()
	for ; s.count < count; s.count++ {
		s.exec(fmt.Sprintf("CREATE DATABASE tenant_%d; USE tenant_%[1]d; %s", s.count, s.schema))
	}
}

// run starts a new relay with the checklist's store, cleanup and audit. It returns the relay's topic.
func (s *tenants) run(mode string, args ...string) (r *e2e.Relay, topic string) {
	s.t.Helper()
	s.runs++
	k := sandbox.SharedKafka(s.t)
	topic = k.NewTopic(s.t, 1, map[string]string{"message.timestamp.type": "LogAppendTime"})
	cleanup := "action: mark, retention: 7d"
	if mode == "binlog" {
		cleanup = checklist.Cleanup(checklist.Retention)
		mode += ", start: latest"
	}
	config := fmt.Sprintf(`name: tenants-%d
source: {address: %q, user: root, mode: %s}
kafka: {brokers: [%q]}
checkpoint: {store: mysql, table: relay_%[1]d.state}
audit: {enabled: true}
http: {address: "127.0.0.1:0"}
tables: [{table: "tenant_%%.outbox_events", topic: %[5]s, after_publish: {%s}}]
`, s.runs, s.server.Addr(), mode, k.Addrs()[0], topic, cleanup)
	r = start(s.t, s.Site, e2e.RelayOptions{Config: config, Args: args})
	waitStatus(s.t, r, "caught up", func(st status.Status) bool {
		return st.Ready && st.CaughtUp && !st.Audit.Since.IsZero()
	})
	return r, topic
}

// write inserts a row whose key is the present time.
func (s *tenants) write(tenant int) {
	s.t.Helper()
	_, err := s.DB.Exec(fmt.Sprintf("INSERT INTO tenant_%d.outbox_events "+
		"(aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES ('a', '%d', 'E', '{}', UUID())",
		tenant, time.Now().UnixMilli()))
	sandbox.Require(s.t, err)
}

func (s *tenants) saves(r *e2e.Relay) float64 {
	s.t.Helper()
	n, err := r.Metric(s.t.Context(), fmt.Sprintf(`outbox_relay_checkpoint_saves_total{source="tenants-%d"}`, s.runs))
	sandbox.Require(s.t, err)
	return n
}

func (s *tenants) checkpointBytes() int {
	return s.number(fmt.Sprintf("SELECT LENGTH(checkpoint) FROM relay_%d.state", s.runs))
}

//tier:slow
func TestTheLargeCheckpointOfManyTenantsIsSavedLessOften(t *testing.T) {
	t.Parallel()
	s := newTenants(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}))
	s.growTo(300)
	r, _ := s.run("binlog")
	before, began := s.saves(r), time.Now()
	for range 500 {
		s.write(0)
		time.Sleep(30 * time.Millisecond)
	}
	if saves, took := s.saves(r)-before, time.Since(began); saves > took.Seconds()/3+2 {
		t.Errorf("%.0f saves of %d bytes in %v", saves, s.checkpointBytes(), took)
	}
}

//tier:slow
func TestBeyondAThousandTablesTheRelayWarnsAndPublishes(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := markSite{site(t, e2e.SiteOptions{MySQL: m}), t}
	for n := range 1001 {
		s.exec(fmt.Sprintf("CREATE TABLE t%d (k CHAR(1) PRIMARY KEY)", n))
	}
	k := sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, nil)
	r := start(t, s.Site, e2e.RelayOptions{Config: fmt.Sprintf(`name: many
source: {address: %q, user: root, start: latest}
kafka: {brokers: [%q]}
checkpoint: {store: mysql, table: relay_many.state}
http: {address: "127.0.0.1:0"}
tables: [{table: "%s.t%%", preset: none, topic: %s, key: "{k}", value: "{k}"}]
`, m.Addr(), k.Addrs()[0], s.Database(), topic)})
	waitStatus(t, r, "the warning", func(st status.Status) bool {
		return st.Ready && slices.ContainsFunc(st.Problems, func(p problem.Problem) bool {
			return p.Reason == "too_many_tables" && !p.Blocks
		})
	})
	s.exec("INSERT INTO t1000 VALUES ('a')")
	sandbox.Eventually(t, "the row is published", func() bool { return len(committedMessages(t, topic)) == 1 })
}

// Ten of the tenants write 20 rows per second in all.
//
//tier:slow
func TestCostOfTenants(t *testing.T) {
	if *tenantCounts == "" {
		t.Skip("a benchmark; see make stress NAME=bench-tenants")
	}
	s := newTenants(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}))
	for text := range strings.SplitSeq(*tenantCounts, ",") {
		count, err := strconv.Atoi(text)
		sandbox.Require(t, err)
		s.growTo(count)
		s.measure("binlog", time.Duration(*tenantSeconds)*time.Second)
		s.measure("poll", time.Duration(*tenantSeconds)*time.Second/4)
	}
}

func (s *tenants) measure(mode string, d time.Duration) {
	const pace = 50 * time.Millisecond
	began := time.Now()
	r, topic := s.run(mode)
	started := time.Since(began)
	statements := func() (n int) {
		sandbox.Require(s.t, s.DB.QueryRow("SHOW GLOBAL STATUS LIKE 'Questions'").Scan(new(string), &n))
		return n
	}
	load := func(d time.Duration) (rows int) {
		for next, end := time.Now(), time.Now().Add(d); next.Before(end); next, rows = next.Add(pace), rows+1 {
			time.Sleep(time.Until(next))
			s.write(rows % min(s.count, 10))
		}
		return rows
	}
	warmUp := load(d / 3) // retention and the backlog metrics visit every table once
	logged := loggedSite{s.markSite}
	savesBefore, bytesBefore, statementsBefore := s.saves(r), logged.binlogSize(), statements()
	rows := load(d)
	perMinute := float64(statements()-statementsBefore-rows) / d.Minutes()
	saves := s.saves(r) - savesBefore
	perSave := float64(logged.binlogSize()-bytesBefore) / max(saves, 1)
	sandbox.Eventually(s.t, "all rows are published", func() bool {
		return len(committedMessages(s.t, topic)) == warmUp+rows
	})
	size, memory := s.checkpointBytes(), peakMemory(s.t, r)
	stop(s.t, r)
	for tenant := range min(s.count, 10) { // or the next relay would poll them
		s.exec(fmt.Sprintf("DELETE FROM tenant_%d.outbox_events", tenant))
	}

	var latencies []int64
	o := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(s.t).Addrs(), Topics: []string{topic}}
	sandbox.Require(s.t, relaytest.Consume(s.t.Context(), o, func(m relaytest.Message) error {
		written, err := strconv.ParseInt(string(m.Key), 10, 64)
		latencies = append(latencies, m.Appended-written)
		return err
	}))
	latencies = latencies[warmUp:]
	slices.Sort(latencies)
	s.t.Logf("%d tenants, %s: start %.1f s, latency p50 %d ms, p99 %d ms, %.0f statements per minute, "+
		"checkpoint %d bytes, %.0f saves per minute, binlog %.0f bytes per save with its rows, %d MiB without the binary",
		s.count, mode, started.Seconds(), latencies[len(latencies)/2], latencies[len(latencies)*99/100], perMinute, size,
		saves/d.Minutes(), perSave, memory>>20)
}
