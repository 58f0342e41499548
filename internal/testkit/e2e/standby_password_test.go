//tier:long

package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

func TestAStandbyWithAnOldPasswordWaitsForTheNewOne(t *testing.T) {
	t.Parallel()
	for name, losesConnection := range map[string]bool{"at a takeover": false, "when its lease reconnects": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site(t, e2e.SiteOptions{KafkaStore: true})
			leader := start(t, s, e2e.RelayOptions{})
			waitMarked(t, s, leader)

			link := sandbox.RunProxy(t, sandbox.SharedMySQL(t).Addr())
			file := filepath.Join(t.TempDir(), "password")
			sandbox.Require(t, os.WriteFile(file, []byte("relay"), 0o600))
			standby := start(t, s, e2e.RelayOptions{
				Source: link.Addr(), Args: []string{"--set=source.password=", "--set=source.password_file=" + file},
			})
			waitStandby(t, standby)

			migrate(t, s, "ALTER USER '"+s.Database()+"'@'%' IDENTIFIED BY 'rotated'")
			if losesConnection {
				link.Cut()
			}
			stop(t, leader)
			insert(t, s, three...)
			waitStatus(t, standby, "it reports the password", func(st status.Status) bool {
				const key = "source.password_file"
				refused := strings.Contains(st.LeaseErr, key) || strings.Contains(standby.Log(), "cannot log in to the source")
				return refused && !st.Ready && strings.Contains(st.Reason, key)
			})

			sandbox.Require(t, os.WriteFile(file, []byte("rotated"), 0o600))
			waitMarked(t, s, standby)
			stop(t, standby)
			judge(t, s, relaytest.Options{})
		})
	}
}

// The reload of a changed rule logs in at once, so the test need not wait for the standby's periodic check.
func TestAStandbyDoesNotWaitOutItsLoginBackoffAtATakeover(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]e2e.SiteOptions{"lease": {MySQLStore: true}, "checkpoint file": {}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site(t, o)
			isActive := func(st status.Status) bool { return st.Role == status.RoleActive && st.Ready }
			leader := start(t, s, e2e.RelayOptions{})
			waitStatus(t, leader, "it is active", isActive)
			standby := start(t, s, e2e.RelayOptions{})
			waitStandby(t, standby)

			setPassword := "ALTER USER '" + s.Database() + "'@'%' IDENTIFIED BY "
			migrate(t, s, setPassword+"'other'")
			changed := strings.Replace(configOf(t, standby), plainRule, plainRule+`, key: "{id}"`, 1)
			if applied, err := standby.Reload(t.Context(), changed); applied || err != nil {
				t.Fatalf("the reload must fail at its login; applied: %t, error: %v", applied, err)
			}
			migrate(t, s, setPassword+"'relay'")

			leader.Kill()
			took := sandbox.Stopwatch()
			waitStatus(t, standby, "it has taken over", isActive)
			if took := took(); took > promptRecovery {
				t.Errorf("the takeover took %v, want at most %v", took, promptRecovery)
			}
		})
	}
}
