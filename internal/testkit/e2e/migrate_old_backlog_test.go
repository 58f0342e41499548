//tier:long

package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// The topic has the limit of MSK's Express brokers.
func TestAfterFollowingCheckAnOldBacklogIsPublishedAuditedAndDeleted(t *testing.T) {
	t.Parallel()
	const advice, publishTime = "set kafka.timestamp to publish", "--set=kafka.timestamp=publish"

	for name, afterPublish := range map[string]string{
		"delete": "action: delete", "delayed delete": "action: delete, retention: 24h",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			site, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+", created_at TIMESTAMP(6) DEFAULT NOW(6)",
				idHeader+", after_publish: {"+afterPublish+"}")
			s := fixSite{site, topic}
			alterTopics(t, s.kafka, map[string]string{"message.timestamp.before.max.ms": "86400000"}, topic)

			s.expectCheck(0, advice)
			out, err := s.Command(testContext(t), "check", "--json", publishTime)
			sandbox.Require(t, err)
			if out.Code != 0 || strings.Contains(out.Stdout, "message.timestamp") {
				t.Fatalf("after following the advice, check prints %+v", out)
			}

			s.run(publishTime)
			s.audited()
			stop(t, s.relay)
			for _, value := range []string{"a", "b", "c"} {
				s.exec(agedSQL(30*time.Hour, fmt.Sprintf("INSERT INTO plain_1 (k, v) VALUES ('k', '%s')", value)))
			}

			s.run(publishTime)
			s.expectVerified(3)
			s.await("SELECT COUNT(*) FROM plain_1", "0")
			s.expectValues("abc")
			if st := s.audited(); len(st.Problems) > 0 || st.Audit.Missing+st.Audit.Unknown > 0 {
				t.Errorf("the relay reports %+v, and the audit %+v", st.Problems, st.Audit)
			}
		})
	}
}
