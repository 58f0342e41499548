//tier:long

package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// These are the suites of the stock image of MySQL 5.7. Servers after 8.0 refuse to use them.
func TestAMySQLWithOnlyRSAKeyExchange(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "8.0", Args: []string{
		"--tls-version=TLSv1.2", "--ssl-cipher=DHE-RSA-AES128-GCM-SHA256:AES128-GCM-SHA256:AES256-GCM-SHA384",
	}})
	s := newMarkSite(t, e2e.SiteOptions{MySQL: m, MySQLStore: true})
	s.exec("ALTER USER <user> REQUIRE SSL")
	s.add("order", "a")

	out, err := s.Command(testContext(t), "check", "--set=source.tls.mode=preferred")
	if err != nil || out.Code != 0 {
		t.Fatalf("check: %+v, %v", out, err)
	}
	r := s.drain(0, "action: mark", "--set=source.tls.mode=preferred")
	s.expect(statusCounts, "1 PUBLISHED")

	commandSays(t, r, 1, "ECDHE", "check", "--set=source.tls.mode=required")
}
