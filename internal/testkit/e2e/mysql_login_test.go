package e2e_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// What keeps a relay out of its source for a while is said in words in the status, in why it is not ready and in the log, and heals without a restart.
func TestWhatKeepsARelayOutOfItsSourceIsToldAndHeals(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := site(t, e2e.SiteOptions{MySQL: m, Label: "login"})
	r := start(t, s, e2e.RelayOptions{})
	waitActive(t, r)
	user := "'" + s.Database() + "'@'%'"
	for _, c := range []struct{ words, begin, end string }{
		{"the account is locked", "ALTER USER " + user + " ACCOUNT LOCK", "ALTER USER " + user + " ACCOUNT UNLOCK"},
		{"refuses user", "ALTER USER " + user + " IDENTIFIED BY 'other'", "ALTER USER " + user + " IDENTIFIED BY 'relay'"},
		{"too many connections", "SET GLOBAL max_connections = 1", "SET GLOBAL max_connections = 151"},
		{"offline mode", "SET GLOBAL offline_mode = ON", "SET GLOBAL offline_mode = OFF"},
	} {
		migrate(t, s, c.begin)
		if err := s.KillSessions(testContext(t)); err != nil {
			t.Fatal(err)
		}
		waitStatus(t, r, "it says: "+c.words, func(st status.Status) bool {
			return st.Cause == status.CauseSource && strings.Contains(st.Reason, c.words) &&
				strings.Contains(st.Source.LastError, c.words)
		})
		migrate(t, s, c.end) // on the open connection: a retry of the relay may occupy the slot for a new one
		insert(t, s, e2e.Row{Kind: "order", Key: "healed"})
		waitRelayed(t, s, r)
		waitStatus(t, r, "it is ready", func(st status.Status) bool { return st.Ready && st.LastError == "" })
		if !strings.Contains(r.Log(), c.words) {
			t.Errorf("the log does not say %q", c.words)
		}
	}
	stop(t, r)
	judge(t, s, relaytest.Options{})
}
