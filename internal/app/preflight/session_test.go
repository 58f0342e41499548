package preflight_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestCheckSeesClockSkewAndAConnectionLimit(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	exec(t, m, "CREATE USER limited IDENTIFIED BY 'relay'")
	o := options(t)
	o.Addresses, o.Login = []string{m.Addr()}, login("limited")
	o.Connections = 11
	const raise = "ALTER USER 'limited'@'%' WITH MAX_USER_CONNECTIONS 11;"
	check := func(shift time.Duration, direction string) {
		t.Helper()
		exec(t, m, "ALTER USER limited WITH MAX_USER_CONNECTIONS 5")
		o.Now = func() time.Time { return time.Now().Add(shift) }
		r := run(t, o)
		expect(t, r, "source", "clock", preflight.Warning, direction)
		expect(t, r, "source", "max_user_connections", preflight.Warning, "open 5", raise)
		exec(t, m, raise)
		o.Now = time.Now
		r = run(t, o)
		absent(t, r, "source", "clock")
		absent(t, r, "source", "max_user_connections")
	}
	check(90*time.Second, "behind")
	o.Polling = func(context.Context) []preflight.Item { return nil }
	check(-90*time.Second, "ahead of")
}

func TestACLsAllowVerifyWithoutTheAudit(t *testing.T) {
	t.Parallel()
	acls := preflight.ACLs(options(t), "")
	if !slices.ContainsFunc(acls, func(a admin.ACL) bool { return slices.Contains(a.Operations, "Read") }) {
		t.Errorf("no ACL allows Read: %+v", acls)
	}
}
