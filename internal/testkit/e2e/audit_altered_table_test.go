package e2e_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAuditKeepsTheColumnsOverARestartInItsFirstPass(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.exec("ALTER TABLE orders_outbox ADD old_by VARCHAR(64), ADD old_until DATETIME")
	s.run(auditWaits)
	sandbox.Eventually(t, "the first pass has stored its goal", func() bool {
		c, err := s.relay.Checkpoint()
		return err == nil && strings.Contains(string(c.Audit), `"goals"`)
	})
	for _, column := range []string{"old_by", "old_until"} {
		s.add("order", column)
		s.exec("ALTER TABLE orders_outbox DROP COLUMN " + column)
	}
	s.add("order", "last")
	waitRelayed(t, s.Site, s.relay)
	stop(t, s.relay)
	s.run()
	s.expectVerified(3)
}

func TestARenamedMarkingColumnGetsItsFixOnce(t *testing.T) {
	t.Parallel()
	const fix = "correct after_publish.columns.published_at"
	s := newPollSite(t, e2e.SiteOptions{})
	r := start(t, s.Site, e2e.RelayOptions{
		OnlyOrders: true, // with a table that works, the relay would not halt
		RuleConfig: ", after_publish: {action: mark, columns: {published_at: published_at}}",
		Args:       []string{"--set=on_halt=wait"},
	})
	s.add("order", "before")
	s.awaitAllPublished()
	s.exec("ALTER TABLE orders_outbox CHANGE published_at sent_at DATETIME(6) NULL")
	s.add("order", "after")
	var halt *status.Halt
	waitStatus(t, r, "a halt", func(st status.Status) bool {
		halt = st.Halt
		return halt != nil
	})
	if halt.Remedy != fix || !strings.HasSuffix(halt.Message, `there is no column "published_at"`) {
		t.Errorf("the cause is %q, and the fix %q", halt.Message, halt.Remedy)
	}
	out, err := r.Command(testContext(t), "check")
	sandbox.Require(t, err)
	if out.Code == 0 || strings.Count(out.Stdout, fix) != 1 {
		t.Errorf("check must fail and give the fix once: %+v", out)
	}
}

func TestTheGrantForAMisspelledTableSaysToCheckTheName(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.start("action: mark")
	waitRelayed(t, s.Site, r)
	out, err := r.Command(testContext(t), "check", "--set=tables[0].table="+s.Database()+".order_outbox",
		"--set=source.start=snapshot")
	sandbox.Require(t, err)
	unwrapped := strings.Join(strings.Fields(out.Stdout), " ")
	if !strings.Contains(unwrapped, "on the command line, create the table, or grant access GRANT SELECT") {
		t.Errorf("check says: %+v", out)
	}
}
