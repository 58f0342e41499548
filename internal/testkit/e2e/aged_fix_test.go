//tier:long

package e2e_test

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

func TestFixOfAnUnloggedRowFetchesNoOldRecords(t *testing.T) {
	t.Parallel()
	const large = "JSON_OBJECT('note', CONCAT(TO_BASE64(RANDOM_BYTES(1024)), TO_BASE64(RANDOM_BYTES(1024))))"
	s := newAgedSite(t, agedOptions{afterPublish: "action: delete, retention: 7d"})
	for range 38 {
		s.execAged(72*time.Hour, agedInsert(agedBatch, large))
	}
	s.execAged(71*time.Hour, "FLUSH BINARY LOGS")
	s.catchUp(strings.Replace(s.options.Config, "enabled: true", "enabled: false", 1)) // in batches of their own
	s.writeDay(1000)
	s.publish()
	if size := s.total().produced; size < 100_000_000 {
		t.Fatalf("the topic has only %d bytes", size)
	}

	s.exec("SET sql_log_bin = 0;" + agedInsert(1, agedPayload))
	waitStatus(t, s.relay, "the audit names the row", func(st status.Status) bool {
		return len(st.Problems) > 0 && st.Problems[0].Code == problem.PossibleLoss
	})

	c, out := s.run(0, "fix", "--yes")
	s.atMost("bytes fetched", c.fetched, 5_000_000)
	s.expectText(out.Stdout, "Published 1 row")
	waitStatus(t, s.relay, "no problem", func(st status.Status) bool { return len(st.Problems) == 0 })
}
