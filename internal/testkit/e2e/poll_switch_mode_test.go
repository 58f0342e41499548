package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/e2e"
)

//tier:long
func TestSwitchModeRefusesABinlogThatItMayNotRead(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.exec("REVOKE REPLICATION SLAVE ON *.* FROM <user>")
	r := s.drain(0, "action: mark", pollMode)

	expectCommand(t, r, 1, "GRANT REPLICATION SLAVE", "switch-mode", "binlog")

	s.exec("GRANT REPLICATION SLAVE ON *.* TO <user>")
	expectCommand(t, r, 0, "switched to binlog", "switch-mode", "binlog")
}
