//tier:long

package e2e_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func TestATableThatWasNotReadIsNotVerified(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, textKey, idHeader+", after_publish: {action: delete}")
	s.run()
	s.exec(fmt.Sprintf(plainRow+lostRow, 1, "sent", 1, "unseen"))
	st := s.audited()
	if a := st.Audit; a.Verified || !strings.HasPrefix(a.Summary, "checked") || a.Checked != 1 || a.Unknown > 0 {
		t.Errorf("the audit says %+v", a)
	}
	if len(st.PossibleLosses) > 0 || strings.Contains(strings.Join(st.Warnings, " "), "audit") {
		t.Errorf("a false alarm: %q", st.Warnings)
	}
	commandSays(t, s.relay, 0, "only the rows in the binlog", "status")
	s.await("SELECT GROUP_CONCAT(v) FROM plain_1", "unseen")
}

func TestAuditReadsATableAlongTheRecordedTime(t *testing.T) {
	t.Parallel()
	const key = textKey + ", createdAt BIGINT DEFAULT (UNIX_TIMESTAMP(NOW(3)) * 1000), KEY (createdAt)"
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, key, idHeader+", poll: {created_at: createdAt}")
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "sent"))
	s.expectVerified(1)
	s.exec(fmt.Sprintf(lostRow, 1, "lost"))
	s.expectFound(1, 0)
	expectRepairOf(t, s.printedRepair(), topic, map[string]int{"sent": 1, "lost": 1})
}

func TestInitRecordsTheTimeColumn(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	recorded := regexp.MustCompile(`created_at: (\w+)|$`)
	for i, c := range []struct{ columns, want string }{
		{"createdAt DATETIME(3)", "createdAt"},
		{"OccurredOnUtc DATETIME", "OccurredOnUtc"},
		{"inserted_at TIMESTAMP", "inserted_at"},
		{"event_time DATETIME", "event_time"},
		{"created_by BIGINT, creation_time BIGINT", "creation_time"},
		{"date_created DATETIME, ts DATETIME, KEY (ts)", "ts"},
		{"order_created DATETIME, created_at DATETIME", ""},
		{"processed_timestamp DATETIME, expires_at DATETIME, ts TIMESTAMP ON UPDATE NOW()", ""},
	} {
		columns := textKey + ", aggregate_id INT, payload TEXT, " + c.columns
		out := s.run(t, 0, s.initTable(t, fmt.Sprint("o", i), columns)...)
		if got := recorded.FindStringSubmatch(out)[1]; got != c.want {
			t.Errorf("of %s, init records %q, want %q", c.columns, got, c.want)
		}
	}
}
