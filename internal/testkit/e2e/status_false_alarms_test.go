//tier:long

package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
)

// beforeTheMark runs statements after the row that they insert, and before the relay can mark it.
func (s *auditSite) beforeTheMark(statements string) {
	s.t.Helper()
	s.command(s.relay, "pause")
	s.exec(statements)
	s.command(s.relay, "resume")
}

func TestABackfillLeavesNoRowPending(t *testing.T) {
	t.Parallel()
	s, _ := tenantSite(t, false)
	s.exec("ALTER TABLE plain_1 ADD tenant_id INT")
	s.beforeTheMark(fmt.Sprintf(plainRow, 1, "filled") + "UPDATE plain_1 SET tenant_id = 1")
	s.awaitMarks(1)
	s.expectQuiet()

	s.beforeTheMark(fmt.Sprintf(plainRow, 2, "published") + "UPDATE plain_2 SET v = 'never published'")
	s.publishes(1, "later")
	s.expect("SELECT status FROM plain_2", "PENDING")
}

func TestADroppedTenantAbandonsNoRow(t *testing.T) {
	t.Parallel()
	s, _ := tenantSite(t, false)
	s.beforeTheMark(fmt.Sprintf(plainRow, 2, "last") + "DROP TABLE plain_2")
	s.publishes(1, "other")
	s.publishes(1, "another")
	s.expectQuiet()
}

func TestARestartWithScheduledRowsIsQuiet(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, true, serialKey+", available_at DATETIME(6)", marksAndExpires)
	s.run()
	var rows []string
	for n := range 1200 {
		rows = append(rows, fmt.Sprintf("('%d', 'v', NOW() + INTERVAL %d DAY - INTERVAL 1 MINUTE)", n, n%2))
	}
	s.exec("INSERT INTO plain_1 (k, v, available_at) VALUES " + strings.Join(rows, ", "))
	s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'PUBLISHED'", "600")
	s.expectVerified(600)
	stop(t, s.relay)
	s.run()
	s.expectVerified(600)

	stop(t, s.relay)
	s.exec("UPDATE plain_1 SET status = 'PUBLISHED', published_at = NOW() WHERE id = 1190") // it never reached Kafka
	s.run()
	if a := s.audited().Audit; a.Missing+a.Unknown != 1 {
		t.Errorf("the audit says %+v", a)
	}
}

func TestRestoredRowsThatKafkaHasAreNotMissing(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+", created_at TIMESTAMP(6) DEFAULT NOW(6)",
		marksAndExpires)
	s.run()
	s.exec("SET timestamp = UNIX_TIMESTAMP() - 2 * 86400; " +
		"SET original_commit_timestamp = CAST(@@timestamp * 1000000 AS UNSIGNED);" + fmt.Sprintf(plainRow, 1, "old"))
	s.publishes(1, "recent")
	s.expectVerified(2)
	s.exec("SET sql_log_bin = 0; CREATE TABLE empty_copy LIKE plain_1; " +
		"RENAME TABLE plain_1 TO backup, empty_copy TO plain_1")
	s.audited()
	s.exec("SET sql_log_bin = 0; INSERT INTO plain_1 SELECT * FROM backup")
	s.expectVerified(4)

	s.exec("SET sql_log_bin = 0; INSERT INTO plain_1 (k, v, created_at) VALUES ('k', 'lost', NOW() - INTERVAL 2 DAY)")
	s.expectFound(1, 0)
}

func TestVerifyChecksAPartitionByUnixTime(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false,
		"id INT AUTO_INCREMENT, created_at BIGINT NOT NULL, PRIMARY KEY (id, created_at)", marksAndExpires)
	s.exec(`ALTER TABLE plain_1 PARTITION BY RANGE (created_at) (PARTITION old VALUES LESS THAN (1700000000),
		PARTITION open VALUES LESS THAN (4000000000), PARTITION millis VALUES LESS THAN (1700000000000))`)
	s.run()
	verify := []string{"verify", "--table", s.Database() + ".plain_1", "--partition"}
	s.command(s.relay, append(verify, "old")...)
	s.command(s.relay, append(verify, "millis")...)
	if out, _ := s.relay.Command(testContext(t), append(verify, "open")...); out.Code == 0 ||
		!strings.Contains(out.Stdout+out.Stderr, "an hour after its upper bound") {
		t.Errorf("an open partition: %+v", out)
	}
}
