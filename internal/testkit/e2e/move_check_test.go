package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:slow
func TestCheckNamesANextPrimaryWithoutTheCheckpoint(t *testing.T) {
	t.Parallel()
	blue, green := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	sandbox.Require(t, green.Follow(testContext(t), blue))
	m := prepareMoveOperator(t, e2e.SiteOptions{MySQL: blue, MySQLStore: true})
	m.run(0, "outbox-relay run --until-caught-up")
	sandbox.Require(t, green.CatchUp(testContext(t), blue))
	check := "outbox-relay check --set source.address=" + blue.Addr() + "," + green.Addr()
	const primary = " --set source.read_from=primary"
	m.run(0, check+primary)

	sandbox.Require(t, green.Exec(testContext(t), "SET GLOBAL super_read_only = OFF", "SET sql_log_bin = 0",
		"DROP DATABASE outbox_relay", "SET GLOBAL super_read_only = ON"))
	want := "the server at " + green.Addr() + " has no copy"
	m.prints(1, check+primary, want)
	m.prints(0, check, want) // it may never be promoted
}
