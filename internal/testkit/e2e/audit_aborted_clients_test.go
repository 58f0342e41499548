package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestAuditPassesAbortNoConnection(t *testing.T) {
	t.Parallel()
	const aborted = "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'Aborted_clients'"
	m := sandbox.RunMySQL(t, sandbox.MariaDB11.Options()) // its own server, because the counter is global
	s := newAuditSite(t, e2e.SiteOptions{MySQL: m}, false)
	s.run(auditRepairs)
	s.add("order", "first")
	s.expectVerified(1)
	// A binlog dump cannot log out. Wait until those of the startup have gone, which leaves the reader's and the audit's.
	s.await("SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE command LIKE 'Binlog Dump%'", "2")
	before := s.value(aborted)
	for i, key := range []string{"second", "third", "fourth"} {
		s.add("order", key)
		s.expectVerified(int64(i + 2))
	}
	if after := s.value(aborted); after != before {
		t.Errorf("Aborted_clients rose from %s to %s:\n%s", before, after, m.LogTail())
	}
}
