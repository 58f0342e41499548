//go:build !race

package e2e_test

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var tableCount = flag.Int("tables", 120, "number of tables in TestFootprintOfManyTables")

// A first start on a pattern of equal tables with 14 columns and one row each, under binlog_row_metadata=MINIMAL.
func TestFootprintOfManyTables(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, nil)
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--performance-schema=ON"}})
	s := site(t, e2e.SiteOptions{
		MySQL: m, Rules: `  - {table: "<database>.tenant_%", preset: outbox, topic: "` + topic + "\"}\n",
	})
	migrate(t, s, `ALTER TABLE orders_outbox ADD (status ENUM('new', 'sent'), attempts INT, last_error TEXT,
		published_at DATETIME(6), trace_id CHAR(32), tenant_id BIGINT, metadata JSON)`)
	for i := range *tableCount {
		migrate(t, s, fmt.Sprintf("CREATE TABLE tenant_%04d_outbox LIKE orders_outbox", i))
	}
	first, err := s.Executed(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	s.First = first.String()
	for i := range *tableCount {
		migrate(t, s, fmt.Sprintf(`INSERT INTO tenant_%04d_outbox (aggregate_type, aggregate_id, event_type, payload,
			idempotency_key) VALUES ('order', 'k', 'Created', '%d', 'i')`, i, i))
	}

	began := time.Now()
	r := start(t, s, e2e.RelayOptions{})
	waitWithoutHalt(t, s, r)
	t.Logf("caught up after %s", time.Since(began).Round(time.Second/10))
	connections := connectionsOfStart(markSite{s, t})
	file, err := os.Stat(s.CheckpointPath())
	if err != nil {
		t.Fatal(err)
	}
	memory, records := peakMemory(t, r), len(distinctValues(t, k, topic))
	t.Logf("%d records, %d connections, checkpoint %d KiB, memory %d MiB",
		records, connections, file.Size()>>10, memory>>20)
	// The checkpoint has room for one layout and each table's name: 256 KiB for 2,000 tables.
	limit := int64(2<<10 + 130**tableCount)
	if records != *tableCount || connections > 10 || file.Size() > limit || memory > 30<<20 {
		t.Errorf("want %d records and at most 10 connections, %d KiB and 30 MiB", *tableCount, limit>>10)
	}
}

// connectionsOfStart returns how many connections the relay has opened, without the one that measures the binlog
// headroom. A timer opens that connection, before or after the relay has caught up, so the count waits for it.
func connectionsOfStart(s markSite) int {
	s.t.Helper()
	const total = "SELECT TOTAL_CONNECTIONS FROM performance_schema.users WHERE USER = DATABASE()"
	beforeWait, began := s.number(total), time.Now()
	sandbox.Eventually(s.t, "the first measurement of the binlog headroom", func() bool {
		return s.number(`SELECT COUNT_STAR FROM performance_schema.events_statements_summary_by_user_by_event_name
			WHERE USER = DATABASE() AND EVENT_NAME = 'statement/sql/show_binlogs'`) > 0
	})

	// During a long wait, other timers open connections that do not belong to the start.
	if time.Since(began) > 20*time.Second {
		return beforeWait
	}
	return s.number(total) - 1
}
