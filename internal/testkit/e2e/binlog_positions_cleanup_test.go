//tier:long

package e2e_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func TestTheCleanupGoesOnAfterGTIDsAreTurnedOn(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLNoGTIDs.Options())
	deleting := newFixSite(t, e2e.SiteOptions{MySQL: m}, false, ", after_publish: {action: delete, retention: 24h}")
	marking := newFixSite(t, e2e.SiteOptions{MySQL: m}, false, marks)
	sites := []fixSite{deleting, marking}
	marking.exec("CREATE TRIGGER refuse BEFORE UPDATE ON plain_1 FOR EACH ROW INSERT INTO absent VALUES (1)")

	deleting.exec("SET GLOBAL enforce_gtid_consistency = ON")
	for i, mode := range []string{"OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"} {
		deleting.exec("SET GLOBAL gtid_mode = " + mode)
		for _, s := range sites {
			s.exec(rowsOf("bcd"[i : i+1]))
		}
		for _, s := range sites {
			s.audited()
		}
	}
	for _, s := range sites {
		waitStatus(t, s.relay, "a checkpoint of GTIDs", func(st status.Status) bool {
			return !strings.Contains(st.Checkpoint.GTIDSet, "binlog")
		})
	}

	deleting.restartWith("retention: 24h", "retention: 2s")
	deleting.exec(rowsOf("e"))
	deleting.await("SELECT COUNT(*) FROM plain_1", "0")

	marking.exec("DROP TRIGGER refuse;" + rowsOf("e"))
	marking.await("SELECT COUNT(*) FROM plain_1 WHERE v > 'b' AND status = 'PENDING'", "0")
	marking.fix(0, "", "--yes")
	marking.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'PENDING'", "0")

	offset := regexp.MustCompile(`binlog\.\d+:`)
	for _, s := range sites {
		s.expectValues("abcde")
		waitStatus(t, s.relay, "no problem", func(st status.Status) bool { return len(st.Problems) == 0 })
		sandbox.Eventually(t, "the cleanup could follow a failover", func() bool {
			stored, err := os.ReadFile(s.CheckpointPath())
			return err == nil && !offset.Match(stored)
		})
	}
}
