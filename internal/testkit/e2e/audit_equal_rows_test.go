//tier:long

package e2e_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// Each lost row follows an equal one that is delivered. The pairs span several passes, so that some are committed
// after a pass has noted the end of the binlog, and before it notes the end of the table.
func TestAnEqualRowThatIsCommittedAsAPassBeginsHidesNoLostRow(t *testing.T) {
	t.Parallel()
	for name, header := range map[string]string{"no id": "", "shared key": sharedKey} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+indexedTime, header)
			s.run()

			want := map[string]int{}
			for pair := range 200 {
				value := strconv.Itoa(pair)
				s.exec(fmt.Sprintf(plainRow+"DO SLEEP(0.01);"+lostRow, 1, value, 1, value))
				want[value] = 2
			}

			s.expectFound(int64(len(want)), 0)
			s.command(s.relay, "fix", onlyLoss(t, s.relay, loss.Audit).ID, "--yes")
			if got := countValues(t, topic); !maps.Equal(got, want) {
				t.Errorf("Kafka has %v, want each of %d values twice", got, len(want))
			}
		})
	}
}

// After a restart, a pass ends at its stored goal. But it also reads the rows of a transaction that was open then.
func TestEqualRowsThatAreUncommittedAtARestartAreCountedExactly(t *testing.T) {
	t.Parallel()
	const rows = 20
	equalRows := "INSERT INTO plain_1 (k, v) VALUES " + strings.Repeat(",('k', 'same')", rows)[1:]
	for name, lost := range map[string]bool{"all are delivered": false, "one is lost": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, "")
			s.storeGoal()

			open, err := s.DB.BeginTx(t.Context(), nil)
			sandbox.Require(t, err)
			defer open.Rollback()
			_, err = open.Exec(equalRows)
			sandbox.Require(t, err)
			s.exec(equalRows)
			if lost {
				s.exec(fmt.Sprintf(lostRow, 1, "same"))
			}
			s.storeGoal()
			s.storeGoal() // the second pass after a start takes two goals

			sandbox.Require(t, open.Commit())
			s.exec(equalRows) // these are after the goal, so their records must not count
			s.run()
			if lost {
				s.expectFound(1, 0)
			} else {
				s.expectVerified(3 * rows)
			}
		})
	}
}

// storeGoal runs a relay until its audit has stored the present as a goal. No pass ends meanwhile.
func (s *auditSite) storeGoal() {
	s.t.Helper()
	now := time.Now()
	s.run(auditWaits)

	sandbox.Eventually(s.t, "a new goal of the audit is stored", func() bool {
		c, err := s.relay.Checkpoint()
		if err != nil || c.Audit == nil {
			return false
		}
		var audit struct{ Goals []struct{ At time.Time } }
		sandbox.Require(s.t, json.Unmarshal(c.Audit, &audit))
		return len(audit.Goals) > 0 && audit.Goals[len(audit.Goals)-1].At.After(now)
	})
	stop(s.t, s.relay)
}
