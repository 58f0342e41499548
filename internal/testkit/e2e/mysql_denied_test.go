//tier:long

package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// followGrants waits for a problem that advises the privilege, compares its statements with those of config grants,
// and runs them. With halts it waits for the halt too.
func (s markSite) followGrants(r *e2e.Relay, privilege string, halts bool) {
	s.t.Helper()
	var statements []string
	waitStatus(s.t, r, "a problem has the GRANT of "+privilege, func(st status.Status) bool {
		if lines := fmt.Sprint(st.Halted, st.Reason, st.LastError, st.Warnings, r.Log()); strings.Contains(lines, ";;") {
			s.t.Fatalf("two semicolons follow a statement: %s", lines)
		}
		statements = nil
		if halts && st.Halted == "" {
			return false
		}
		for _, p := range st.Problems {
			for _, step := range p.Steps {
				if strings.HasPrefix(step.Command, "GRANT ") {
					statements = append(statements, step.Command)
				}
			}
		}
		return slices.ContainsFunc(statements, func(g string) bool { return strings.Contains(g, privilege) })
	})
	script, err := r.Command(testContext(s.t), "config", "grants", "--mysql")
	if err != nil {
		s.t.Fatal(err)
	}
	for _, statement := range statements {
		if !strings.Contains(script.Stdout, statement+"\n") {
			s.t.Errorf("config grants lacks %s:\n%s", statement, script.Stdout)
		}
	}
	s.exec(strings.Join(statements, "\n"))
}

func TestADeniedStatementHasItsGrants(t *testing.T) {
	t.Parallel()
	const archives = `action: delete, archive: "{schema}.archive"`
	const revokeAll = "REVOKE ALL, GRANT OPTION FROM <user>"
	for name, c := range map[string]struct {
		polls             bool
		policy, privilege string
		revoke            string
	}{
		"marking": {false, archives, "DELETE", "REVOKE UPDATE, DELETE ON orders_outbox FROM <user>"},
		"marking without the session's privilege": {
			false, archives + ", minimal_row_image: true", "SESSION_VARIABLES_ADMIN", "DO 0",
		},
		"polling one table": {true, archives, "UPDATE", "REVOKE UPDATE ON orders_outbox FROM <user>"},
		"polling any table": {true, archives, "UPDATE", revokeAll},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var s markSite
			if c.polls {
				s = newPollSite(t, e2e.SiteOptions{})
			} else {
				s = newMarkSite(t, e2e.SiteOptions{})
			}
			s.exec("CREATE TABLE archive LIKE orders_outbox; GRANT INSERT ON archive TO <user>; " + c.revoke)
			s.add("order", "a")
			r := s.start(c.policy)
			s.followGrants(r, c.privilege, c.revoke == revokeAll)
			s.await("SELECT CONCAT_WS(' ', aggregate_id, status) FROM archive", "a PUBLISHED")
		})
	}
}

func TestADeniedAuditHasItsGrant(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.run()
	s.audited()
	s.exec("REVOKE SELECT ON orders_outbox FROM <user>; REVOKE SELECT ON shipments_outbox FROM <user>")
	s.followGrants(s.relay, "SELECT", false)
}

func TestAStandbyOutlastsARevokedCheckpointTable(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{MySQLStore: true})
	const grant = "GRANT SELECT, INSERT, UPDATE, DELETE, CREATE ON checkpoints TO <user>"
	s.exec(grant)
	o := e2e.RelayOptions{Args: []string{"--set=checkpoint.table=" + s.Database() + ".checkpoints"}}
	active := start(t, s.Site, o)
	waitActive(t, active)
	standby := start(t, s.Site, o)
	waitStandby(t, standby)
	s.exec("REVOKE ALL ON checkpoints FROM <user>")
	active.Kill()
	sandbox.Eventually(t, "the standby is denied", func() bool {
		return strings.Contains(standby.Log(), "cannot use the checkpoint store; retrying") || !standby.Running()
	})
	s.exec(grant)
	waitActive(t, standby)
}
