package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

// The relay is killed while rows are unaudited, and the tenants are migrated before the other build starts. Every
// published row expires at once, so only the audit keeps it.
//
//tier:slow
func TestCrashAndRollbackWithManyTenants(t *testing.T) {
	t.Parallel()
	for _, released := range since(t, fourth) {
		t.Run(released.name, func(t *testing.T) { testCrashAndRollbackWithManyTenants(t, released) })
	}
}

func testCrashAndRollbackWithManyTenants(t *testing.T, released *build) {
	for _, store := range []string{config.StoreFile, config.StoreMySQL, config.StoreKafka} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			s := newTenantSite(t, 300)
			checked := 0
			for i, b := range released.upgradePath() {
				sets := []string{"--set=checkpoint.store=" + store, "--set=audit.enabled=true"}
				address, kill := s.startToKill(b, append(sets, "--set=audit.delay=1s")...)
				s.awaitQuietAudit(address, checked)
				s.awaitTenantRows("TRUE", 0) // retention deletes the audited rows
				kill()

				_, kill = s.startToKill(b, append(sets, "--set=audit.delay=1h")...)
				for _, tenant := range writingTenants {
					s.sql(fmt.Sprintf("INSERT INTO tenant_%d (aggregate_id, payload) VALUES ('a', '%d')", tenant, i))
				}
				checked += len(writingTenants)
				s.awaitTenantRows("published_at < NOW(6) - INTERVAL 4 SECOND", len(writingTenants))
				kill()
				s.sql(fmt.Sprintf("ALTER TABLE tenant_%d ADD migration_%d INT", writingTenants[0], i))
			}
			if n := len(consume(t, s.topic)); n != checked {
				t.Errorf("Kafka has %d records, want %d", n, checked)
			}
			last := current
			if released == latest {
				last = latest
			}
			s.expectALossAfterTheCrashIsFound(last, store)
		})
	}
}

// expectALossAfterTheCrashIsFound starts b after the last crash. An idle tenant has a row that bypassed the binlog, and
// another has one before DDL that no lookup can undo.
func (s *site) expectALossAfterTheCrashIsFound(b *build, store string) {
	s.t.Helper()
	must(s.t, s.mysql.Exec(s.t.Context(), "USE "+s.name, "SET sql_log_bin = 0",
		"INSERT INTO tenant_7 (aggregate_id, payload, status, published_at) "+
			"VALUES ('lost', '0', 'PUBLISHED', NOW() - INTERVAL 1 HOUR)", "SET sql_log_bin = 1"))
	s.sql("INSERT INTO tenant_0 (aggregate_id, payload) VALUES ('a', '3')")
	s.sql("ALTER TABLE tenant_0 DROP migration_0")
	address, kill := s.startToKill(b,
		"--set=checkpoint.store="+store, "--set=audit.enabled=true", "--set=audit.delay=1s")
	defer kill()
	now := time.Now()
	st := s.awaitStatus(address, "the audit", func(st status.Status) bool {
		return st.Audit != nil && st.Audit.Through.After(now)
	})
	if st.Audit.Missing != 1 || st.Audit.Unknown != 0 {
		s.t.Fatalf("the audit reports %+v, want 1 missing row", st.Audit)
	}
	s.awaitTenantRows("status = 'PENDING'", 0)
	var kept int
	must(s.t, s.mysql.DB(s.t, s.name).QueryRow("SELECT COUNT(*) FROM tenant_7").Scan(&kept))
	if kept != 1 {
		s.t.Error("retention has deleted the row that Kafka lacks")
	}
}

var writingTenants = []int{0, 150, 299}

// newTenantSite returns a site with a pattern of tables that marks, and has a short retention.
func newTenantSite(t *testing.T, tenants int) *site {
	t.Helper()
	s := newMarkingSite(t, "binlog")
	s.sql("ALTER TABLE outbox ADD published_at DATETIME(6), ALTER event_type SET DEFAULT 'Placed'")
	for i := range tenants {
		s.sql(fmt.Sprintf("CREATE TABLE tenant_%d LIKE outbox", i))
	}
	path := filepath.Join(s.dir, "outbox-relay.yaml")
	text, err := os.ReadFile(path)
	must(t, err)
	edited := strings.NewReplacer(s.name+".outbox", `"`+s.name+`.tenant_%"`, "mark}", "mark, retention: 1s}",
		"start: snapshot", "start: latest").Replace(string(text))
	must(t, os.WriteFile(path, []byte(edited), 0o600))
	return s
}

// awaitQuietAudit waits until the audit has passed the present and so many rows. Nothing may halt or page until then.
func (s *site) awaitQuietAudit(address string, rows int) {
	s.t.Helper()
	now := time.Now()
	s.awaitStatus(address, "the audit", func(st status.Status) bool {
		if st.Halt != nil || len(st.PossibleLosses) > 0 || st.Audit != nil && st.Audit.Unknown > 0 {
			s.t.Fatalf("the relay reports %+v", st)
		}
		return st.Ready && st.Audit.Through.After(now) && st.Audit.Checked >= int64(rows)
	})
}

// awaitTenantRows waits until so many rows of the writing tenants meet a condition.
func (s *site) awaitTenantRows(condition string, want int) {
	s.t.Helper()
	var counts []string
	for _, tenant := range writingTenants {
		counts = append(counts, fmt.Sprintf("(SELECT COUNT(*) FROM tenant_%d WHERE %s)", tenant, condition))
	}
	db := s.mysql.DB(s.t, s.name)
	sandbox.Eventually(s.t, fmt.Sprint(want, " rows with ", condition), func() bool {
		var n int
		must(s.t, db.QueryRow("SELECT "+strings.Join(counts, " + ")).Scan(&n))
		return n == want
	})
}
