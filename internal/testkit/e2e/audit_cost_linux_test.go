package e2e_test

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay"
)

var auditSources = flag.Int("audit-sources", 2, "sources in TestAuditedSourcesBenchmark")

//tier:long
func TestAnIdleAuditLogsInOncePerPass(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})}, false)
	s.run()
	s.add("order", "first")
	s.expectVerified(1)
	counter := func(name string) int {
		n, err := strconv.Atoi(s.value(
			"SELECT VARIABLE_VALUE FROM performance_schema.global_status WHERE VARIABLE_NAME = '" + name + "'"))
		sandbox.Require(t, err)
		return n
	}
	began := time.Now()
	logins, statements := counter("Connections"), counter("Questions")
	for range 3 {
		s.audited()
	}
	logins, statements = counter("Connections")-logins, counter("Questions")-statements
	passes := int(time.Since(began) / *auditDelay) + 1
	t.Logf("the relay made %d logins and %d statements during at most %d passes", logins, statements, passes)
	if logins > passes+passes/2 { // the binlog readers log in now and then
		t.Error("too many logins")
	}
}

//tier:long
func TestTheAuditDoesNotFetchAColumnThatNoRuleUses(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})}, false)
	s.exec("ALTER TABLE orders_outbox ADD unused INT NOT NULL DEFAULT 7 FIRST")
	s.exec("SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON")
	s.run(auditRepairs)
	s.add("order", "first")
	s.expectVerified(1)
	reads := func(column string) string {
		return s.value("SELECT COUNT(*) FROM mysql.general_log " +
			"WHERE argument LIKE 'SELECT %`" + column + "`%' AND argument NOT LIKE '%general_log%'")
	}
	if used, unused := reads("event_type"), reads("unused"); used == "0" || unused != "0" {
		t.Errorf("%s statements select a column of the rule, and %s the unused one", used, unused)
	}
	s.addUnlogged("lost")
	s.expectRepair(s.idOf("lost"))
}

// TestAuditedSourcesBenchmark compares one audited source with many on one topic. It reports figures, and asserts only
// that the rows were verified.
//
//tier:slow
func TestAuditedSourcesBenchmark(t *testing.T) {
	t.Parallel()
	one, many := auditedBacklogs(t, 1), auditedBacklogs(t, *auditSources)
	t.Logf("%.2fx one source's CPU per row", float64(many)/float64(one))
}

// auditedBacklogs returns the CPU time per row of a relay that publishes and audits 8,000 rows of each source.
func auditedBacklogs(t *testing.T, sources int) time.Duration {
	const transactions, rowsOfEach = 80, 100
	s := newShards(t, sources, "audit: {enabled: true, delay: 5s}")
	await := func(r *e2e.Relay, what string, ok func(*relay.AuditStatus) bool) {
		for i := range sources {
			waitOverview(t, r, what, func(v relay.Overview) bool {
				st, _ := e2e.SourceOf(v, s.Shard(i).Name)
				if st.Audit != nil && ok(st.Audit) {
					return true
				}
				time.Sleep(time.Second) // the relay's responses count as its CPU time
				return false
			})
		}
	}
	r := startShards(t, s)
	await(r, "the audits have begun", func(a *relay.AuditStatus) bool { return !a.Since.IsZero() })
	stop(t, r)
	var rows []string
	for n := range rowsOfEach {
		rows = append(rows, fmt.Sprintf("('order', %d, 'Filled', JSON_OBJECT('note', REPEAT(UUID(), 7)), UUID())", n))
	}
	insert := "INSERT INTO app.orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES "
	inserts := slices.Repeat([]string{insert + strings.Join(rows, ", ")}, transactions)
	for i := range sources {
		sandbox.Require(t, s.Shard(i).Exec(t.Context(), inserts...))
	}
	r = startShards(t, s)
	await(r, "the rows are verified", func(a *relay.AuditStatus) bool {
		return a.Verified && a.Checked >= transactions*rowsOfEach
	})
	perRow := cpuOf(t, r.Pid()) / time.Duration(sources*transactions*rowsOfEach)
	peak, err := sandbox.PeakMemory(r.Pid())
	sandbox.Require(t, err)
	stop(t, r)
	t.Logf("%d sources: %v of CPU per row, %d MiB", sources, perRow, peak>>20)
	return perRow
}
