package e2e_test

import (
	"fmt"
	"testing"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
)

// defaultAudit leaves audit.enabled to the relay, and only shortens the wait for a pass.
func defaultAudit() e2e.SiteOptions {
	return e2e.SiteOptions{Config: fmt.Sprintf("audit: {delay: %s}", *auditDelay)}
}

//tier:core
func TestARowThatBypassesTheBinlogIsReportedByDefault(t *testing.T) {
	t.Parallel()
	s := &auditSite{markSite: newMarkSite(t, defaultAudit())}
	s.run()

	s.addUnlogged("lost")
	s.awaitAudit("has found the row", func(a *status.Audit) bool { return a.Missing == 1 })
	onlyLoss(t, s.relay, loss.Audit)
}

//tier:long
func TestTheDefaultAuditDoesNotKeepRowsThatItCannotCheck(t *testing.T) {
	t.Parallel()
	s := &auditSite{markSite: newPollSite(t, defaultAudit())}
	s.exec(randomIDs + ", ADD KEY (status, created_at)")
	s.options.RuleConfig = ", after_publish: {action: mark, retention: 1s}"
	s.run()

	s.add("order", "unchecked")
	s.await("SELECT COUNT(*) FROM orders_outbox", "0")
	if st := s.audited(); st.Audit.Verified || len(st.Problems) > 0 {
		t.Fatalf("the audit says %+v, with the problems %+v", st.Audit, st.Problems)
	}

	// Covering the table later raises no alarm about the rows from before.
	s.exec("ALTER TABLE orders_outbox ADD seq BIGINT UNSIGNED AUTO_INCREMENT UNIQUE")
	s.awaitAudit("covers the table", func(a *status.Audit) bool { return a.Verified })
	if st := s.audited(); len(st.PossibleLosses) > 0 {
		t.Errorf("got the possible losses %+v", st.PossibleLosses)
	}
}

//tier:long
func TestAPollingPairWithASharedStoreHandsOverTheDefaultAudit(t *testing.T) {
	t.Parallel()
	o := defaultAudit()
	o.MySQLStore = true
	s := &auditSite{markSite: newPollSite(t, o)}
	s.run()
	standby := start(t, s.Site, e2e.RelayOptions{})
	waitStatus(t, standby, "it stands by", func(st status.Status) bool { return st.Role == status.RoleStandby })
	s.add("order", "before")
	s.awaitAllPublished()

	stop(t, s.relay)
	s.relay = standby
	s.add("order", "after")
	s.awaitAllPublished()
	s.expectVerified(2)
}
