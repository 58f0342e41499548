package compat

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

var auditOn = []string{"--set=audit.enabled=true", "--set=audit.delay=1s"}

// The audit continues along each upgrade path, with no step between the builds.
func TestUpgradeAndRollbackWithTheAudit(t *testing.T) {
	t.Parallel()
	for _, released := range since(t, third) {
		t.Run(released.name, func(t *testing.T) {
			t.Parallel()
			testUpgradeAndRollbackWithTheAudit(t, released)
		})
	}
}

func testUpgradeAndRollbackWithTheAudit(t *testing.T, released *build) {
	for _, c := range []struct{ mode, store string }{
		{"binlog", config.StoreFile}, {"binlog", config.StoreMySQL}, {"binlog", config.StoreKafka},
		{"poll", config.StoreMySQL},
	} {
		t.Run(c.mode+"/"+c.store, func(t *testing.T) {
			t.Parallel()
			s := newMarkingSite(t, c.mode)
			sets := append([]string{"--set=checkpoint.store=" + c.store}, auditOn...)
			var want []string
			for i, b := range released.upgradePath() {
				want = append(want, fmt.Sprint("a=", i+1))
				address, stop := s.start(b, sets...)
				s.awaitAudited(address, i)
				s.insert(fmt.Sprintf(`('a', 'Placed', '%d')`, i+1))
				s.awaitMarked()
				if status := s.awaitAuditedToNow(address, i+1); len(status.PossibleLosses) > 0 {
					t.Errorf("%s reports %+v", b.name, status.PossibleLosses)
				}
				stop()
			}
			s.wantRecords(strings.Join(want, " "))
		})
	}
}

// Each build names a row that is not in the binlog. The next one keeps that possible loss, and can dismiss it.
func TestAuditAndPossibleLosses(t *testing.T) {
	t.Parallel()
	for _, released := range since(t, third) {
		t.Run(released.name, func(t *testing.T) {
			t.Parallel()
			testAuditAndPossibleLosses(t, released)
		})
	}
}

func testAuditAndPossibleLosses(t *testing.T, released *build) {
	next := map[*build]*build{released: current, current: current}
	if released == latest {
		next[current] = latest
	}
	wantKept(t, []*build{released}, 20, func(b *build, facts surface) {
		s := newMarkingSite(t, "binlog")
		address, stop := s.start(b, auditOn...)
		s.awaitAudited(address, 0)
		s.insert(`('a', 'Placed', '1')`)
		s.awaitAudited(address, 1)
		s.insertUnlogged()
		s.awaitLoss(address)
		_, body := request(t, "GET", address, "/status")
		var fields map[string]json.RawMessage
		must(t, json.Unmarshal([]byte(body), &fields))
		for _, name := range []string{"audit", "possible_losses"} {
			addJSON(t, facts, name, string(fields[name]))
		}
		_, metrics := request(t, "GET", address, "/metrics")
		for line := range strings.Lines(metrics) {
			if strings.Contains(line, "outbox_relay_audit") || strings.Contains(line, "outbox_relay_possible") {
				addMetrics(facts, line)
			}
		}
		stop()

		address, stop = s.start(next[b], auditOn...)
		defer stop()
		if next[b] == released {
			// The release lists a stored loss while it starts, but refuses to dismiss it until it is active.
			s.awaitStatus(address, "the active role", func(st status.Status) bool { return st.Role == status.RoleActive })
		}
		run(t, s.dir, next[b].binary, "dismiss", s.awaitLoss(address), "--set=http.address="+address)
	})
}

func (s *site) insertUnlogged() {
	s.t.Helper()
	must(s.t, s.mysql.Exec(s.t.Context(), "USE "+s.name, "SET sql_log_bin = 0",
		`INSERT INTO outbox (aggregate_id, event_type, payload) VALUES ('hidden', 'Placed', '0')`, "SET sql_log_bin = 1"))
}

// awaitAudited waits until the audit has finished a pass, and has checked that many rows since it began.
func (s *site) awaitAudited(address string, rows int) status.Status {
	s.t.Helper()
	return s.awaitStatus(address, fmt.Sprint("the audit of ", rows, " rows"), func(status status.Status) bool {
		return status.Audit != nil && !status.Audit.Through.IsZero() && status.Audit.Checked >= int64(rows)
	})
}

// awaitAuditedToNow is awaitAudited, and also waits until the audit is past every row that is committed. The count does
// not show that, because a row that commits while a pass begins can be checked by the next pass too.
func (s *site) awaitAuditedToNow(address string, rows int) status.Status {
	s.t.Helper()
	now := time.Now()
	s.awaitStatus(address, "a pass that began after the last row", func(status status.Status) bool {
		return status.Audit != nil && status.Audit.Through.After(now)
	})
	return s.awaitAudited(address, rows)
}

// awaitLoss returns the id of the first possible loss.
func (s *site) awaitLoss(address string) string {
	s.t.Helper()
	status := s.awaitStatus(address, "a possible loss", func(status status.Status) bool {
		return len(status.PossibleLosses) > 0
	})
	return status.PossibleLosses[0].ID
}

func (s *site) awaitStatus(address, what string, done func(status.Status) bool) (st status.Status) {
	s.t.Helper()
	sandbox.Eventually(s.t, what, func() bool {
		_, body := request(s.t, "GET", address, "/status")
		st = status.Status{}
		must(s.t, json.Unmarshal([]byte(body), &st))
		return done(st)
	})
	return st
}
